// CrashGuard prepares the way out when applying a step of the log crashes the process. Every start applies
// the step again, and so do the other members, so without a way out the cluster would be down for good.
//
// A crash notes its step in the signal's handler (server/lifecycle/directory/crash_notes.h). The member never
// leaves a step out by itself, because the cause may lie in its machine, and another member may have
// acknowledged the write. An operator does that, with `rallypoint leave-out`, which needs the note. Nothing
// is noted if the process lacked memory, disk space or file descriptors, or if another process sent the
// signal.
//
// Clients send a request again when the connection breaks. So a request of rallypoint.v1 that was left out is
// refused before it gets into the log again.
//
// One per process. After open() it belongs to the thread that applies entries.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "raft/base/status.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "server/state/apply_guard.h"

namespace rallypoint::server {

class CrashGuard final : public ApplyGuard {
 public:
  /// Reads the notes and handles crashes from now on. Fails if the notes cannot be read.
  static Result<std::unique_ptr<CrashGuard>> open(storage::FileSystem& fs, const std::string& data_dir);

  bool begin(Index entry, uint32_t step, std::string_view command) override;
  void end() override;
  void pause() override;
  void go_on() override;
  [[nodiscard]] bool refuses(uint32_t kind, std::string_view request) const override;

  [[nodiscard]] const std::map<LogStep, std::string>& left_out() const { return left_out_; }
  [[nodiscard]] const std::optional<LogStep>& last_crash() const { return last_crash_; }

 private:
  explicit CrashGuard(CrashNotes notes);
  /// A step that was applied once may have been acknowledged, so it must not be left out any more.
  void forget_crash_before(LogStep next);

  const std::map<LogStep, std::string> left_out_;
  std::optional<LogStep> last_crash_;
  std::set<std::pair<uint32_t, std::string>> refused_;  ///< kind and request of rallypoint.v1
};

}  // namespace rallypoint::server

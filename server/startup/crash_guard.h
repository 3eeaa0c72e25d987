// CrashGuard: the way out when applying an entry of the log crashes the process. Every start applies the
// entry again, and the other members apply it as well, so without a way out the cluster is down for good.
//
// A crash notes the step that was being applied, in the signal's handler:
//
//   <data-dir>/crashes     for each crash: entry:u64 step:u32 size:u32, and so many bytes of the command
//
// A step with kCrashesMax notes is left out from then on, as if the command had been refused. The members
// have the same log and the same state, so all of them crash there and leave the same step out. If only some
// do, their states differ; the members notice that, and a minority gets the state of the others
// (server/coordination/digest_checker.h). An out-of-memory kill or a loss of power notes nothing.
//
// Clients send a request again when the connection breaks. So a request of rallypoint.v1 that was left out is
// refused before it gets into the log again.
//
// One per process; begin() and end() belong to the thread that applies entries.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "raft/base/status.h"
#include "server/state/apply_guard.h"

namespace rallypoint::server {

class CrashGuard final : public ApplyGuard {
 public:
  /// One crash may have its cause in the machine; systemd gives up after five starts.
  static constexpr int kCrashesMax = 2;
  /// Of a command in a note. A longer one is left out all the same, but equal requests are not recognized.
  static constexpr uint32_t kCommandBytesMax = 64 << 10;

  /// Reads the notes and handles the signals of crashes from now on.
  static Result<std::unique_ptr<CrashGuard>> open(const std::string& data_dir);

  bool begin(Index entry, uint32_t step, std::string_view command) override;
  void end() override;
  void pause() override;
  void go_on() override;
  [[nodiscard]] bool refuses(uint32_t kind, std::string_view request) const override;

 private:
  using Step = std::pair<uint64_t, uint32_t>;
  CrashGuard() = default;
  void read(std::string_view notes);

  std::map<Step, int> crashes_;
  std::set<std::pair<uint32_t, std::string>> refused_;  ///< kind and request of rallypoint.v1
};

}  // namespace rallypoint::server

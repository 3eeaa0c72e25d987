// The files of a data directory that name steps of the log (server/state/apply_guard.h).
//
//   <data-dir>/last-crash   one note: the step in which the member crashed, until it has got past it
//   <data-dir>/crashes      a step with two notes here is left out
//
//   note = entry:u64 step:u32 size:u32, and so many bytes of the command
//
// Releases with cluster versions 2 to 4 add a note to `crashes` at each crash. This one changes the file only
// for `rallypoint leave-out`. So an upgrade or a downgrade does not change which steps are left out.
#pragma once

#include <compare>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

inline constexpr const char* kLastCrashFile = "last-crash";
inline constexpr const char* kLeftOutFile = "crashes";

struct LogStep {
  uint64_t entry = 0;  ///< 0 = none
  uint32_t step = 0;

  friend auto operator<=>(const LogStep&, const LogStep&) = default;
  /// ENTRY.STEP, as logs and commands write it.
  [[nodiscard]] std::string text() const { return std::to_string(entry) + "." + std::to_string(step); }
  static std::optional<LogStep> parse(std::string_view text);
};

/// The start of a note, as it lies in a file.
struct CrashNoteHead {
  /// A longer command is cut. It is left out all the same, but equal requests are not recognized.
  static constexpr uint32_t kCommandBytesMax = 64 << 10;
  uint64_t entry = 0;
  uint32_t step = 0;
  uint32_t size = 0;
};
static_assert(sizeof(CrashNoteHead) == 16);

struct CrashNote {
  LogStep at;
  std::string command;
};

struct CrashNotes {
  std::optional<CrashNote> last_crash;
  std::map<LogStep, std::string> left_out;  ///< with their commands
};

/// A missing file has no notes. One that cannot be read is an error.
Result<CrashNotes> read_crash_notes(storage::FileSystem& fs, const std::string& data_dir);
/// Has the step left out from the next start on. Durable when it returns OK.
Status add_left_out_step(storage::FileSystem& fs, const std::string& data_dir, const CrashNote& note);

}  // namespace rallypoint::server

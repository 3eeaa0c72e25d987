#include "server/startup/crash_guard.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <iterator>

#include "server/obs/logging.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr int kSignals[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT};
struct sigaction former_actions[std::size(kSignals)];
int notes_file = -1;

/// As it lies in the file.
struct Note {
  uint64_t entry = 0;  ///< 0 = nothing is being applied
  uint32_t step = 0;
  uint32_t size = 0;
};
static_assert(sizeof(Note) == 16);
thread_local Note current;
thread_local const char* current_command = nullptr;
thread_local bool is_paused = false;

/// Only what a handler may do: a write, and back to the former action.
void note_crash(int signal, siginfo_t* info, void*) {
  if (current.entry != 0 && !is_paused) {
    const iovec parts[] = {{&current, sizeof current}, {const_cast<char*>(current_command), current.size}};
    (void)!::writev(notes_file, parts, 2);
    current.entry = 0;
  }
  for (size_t i = 0; i < std::size(kSignals); ++i)
    if (kSignals[i] == signal) ::sigaction(signal, &former_actions[i], nullptr);
  // A bad access happens again when the handler returns; a signal that was sent does not.
  if (info->si_code <= 0) ::raise(signal);
}

}  // namespace

Result<std::unique_ptr<CrashGuard>> CrashGuard::open(const std::string& data_dir) {
  const std::string path = data_dir + "/crashes";
  const int file = ::open(path.c_str(), O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (file < 0) return Status::unavailable("can't open " + path + ": " + std::strerror(errno));
  std::string notes;
  char part[4096];
  for (ssize_t size; (size = ::read(file, part, sizeof part)) > 0;)
    notes.append(part, static_cast<size_t>(size));
  std::unique_ptr<CrashGuard> guard(new CrashGuard());
  guard->read(notes);
  const bool is_first = notes_file < 0;
  if (!is_first) ::close(notes_file);
  notes_file = file;
  if (!is_first) return guard;
  struct sigaction action = {};
  action.sa_sigaction = note_crash;
  action.sa_flags = SA_SIGINFO | SA_ONSTACK;
  for (size_t i = 0; i < std::size(kSignals); ++i) ::sigaction(kSignals[i], &action, &former_actions[i]);
  return guard;
}

void CrashGuard::read(std::string_view notes) {
  Note note;
  while (notes.size() >= sizeof note) {
    std::memcpy(&note, notes.data(), sizeof note);
    notes.remove_prefix(sizeof note);
    const std::string_view command = notes.substr(0, note.size);  // the last one may be cut
    notes.remove_prefix(command.size());
    if (++crashes_[{note.entry, note.step}] != kCrashesMax) continue;
    pb::Command parsed;
    if (parsed.ParseFromArray(command.data(), static_cast<int>(command.size())) && parsed.has_rally_write())
      refused_.emplace(parsed.rally_write().kind(), parsed.rally_write().request());
  }
}

bool CrashGuard::begin(Index entry, uint32_t step, std::string_view command) {
  if (!crashes_.empty()) {
    const auto crash = crashes_.find({entry.value(), step});
    if (crash != crashes_.end() && crash->second >= kCrashesMax) {
      log_error(
          "left out a step of the log because applying it crashed this member repeatedly; report the file "
          "'crashes' of the data directory",
          {{"entry", entry.value()}, {"step", step}, {"crashes", crash->second}});
      return false;
    }
  }
  current_command = command.data();
  current = {entry.value(), step, std::min(static_cast<uint32_t>(command.size()), kCommandBytesMax)};
  return true;
}

void CrashGuard::end() {
  current.entry = 0;
}
void CrashGuard::pause() {
  is_paused = true;
}
void CrashGuard::go_on() {
  is_paused = false;
}

bool CrashGuard::refuses(uint32_t kind, std::string_view request) const {
  return !refused_.empty() && refused_.contains({kind, std::string(request)});
}

}  // namespace rallypoint::server

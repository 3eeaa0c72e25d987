#include "server/lifecycle/directory/crash_guard.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <exception>
#include <iterator>
#include <new>
#include <system_error>

#include "raft/base/file_modes.h"
#include "server/common/obs/logging.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr int kSignals[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT};
struct sigaction former_actions[std::size(kSignals)];
std::terminate_handler former_terminate = nullptr;
int last_crash_file = -1;

thread_local CrashNoteHead current;  ///< entry 0 = nothing is being applied
thread_local const char* current_command = nullptr;
thread_local bool is_paused = false;

bool is_lack_of_resources(int error) {
  return error == ENOMEM || error == ENOSPC || error == EDQUOT || error == EMFILE || error == ENFILE;
}

bool is_lack_of_resources(const std::exception_ptr& exception) {
  if (!exception) return false;
  try {
    std::rethrow_exception(exception);
  } catch (const std::bad_alloc&) {
    return true;
  } catch (const std::system_error& error) {
    // EAGAIN comes from a thread that cannot be started.
    return error.code().value() == EAGAIN || is_lack_of_resources(error.code().value());
  } catch (...) {
    return false;
  }
}

[[noreturn]] void stop_for_lack_of_resources() {
  log_without_memory(
      "this member stops because it is out of memory, threads or file descriptors; raise its limits and "
      "start it again. No acknowledged write is lost");
  ::_exit(1);
}

[[noreturn]] void on_terminate() {
  if (is_lack_of_resources(std::current_exception())) stop_for_lack_of_resources();
  former_terminate();
  std::abort();
}

/// It does only what a handler may do: it writes, and then exits or returns to the former action.
void note_crash(int signal, siginfo_t* info, void*) {
  const bool was_sent = info->si_code <= 0;
  // jemalloc 5.3 follows a null pointer if a thread's first allocation finds no memory.
  if (signal == SIGSEGV && !was_sent && errno == ENOMEM) stop_for_lack_of_resources();
  // A library may crash on the result of a call that has failed. begin() has cleared errno.
  const bool has_other_cause = is_lack_of_resources(errno) || (was_sent && info->si_pid != ::getpid());
  if (current.entry != 0 && !is_paused && !has_other_cause) {
    const iovec parts[] = {{&current, sizeof current}, {const_cast<char*>(current_command), current.size}};
    (void)!::pwritev(last_crash_file, parts, 2, 0);
  }
  current.entry = 0;
  for (size_t i = 0; i < std::size(kSignals); ++i)
    if (kSignals[i] == signal) ::sigaction(signal, &former_actions[i], nullptr);
  // A bad access happens again when the handler returns; a signal that was sent does not.
  if (was_sent) ::raise(signal);
}

/// Without a stack of its own, the handler could not note a stack overflow. Sanitizers bring theirs.
void give_thread_a_signal_stack() {
  thread_local bool has_stack = false;
  if (std::exchange(has_stack, true)) return;
  static char memory[64 << 10];  // Only one thread applies entries.
  stack_t stack = {};
  if (::sigaltstack(nullptr, &stack) != 0 || (stack.ss_flags & SS_DISABLE) == 0) return;
  stack = {.ss_sp = memory, .ss_flags = 0, .ss_size = sizeof memory};
  ::sigaltstack(&stack, nullptr);
}

void install_crash_handlers() {
  former_terminate = std::set_terminate(on_terminate);
  struct sigaction action = {};
  action.sa_sigaction = note_crash;
  action.sa_flags = SA_SIGINFO | SA_ONSTACK;
  for (size_t i = 0; i < std::size(kSignals); ++i) ::sigaction(kSignals[i], &action, &former_actions[i]);
}

}  // namespace

Result<std::unique_ptr<CrashGuard>> CrashGuard::open(storage::FileSystem& fs, const std::string& data_dir) {
  auto notes = read_crash_notes(fs, data_dir);
  if (!notes.is_ok()) return notes.status();
  if (notes->last_crash && !notes->left_out.contains(notes->last_crash->at)) {
    const std::string step = notes->last_crash->at.text();
    log_error(
        "this member crashed while it applied a step of the log, and tries it again; report the file "
        "'last-crash' of the data directory. If all members crash there, stop them and run the command on "
        "each",
        {{"step", step}, {"command", "rallypoint leave-out " + step + " OPTIONS-OF-THE-MEMBER"}});
  }
  // The member makes both files, so that they belong to its user.
  ::close(::open((data_dir + "/" + kLeftOutFile).c_str(), O_RDONLY | O_CREAT | O_CLOEXEC,
                 file_modes::for_file()));
  const std::string path = data_dir + "/" + kLastCrashFile;
  const int file = ::open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, file_modes::for_file());
  if (file < 0) {
    const std::string error = "can't open " + path + ": " + std::strerror(errno);
    if (notes->last_crash) return Status::unavailable(error);
    log_warning("can't record crashes, so a step that crashes this member can't be left out",
                {{"error", error}});
  }
  if (last_crash_file >= 0) ::close(last_crash_file);
  last_crash_file = file;
  if (former_terminate == nullptr) install_crash_handlers();
  return std::unique_ptr<CrashGuard>(new CrashGuard(std::move(*notes)));
}

CrashGuard::CrashGuard(CrashNotes notes) : left_out_(std::move(notes.left_out)) {
  if (notes.last_crash) last_crash_ = notes.last_crash->at;
  for (const auto& [step, command] : left_out_) {
    pb::Command parsed;
    if (parsed.ParseFromString(command) && parsed.has_rally_write())
      refused_.emplace(parsed.rally_write().kind(), parsed.rally_write().request());
  }
}

bool CrashGuard::begin(Index entry, uint32_t step, std::string_view command) {
  const LogStep next{entry.value(), step};
  give_thread_a_signal_stack();
  forget_crash_before(next);
  if (left_out_.contains(next)) {
    log_error(
        "left out a step of the log because applying it crashed this member repeatedly; report the file "
        "'crashes' of the data directory",
        {{"entry", entry.value()}, {"step", step}});
    current = {entry.value(), step, 0};
    return false;
  }
  current_command = command.data();
  current = {entry.value(), step,
             std::min(static_cast<uint32_t>(command.size()), CrashNoteHead::kCommandBytesMax)};
  errno = 0;
  return true;
}

void CrashGuard::end() {
  forget_crash_before({std::exchange(current.entry, 0) + 1, 0});
}

void CrashGuard::forget_crash_before(LogStep next) {
  if (!last_crash_ || next <= *last_crash_) return;
  last_crash_.reset();
  if (::ftruncate(last_crash_file, 0) != 0 || ::fdatasync(last_crash_file) != 0)
    log_warning("can't empty the file 'last-crash'; delete it, because its step has been applied",
                {{"error", std::strerror(errno)}});
}

void CrashGuard::pause() {
  is_paused = true;
}

void CrashGuard::go_on() {
  is_paused = false;
  errno = 0;
}

bool CrashGuard::refuses(uint32_t kind, std::string_view request) const {
  return !refused_.empty() && refused_.contains({kind, std::string(request)});
}

}  // namespace rallypoint::server

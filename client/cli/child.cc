#include "client/cli/child.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <bit>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <sstream>
#include <tuple>
#include <utility>

namespace rallypoint::client::cli {
namespace {

void write_number(int pipe, int number) {
  std::ignore = ::write(pipe, &number, sizeof number);
}

/// Waits for a number. Returns nothing when all writers have closed the pipe.
std::optional<int> read_number(int pipe) {
  int number = 0;
  ssize_t length = 0;
  while ((length = ::read(pipe, &number, sizeof number)) < 0 && errno == EINTR) continue;
  return length == sizeof number ? std::optional(number) : std::nullopt;
}

/// Returns the id of a child that has called `prepare` and runs the program, or minus the error number.
int start_child(const Words& words, const Words& environment, const auto& prepare) {
  std::vector<char*> arguments, variables;
  for (const std::string& word : words) arguments.push_back(const_cast<char*>(word.c_str()));
  std::set<std::string> names;
  for (auto entry = environment.rbegin(); entry != environment.rend(); ++entry)
    if (names.insert(entry->substr(0, entry->find('='))).second)
      variables.push_back(const_cast<char*>(entry->c_str()));
  arguments.push_back(nullptr);
  variables.push_back(nullptr);
  std::array<int, 2> failure{};
  if (::pipe2(failure.data(), O_CLOEXEC) != 0) return -errno;
  const int child = ::fork();
  if (child == 0) {
    prepare();
    ::execvpe(arguments[0], arguments.data(), variables.data());
  }
  if (child <= 0) write_number(failure[1], -errno);
  if (child == 0) ::_exit(EXIT_FAILURE);
  ::close(failure[1]);
  const int result = read_number(failure[0]).value_or(child);
  ::close(failure[0]);
  return result;
}

Status cannot_run(const Words& words, int error) {
  return Status::not_found("can't run \"" + words[0] + "\": " + std::strerror(error));
}

int exit_code_of(int wait_status) {
  return WIFSIGNALED(wait_status) ? 128 + WTERMSIG(wait_status) : WEXITSTATUS(wait_status);
}

/// Maps each process to its children. Is empty if /proc is missing or belongs to another PID namespace.
std::map<int, std::vector<int>> read_process_table() {
  std::map<int, std::vector<int>> children;
  std::error_code error;
  if (std::filesystem::read_symlink("/proc/self", error) != std::to_string(::getpid())) return children;
  for (std::filesystem::directory_iterator entry("/proc", error), end; !error && entry != end;
       entry.increment(error)) {
    const auto process = to_int64(entry->path().filename().string());
    std::string stat;
    if (!process || !std::getline(std::ifstream(entry->path() / "stat"), stat, '\0')) continue;
    std::istringstream fields(stat.substr(stat.rfind(')') + 1));  // proc(5): "pid (name) state parent ..."
    char state = 0;
    int parent = 0;
    if (fields >> state >> parent) children[parent].push_back(static_cast<int>(*process));
  }
  return children;
}

/// Lists parents first. It leaves out the processes of `skipped` with all that descend from them.
std::vector<int> descendants(const std::vector<int>& skipped = {}) {
  auto children = read_process_table();
  std::vector<int> found = {::getpid()};
  for (size_t i = 0; i < found.size(); ++i)
    for (const int child : std::exchange(children[found[i]], {}))
      if (std::find(skipped.begin(), skipped.end(), child) == skipped.end()) found.push_back(child);
  found.erase(found.begin());
  return found;
}

/// Changes the name and the command line that ps and pkill see.
void rename_process(std::string_view name) {
  ::prctl(PR_SET_NAME, std::string(name).c_str());
  std::ifstream stat("/proc/self/stat");
  std::string skipped;
  for (int field = 1; field < 48; ++field) stat >> skipped;  // proc(5): arg_start and arg_end follow.
  uintptr_t start = 0, end = 0;
  if (!(stat >> start >> end) || end - start <= name.size()) return;
  char* const arguments = std::bit_cast<char*>(start);
  std::fill(std::copy(name.begin(), name.end(), arguments), arguments + (end - start), '\0');
}

/// The guard runs this with all signals blocked, so it also outlives a hangup of the terminal.
[[noreturn]] void run_guard(int owner, int reports, const Words& words, const Words& environment,
                            const sigset_t& owners_blocked_signals) {
  ::prctl(PR_SET_CHILD_SUBREAPER, 1);
  ::prctl(PR_SET_PDEATHSIG, SIGCHLD);
  const int program = start_child(words, environment, [&] {
    ::prctl(PR_SET_PDEATHSIG, SIGKILL);  // The guard and its owner may be killed together.
    ::pthread_sigmask(SIG_SETMASK, &owners_blocked_signals, nullptr);
  });
  // A SIGKILL for the owner's name, command line or process group must miss the guard. The program stays in that group.
  // The guard also leaves the session. Otherwise the program's end could orphan that group, and Linux would send it SIGHUP.
  rename_process("lock-guard");
  ::setsid();
  write_number(reports, program);

  sigset_t child_ended;
  ::sigemptyset(&child_ended);
  ::sigaddset(&child_ended, SIGCHLD);
  while (::getppid() == owner) {
    int status = 0;
    const int ended = ::waitpid(-1, &status, WNOHANG);
    if (ended <= 0) {
      ::sigwaitinfo(&child_ended, nullptr);
    } else if (ended == program) {
      write_number(reports, exit_code_of(status));
      ::kill(owner, SIGCHLD);
    }
  }
  // Nobody knows how much of the lease is left, so there is no time for a SIGTERM.
  for (auto left = descendants(); !left.empty(); left = descendants()) {
    for (const int process : left) ::kill(process, SIGKILL);
    for (int options = 0; ::waitpid(-1, nullptr, options) > 0;) options = WNOHANG;
  }
  ::_exit(EXIT_SUCCESS);
}

}  // namespace

Result<int> run_child(const Words& words, const Words& environment) {
  const int child = start_child(words, environment, [] {});
  if (child < 0) return cannot_run(words, -child);
  int status = 0;
  while (::waitpid(child, &status, 0) < 0 && errno == EINTR) continue;
  return exit_code_of(status);
}

ProcessTree::~ProcessTree() {
  if (guard_ > 0) {
    ::kill(guard_, SIGKILL);
    while (::waitpid(guard_, nullptr, 0) < 0 && errno == EINTR) continue;
  }
  if (reports_ >= 0) ::close(reports_);
}

Status ProcessTree::start(const Words& words, const Words& environment) {
  inherited_ = descendants();
  ::prctl(PR_SET_CHILD_SUBREAPER, 1);
  std::array<int, 2> pipe{};
  if (::pipe2(pipe.data(), O_CLOEXEC) != 0) return cannot_run(words, errno);
  reports_ = pipe[0];
  sigset_t all, blocked;
  ::sigfillset(&all);
  ::pthread_sigmask(SIG_SETMASK, &all, &blocked);
  const int owner = ::getpid();
  guard_ = ::fork();
  if (guard_ == 0) run_guard(owner, pipe[1], words, environment, blocked);
  if (guard_ < 0) write_number(pipe[1], -errno);
  ::pthread_sigmask(SIG_SETMASK, &blocked, nullptr);
  ::close(pipe[1]);
  program_ = read_number(reports_).value_or(-ECHILD);
  return program_ > 0 ? Status::ok() : cannot_run(words, -program_);
}

std::optional<int> ProcessTree::poll() {
  for (int ended = 0; (ended = ::waitpid(-1, nullptr, WNOHANG)) > 0;)
    if (ended == guard_) guard_ = 0;
  pollfd pipe{reports_, POLLIN, 0};
  if (!exit_code_ && ::poll(&pipe, 1, 0) > 0) exit_code_ = read_number(reports_);
  if (guard_ == 0) {
    exit_code_ = exit_code_.value_or(128 + SIGKILL);
    signal(SIGKILL);
  }
  return exit_code_;
}

void ProcessTree::signal(int number) const {
  for (const int process : processes()) ::kill(process, number);
}

std::vector<int> ProcessTree::processes() const {
  std::vector<int> found = descendants(inherited_);
  if (found.empty() && !exit_code_) return {program_};
  std::erase(found, guard_);
  return found;
}

}  // namespace rallypoint::client::cli

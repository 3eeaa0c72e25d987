#include "client/cli/child.h"

#include <spawn.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <sstream>
#include <utility>

namespace rallypoint::client::cli {
namespace {

Result<int> start_child(const Words& words, const Words& environment) {
  std::vector<char*> arguments, variables;
  for (const std::string& word : words) arguments.push_back(const_cast<char*>(word.c_str()));
  std::set<std::string> names;
  for (auto entry = environment.rbegin(); entry != environment.rend(); ++entry)
    if (names.insert(entry->substr(0, entry->find('='))).second)
      variables.push_back(const_cast<char*>(entry->c_str()));
  arguments.push_back(nullptr);
  variables.push_back(nullptr);
  pid_t process = 0;
  const int error =
      ::posix_spawnp(&process, arguments[0], nullptr, nullptr, arguments.data(), variables.data());
  if (error != 0) return Status::not_found("can't run \"" + words[0] + "\": " + std::strerror(error));
  return process;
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

}  // namespace

Result<int> run_child(const Words& words, const Words& environment) {
  const auto child = start_child(words, environment);
  if (!child.is_ok()) return child.status();
  int status = 0;
  while (::waitpid(child.value(), &status, 0) < 0 && errno == EINTR) continue;
  return exit_code_of(status);
}

Status ProcessTree::start(const Words& words, const Words& environment) {
  inherited_ = processes();
  ::prctl(PR_SET_CHILD_SUBREAPER, 1);
  const auto child = start_child(words, environment);
  if (child.is_ok()) root_ = child.value();
  return child.status();
}

std::optional<int> ProcessTree::poll() {
  int status = 0;
  for (pid_t ended = 0; (ended = ::waitpid(-1, &status, WNOHANG)) > 0;)
    if (ended == root_ && !exit_code_) exit_code_ = exit_code_of(status);
  return exit_code_;
}

void ProcessTree::signal(int number) const {
  for (const int process : processes()) ::kill(process, number);
}

std::vector<int> ProcessTree::processes() const {
  auto children = read_process_table();
  if (children.empty() && root_ != 0 && !exit_code_) return {root_};
  std::vector<int> found = {::getpid()};
  for (size_t i = 0; i < found.size(); ++i)
    for (const int child : std::exchange(children[found[i]], {}))
      if (std::find(inherited_.begin(), inherited_.end(), child) == inherited_.end()) found.push_back(child);
  found.erase(found.begin());
  return found;
}

}  // namespace rallypoint::client::cli

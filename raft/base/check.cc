#include "raft/base/check.h"

#include <cstdio>
#include <cstdlib>
#include <stdexcept>
#include <utility>

#include "raft/base/caught_check.h"

namespace rallypoint {
namespace {
void (*failure_hook)(const std::string&) = nullptr;
thread_local bool catches_checks = false;
}

std::optional<std::string> run_catching_checks(const std::function<void()>& work) {
  const bool caught_before = std::exchange(catches_checks, true);
  std::optional<std::string> failure;
  try {
    work();
  } catch (const std::exception& error) {
    failure = error.what();
  }
  catches_checks = caught_before;
  return failure;
}

void set_check_failure_hook(void (*hook)(const std::string& message)) { failure_hook = hook; }

void check_failed(const char* expression, const char* file, int line, const std::string& details) {
  const std::string message =
      std::string("CHECK failed: ") + expression + details + " at " + file + ":" + std::to_string(line);
  if (catches_checks) throw std::logic_error(message);
  if (failure_hook != nullptr) failure_hook(message);
  std::fprintf(stderr, "%s\n", message.c_str());
  std::fflush(stderr);
  std::abort();
}

}  // namespace rallypoint

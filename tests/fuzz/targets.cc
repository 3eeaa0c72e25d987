#include "tests/fuzz/targets.h"

#include <cstdio>
#include <cstdlib>
#include <map>
#include <span>
#include <string>

namespace rallypoint::fuzz {
namespace {

std::map<std::string, Target::Function>& targets_by_option() {
  static std::map<std::string, Target::Function> targets;
  return targets;
}

Target::Function chosen_target = nullptr;

}  // namespace

Target::Target(const char* name, Function function) {
  targets_by_option()[std::string("--target=") + name] = function;
}

extern "C" int LLVMFuzzerInitialize(int* argc, char*** argv) {
  for (const char* argument : std::span(*argv, static_cast<size_t>(*argc)))
    if (targets_by_option().contains(argument)) chosen_target = targets_by_option().at(argument);
  if (chosen_target != nullptr) return 0;
  std::fputs("rallypoint_fuzz needs one of these options:\n", stderr);
  for (const auto& target : targets_by_option()) std::fprintf(stderr, "  %s\n", target.first.c_str());
  std::exit(2);
}

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  return chosen_target(data, size);
}

}  // namespace rallypoint::fuzz

// All fuzz targets share the program rallypoint_fuzz, because compiling the headers and linking cost more
// than the targets themselves. Each fuzz_NAME.cc has a namespace of its own, and ends with a Target.
// The option --target=NAME chooses one. libFuzzer ignores options that begin with two dashes.
#pragma once

#include <cstddef>
#include <cstdint>

namespace rallypoint::fuzz {

/// A static instance registers its target.
struct Target {
  /// It has the contract of LLVMFuzzerTestOneInput.
  using Function = int (*)(const uint8_t* data, size_t size);
  Target(const char* name, Function function);
};

}  // namespace rallypoint::fuzz

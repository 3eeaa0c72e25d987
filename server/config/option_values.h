// Converts the texts of options into values. Each function leaves `out` as it is if the option is absent. An
// error names the option, its value and what is allowed.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <utility>

namespace rallypoint::server {

/// Maps the names of options to their texts, from the command line, the environment or a file.
using OptionValues = std::map<std::string, std::string, std::less<>>;

/// Keeps the first error.
struct OptionError {
  std::string text;
  void set(std::string message) {
    if (text.empty()) text = std::move(message);
  }
};

/// Returns the trimmed text, which is empty if the option is absent.
std::string text_value(const OptionValues& values, const std::string& name);

void take_flag(const OptionValues& values, const std::string& name, bool& out, OptionError& mistake);
/// Refuses a number out of range. quantity_options.h reads sizes, times, and counts that have a cap instead.
void take_number(const OptionValues& values, const char* name, uint64_t low, uint64_t high, uint64_t& out,
                 OptionError& mistake);

}  // namespace rallypoint::server

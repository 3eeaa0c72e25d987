// The texts of options before they are parsed, and the first error in them.
#pragma once

#include <map>
#include <string>
#include <utility>

#include "raft/base/option_text.h"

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
inline std::string text_value(const OptionValues& values, const std::string& name) {
  const auto found = values.find(name);
  return found == values.end() ? "" : std::string(option_text::trim(found->second));
}

}  // namespace rallypoint::server

#include "server/config/option_values.h"

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"

namespace rallypoint::server {

std::string text_value(const OptionValues& values, const std::string& name) {
  const auto found = values.find(name);
  return found == values.end() ? "" : std::string(option_text::trim(found->second));
}

void take_flag(const OptionValues& values, const std::string& name, bool& out, OptionError& mistake) {
  const std::string text = text_value(values, name);
  if (text.empty()) return;
  const auto flag = option_text::parse_bool(text);
  if (!flag) return mistake.set("--" + name + ": \"" + text + "\" is not one of true, false");
  out = *flag;
}

void take_number(const OptionValues& values, const char* name, uint64_t low, uint64_t high, uint64_t& out,
                 OptionError& mistake) {
  const auto found = values.find(name);
  if (found == values.end()) return;
  const std::string& text = found->second;
  const auto number = quantity::parse_count(text);
  if (!number || *number < low || *number > high)
    return mistake.set("--" + std::string(name) + ": \"" + text + "\" is not a whole number from " +
                       std::to_string(low) + " to " + std::to_string(high));
  out = *number;
}

}  // namespace rallypoint::server

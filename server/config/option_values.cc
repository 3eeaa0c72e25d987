#include "server/config/option_values.h"

#include <algorithm>

#include "raft/base/option_text.h"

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
  const auto number = option_text::parse_unsigned(text);
  if (!number || *number < low || *number > high)
    return mistake.set("--" + std::string(name) + ": \"" + text + "\" is not a whole number from " +
                       std::to_string(low) + " to " + std::to_string(high));
  out = *number;
}

std::optional<int64_t> signed_value(const OptionValues& values, const char* name) {
  const auto found = values.find(name);
  return found == values.end() ? std::nullopt : option_text::parse_signed(found->second);
}

void take_millis(const OptionValues& values, const char* name, uint64_t low, uint64_t& out,
                 OptionError& mistake) {
  constexpr uint64_t kCenturyMs =
      uint64_t{100} * 365 * 24 * 3'600'000;  // Longer times could overflow a clock.
  const auto found = values.find(name);
  if (found == values.end()) return;
  const auto time = option_text::parse_duration(found->second);
  if (!time)
    return mistake.set(
        "--" + std::string(name) + ": \"" + found->second + "\" is not a time of at least " +
        std::to_string(low) + "ms such as 5s, 100ms or 1m30s" +
        (found->second.ends_with('d') ? "; there is no unit for days, so write 24h for 1d" : ""));
  out = time->us <= 0 ? 0 : std::clamp<uint64_t>(time->us / 1000, low, kCenturyMs);
}

}  // namespace rallypoint::server

// Reads the options that are sizes, times or counts. A value that etcd accepts never stops the start: one
// beyond our limits is replaced by the limit, with a warning. Only a text that is no such quantity is an
// error.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/units.h"
#include "server/config/option_values.h"

namespace rallypoint::server {

struct SizeLimits {
  uint64_t low = 0;
  uint64_t high = INT64_MAX;
  uint64_t plausible_min = 0;  ///< A smaller size other than 0 gets a warning.
};

struct TimeLimits {
  Duration low;
  Duration high = Duration::seconds(int64_t{100} * 365 * 86'400);  ///< Longer times could overflow a clock.
  std::optional<Duration> plain_unit;  ///< What a plain number counts. Without it, one is refused.
};

class QuantityOptions {
 public:
  QuantityOptions(const OptionValues& values, OptionError& mistake, std::vector<std::string>& warnings)
      : values_(values), mistake_(mistake), warnings_(warnings) {}

  /// These three return nothing if the option is absent or wrong. They leave 0 as it is, because its meaning
  /// depends on the option. As in etcd, a negative time counts as 0.
  std::optional<uint64_t> read_count(const std::string& name, uint64_t high);
  std::optional<uint64_t> read_size(const std::string& name, const SizeLimits& limits);
  std::optional<Duration> read_time(const std::string& name, const TimeLimits& limits);

  /// These add a sentence that begins with the option and its value.
  void warn(const std::string& name, const std::string& text);
  void refuse(const std::string& name, const std::string& text);

  /// Returns the trimmed text, which is empty if the option is absent.
  [[nodiscard]] std::string text(const std::string& name) const { return text_value(values_, name); }
  [[nodiscard]] bool has(const std::string& name) const { return values_.contains(name); }

 private:
  const OptionValues& values_;
  OptionError& mistake_;
  std::vector<std::string>& warnings_;
};

}  // namespace rallypoint::server

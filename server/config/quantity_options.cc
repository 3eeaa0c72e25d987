#include "server/config/quantity_options.h"

#include <algorithm>

#include "raft/base/quantity.h"

namespace rallypoint::server {
namespace {

/// A tiny size up to this number was probably typed in GiB, and a larger one in MiB.
constexpr uint64_t kGibibytesMeantMax = 128;

std::string beyond_limit(bool is_above, const std::string& limit) {
  return std::string(is_above ? "is above the maximum" : "is below the minimum") + ", so " + limit +
         " is used";
}

/// Returns the number with the unit that was probably left out, or an empty text.
std::string probable_size(uint64_t number, const SizeLimits& limits) {
  for (const int shift : {30, 20, 10})
    if ((shift != 30 || number <= kGibibytesMeantMax) && number <= limits.high >> shift &&
        number << shift >= limits.low)
      return std::to_string(number) + (shift == 30 ? "GiB" : shift == 20 ? "MiB" : "KiB");
  return "";
}

}  // namespace

std::optional<uint64_t> QuantityOptions::read_count(const std::string& name, uint64_t high) {
  if (!has(name)) return std::nullopt;
  const std::optional<uint64_t> count = quantity::parse_count(text(name));
  if (!count) refuse(name, "is not a whole number from 0 to " + std::to_string(high));
  if (count <= high) return count;
  warn(name, beyond_limit(true, std::to_string(high)));
  return high;
}

std::optional<uint64_t> QuantityOptions::read_size(const std::string& name, const SizeLimits& limits) {
  if (!has(name)) return std::nullopt;
  const std::optional<uint64_t> bytes = quantity::parse_size(text(name));
  if (!bytes) refuse(name, "is not a size such as 8GiB, 512Mi, 1.5GB or a number of bytes");
  if (bytes.value_or(0) == 0) return bytes;
  const uint64_t used = std::clamp(*bytes, limits.low, limits.high);
  const bool is_tiny = *bytes < limits.plausible_min;
  if (used == *bytes && !is_tiny) return used;
  std::string warning = used == *bytes ? "allows only " + std::to_string(used) + " bytes"
                                       : beyond_limit(used < *bytes, quantity::format_size(used));
  if (const std::string meant = probable_size(*bytes, limits);
      is_tiny && !meant.empty() && quantity::parse_count(text(name)))
    warning += "; a plain number counts bytes, so you probably meant " + meant;
  warn(name, warning);
  return used;
}

std::optional<Duration> QuantityOptions::read_time(const std::string& name, const TimeLimits& limits) {
  if (!has(name)) return std::nullopt;
  std::optional<Duration> time = quantity::parse_time(text(name), limits.plain_unit);
  // etcd takes any number of 64 bits, although no clock can count so many hours.
  if (!time && limits.plain_unit && quantity::parse_count(text(name))) time = Duration{INT64_MAX};
  if (!time) {
    refuse(name, "is not a time such as 5s, 100ms, 1m30s or 7d");
    return std::nullopt;
  }
  if (time->us <= 0) return Duration{};
  const Duration used = std::clamp(*time, limits.low, limits.high);
  if (used != *time) warn(name, beyond_limit(used < *time, quantity::format_time(used)));
  return used;
}

void QuantityOptions::warn(const std::string& name, const std::string& text) {
  warnings_.push_back("--" + name + ": \"" + this->text(name) + "\" " + text);
}

void QuantityOptions::refuse(const std::string& name, const std::string& text) {
  mistake_.set("--" + name + ": \"" + this->text(name) + "\" " + text);
}

}  // namespace rallypoint::server

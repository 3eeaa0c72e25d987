#include "raft/base/quantity.h"

#include <algorithm>
#include <initializer_list>

#include "raft/base/check.h"
#include "raft/base/option_text.h"

namespace rallypoint::quantity {
namespace {

__extension__ using Wide = unsigned __int128;

/// Later digits of a number count as zeros. So its product with any unit, which is below 2^55, fits in Wide.
constexpr Wide kSignificandMax = Wide{1} << 68;
/// A larger product is too large for every parser, and sums of smaller ones cannot overflow.
constexpr Wide kProductMax = Wide{1} << 80;
/// This leaves room to add a time to the wall clock.
constexpr int64_t kTimeMicrosecondsMax = 9'000'000'000'000'000'000;
constexpr Wide kExponentMax = 999;

/// The number `significand` times 10 to the power of `exponent`.
struct Decimal {
  Wide significand = 0;
  int64_t exponent = 0;
};

struct TimeUnit {
  uint64_t nanoseconds;
  std::string_view names[5];  ///< format_time() writes the first.
};

constexpr TimeUnit kTimeUnits[] = {
    {604'800'000'000'000, {"w", "week", "weeks"}},
    {86'400'000'000'000, {"d", "day", "days"}},
    {3'600'000'000'000, {"h", "hr", "hrs", "hour", "hours"}},
    {60'000'000'000, {"m", "min", "mins", "minute", "minutes"}},
    {1'000'000'000, {"s", "sec", "secs", "second", "seconds"}},
    {1'000'000, {"ms"}},
    {1000, {"us", "\u00b5s", "\u03bcs"}},
    {1, {"ns"}},
};
constexpr std::string_view kSizePrefixes = "kmgtp";

bool has_digit_at(std::string_view text, size_t at) {
  return at < text.size() && text[at] >= '0' && text[at] <= '9';
}

bool take_prefix(std::string_view& text, std::string_view prefix) {
  if (!text.starts_with(prefix)) return false;
  text.remove_prefix(prefix.size());
  return true;
}

/// Removes a leading sign, and returns true if it was a minus.
bool take_minus(std::string_view& text) {
  return !take_prefix(text, "+") && take_prefix(text, "-");
}

/// Appends the digits at the start of the text to `number`, and returns how many there were.
size_t take_digits(std::string_view& text, Decimal& number, bool is_fraction) {
  size_t count = 0;
  for (; has_digit_at(text, 0); ++count) {
    const bool fits = number.significand < kSignificandMax;
    if (fits) number.significand = number.significand * 10 + static_cast<unsigned>(text[0] - '0');
    number.exponent += (fits ? 0 : 1) - (is_fraction ? 1 : 0);
    text.remove_prefix(1);
    if (!is_fraction && has_digit_at(text, 1)) take_prefix(text, "_");
  }
  return count;
}

/// Takes 5, 1_000, 1.5, 1. and .5. Commas may only separate thousands, because 1,5 may mean 1.5.
std::optional<Decimal> take_decimal(std::string_view& text, bool allows_commas) {
  Decimal number;
  const size_t first_group = text.find_first_of("_,");
  size_t digits = take_digits(text, number, false);
  const bool has_thousands =
      first_group >= 1 && first_group <= std::min<size_t>(digits, 3) && (digits - first_group) % 3 == 0;
  while (allows_commas && has_thousands && take_prefix(text, ",")) {
    const size_t group = take_digits(text, number, false);
    if (group == 0 || group % 3 != 0) return std::nullopt;
  }
  if (take_prefix(text, ".")) digits += take_digits(text, number, true);
  if (digits == 0) return std::nullopt;
  return number;
}

/// Also takes an exponent. A malformed one stays in the text.
std::optional<Decimal> take_scientific(std::string_view& text, bool allows_commas) {
  std::optional<Decimal> number = take_decimal(text, allows_commas);
  std::string_view rest = text;
  if (!number || (!take_prefix(rest, "e") && !take_prefix(rest, "E"))) return number;
  const bool is_negative = take_minus(rest);
  Decimal power;
  const size_t digits = take_digits(rest, power, false);
  if (digits == 0 || power.significand > kExponentMax) return number;
  number->exponent += (is_negative ? -1 : 1) * static_cast<int64_t>(power.significand);
  text = rest;
  return number;
}

/// Rounds the product to the nearest whole number.
std::optional<Wide> multiply(Decimal number, uint64_t unit) {
  Wide product = number.significand * unit;
  for (; number.exponent > 0 && product <= kProductMax; --number.exponent) product *= 10;
  for (; number.exponent < 0; ++number.exponent) product = (product + (number.exponent == -1 ? 5 : 0)) / 10;
  if (product > kProductMax) return std::nullopt;
  return product;
}

std::optional<uint64_t> to_unsigned(std::optional<Wide> number) {
  if (!number || *number > UINT64_MAX) return std::nullopt;
  return static_cast<uint64_t>(*number);
}

std::optional<uint64_t> bytes_in(std::string_view unit) {
  uint64_t bytes = 1;
  if (const size_t power = unit.empty() ? std::string_view::npos : kSizePrefixes.find(unit[0]);
      power != std::string_view::npos) {
    unit.remove_prefix(1);
    const uint64_t base = take_prefix(unit, "i") ? 1024 : 1000;
    for (size_t i = 0; i <= power; ++i) bytes *= base;
  }
  if (!unit.empty() && unit != "b" && unit != "byte" && unit != "bytes") return std::nullopt;
  return bytes;
}

std::optional<uint64_t> nanoseconds_in(std::string_view unit) {
  if (unit.empty() || unit == "M") return std::nullopt;
  const std::string name = option_text::to_lower(unit);
  for (const TimeUnit& known : kTimeUnits)
    if (std::ranges::count(known.names, name) != 0) return known.nanoseconds;
  return std::nullopt;
}

/// Returns nothing unless the whole text is one number without a sign.
std::optional<Decimal> parse_plain(std::string_view text) {
  if (!has_digit_at(text, 0) && !text.starts_with('.')) return std::nullopt;
  if (const auto whole = option_text::parse_unsigned(text)) return Decimal{*whole, 0};
  const std::optional<Decimal> number = take_scientific(text, false);
  return text.empty() ? number : std::nullopt;
}

/// Requires a text without a sign.
std::optional<Wide> parse_nanoseconds(std::string_view text, std::optional<Duration> plain_unit) {
  if (text == "0") return 0;
  if (const auto plain = parse_plain(text); plain && plain_unit)
    return multiply(*plain, static_cast<uint64_t>(plain_unit->us) * 1000);
  Wide sum = 0;
  do {
    const std::optional<Decimal> number = take_decimal(text, false);
    const size_t unit_end = std::min(text.find_first_of("0123456789."), text.size());
    const auto unit = nanoseconds_in(option_text::trim(text.substr(0, unit_end)));
    const auto part = number && unit ? multiply(*number, *unit) : std::nullopt;
    if (!part) return std::nullopt;
    sum += *part;
    text.remove_prefix(unit_end);
  } while (!text.empty());
  return sum;
}

}  // namespace

std::optional<uint64_t> parse_count(std::string_view text) {
  text = option_text::trim(text);
  take_prefix(text, "+");
  std::optional<Decimal> number = parse_plain(text);
  if (!number) return std::nullopt;
  for (; number->exponent < 0; ++number->exponent, number->significand /= 10)
    if (number->significand % 10 != 0) return std::nullopt;
  return to_unsigned(multiply(*number, 1));
}

std::optional<uint64_t> parse_size(std::string_view text) {
  if (const auto bytes = option_text::parse_unsigned(text)) return bytes;
  text = option_text::trim(text);
  take_prefix(text, "+");
  const std::optional<Decimal> number = take_scientific(text, true);
  const auto unit = bytes_in(option_text::to_lower(option_text::trim(text)));
  return number && unit ? to_unsigned(multiply(*number, *unit)) : std::nullopt;
}

std::optional<Duration> parse_time(std::string_view text, std::optional<Duration> plain_unit) {
  text = option_text::trim(text);
  const bool is_negative = take_minus(text);
  const std::optional<Wide> nanoseconds = parse_nanoseconds(text, plain_unit);
  if (!nanoseconds || *nanoseconds > Wide{kTimeMicrosecondsMax} * 1000) return std::nullopt;
  const auto microseconds = static_cast<int64_t>((*nanoseconds + 500) / 1000);
  return Duration::micros(is_negative ? -microseconds : microseconds);
}

std::optional<int64_t> parse_time_in(std::string_view text, Duration unit) {
  RALLY_CHECK(unit.us > 0);
  if (const auto whole = option_text::parse_signed(text)) return whole;
  text = option_text::trim(text);
  const bool is_negative = take_minus(text);
  const std::optional<Wide> nanoseconds = parse_nanoseconds(text, unit);
  if (!nanoseconds) return std::nullopt;
  const Wide unit_nanoseconds = static_cast<Wide>(unit.us) * 1000;
  const Wide count = (*nanoseconds + unit_nanoseconds - 1) / unit_nanoseconds;
  if (count > INT64_MAX) return std::nullopt;
  return (is_negative ? -1 : 1) * static_cast<int64_t>(count);
}

std::string format_size(uint64_t bytes) {
  const char* unit = "";
  for (const char* larger : {"KiB", "MiB", "GiB", "TiB", "PiB"}) {
    if (bytes == 0 || bytes % 1024 != 0) break;
    bytes /= 1024;
    unit = larger;
  }
  return std::to_string(bytes) + unit;
}

std::string format_time(Duration time) {
  if (time.us == 0) return "0s";
  std::string text = time.us < 0 ? "-" : "";
  Wide rest = Wide{time.us < 0 ? 0 - static_cast<uint64_t>(time.us) : static_cast<uint64_t>(time.us)} * 1000;
  for (const TimeUnit& unit : kTimeUnits) {
    if (rest < unit.nanoseconds || unit.names[0] == "w") continue;  // People know 30d better than 4w2d.
    text.append(std::to_string(static_cast<uint64_t>(rest / unit.nanoseconds))).append(unit.names[0]);
    rest %= unit.nanoseconds;
  }
  return text;
}

}  // namespace rallypoint::quantity

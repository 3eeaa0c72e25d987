// The parsers of option_parsers.h for counts, sizes and times.
#include <algorithm>

#include "raft/base/quantity.h"
#include "server/common/config/option_parsers.h"

namespace rallypoint::server::option_parsers {
namespace {

/// Raft's clock advances in steps of this length.
constexpr int64_t kHeartbeatMsMin = 10;
/// From this number on, a retention without a unit was probably meant as revisions or seconds.
constexpr uint64_t kDoubtfulRetentionHours = 1000;
/// Below this number, a retention in revisions was probably meant as hours.
constexpr uint64_t kPlausibleRevisionsMin = 100;
/// Clients across a network or under load cannot answer pings sooner.
constexpr Duration kPlausibleKeepaliveMin = Duration::millis(100);
constexpr Duration kCertificateYear{365 * quantity::kDay.us};
/// A larger number was probably meant as days.
constexpr int64_t kPlausibleCertificateYearsMax = 100;
/// From here on, a number of seconds that is whole minutes in milliseconds was probably meant that way.
constexpr uint64_t kDoubtfulTokenSeconds = 120'000;
/// A tiny size up to this number was probably typed in GiB, and a larger one in MiB.
constexpr uint64_t kGibibytesMeantMax = 128;

std::string beyond_limit(bool is_above, const std::string& limit) {
  return std::string(is_above ? "is above the maximum" : "is below the minimum") + ", so " + limit +
         " is used";
}

/// Returns the number with the unit that was probably left out, or an empty text.
std::string probable_size(uint64_t number, const Size& limits) {
  for (const int shift : {30, 20, 10})
    if ((shift != 30 || number <= kGibibytesMeantMax) && number <= limits.high >> shift &&
        number << shift >= limits.low)
      return std::to_string(number) + (shift == 30 ? "GiB" : shift == 20 ? "MiB" : "KiB");
  return "";
}

void set_unless_zero(const GivenOption& given, uint64_t value, bool warns_of_zero, uint64_t& out) {
  if (value != 0)
    out = value;
  else if (warns_of_zero)
    given.warn("would allow nothing, so the default " + std::to_string(out) + " is used");
}

/// Returns 0 after an error. As in etcd, a negative time counts as 0 too.
Duration read_time(const GivenOption& given, const Time& limits) {
  std::optional<Duration> time = quantity::parse_time(given.text, limits.plain_unit);
  // etcd takes any number of 64 bits, although no clock can count so many hours.
  if (!time && limits.plain_unit && quantity::parse_count(given.text)) time = Duration{INT64_MAX};
  if (!time) given.refuse("is not a time such as 5s, 100ms, 1m30s or 7d");
  if (!time || time->us <= 0) return {};
  const Duration used = std::clamp(*time, limits.low, limits.high);
  if (used != *time) given.warn(beyond_limit(used < *time, quantity::format_time(used)));
  return used;
}

/// Release 0.2.0 takes a number of days in any form of Go, such as 0x10d.
std::optional<Duration> parse_backup_interval(std::string_view text) {
  if (const auto time = quantity::parse_time(text); time || !text.ends_with('d')) return time;
  const auto days = option_text::parse_unsigned(text.substr(0, text.size() - 1));
  return days ? quantity::parse_time(std::to_string(*days) + "d") : std::nullopt;
}

void retention_in_revisions(const GivenOption& given, AutoCompaction& out) {
  const std::string remedy = "; for a time, set --auto-compaction-mode=periodic";
  if (const auto time = quantity::parse_time(given.text)) {
    if (time->us != 0) given.refuse("is not a number of revisions" + remedy);
    return;
  }
  uint64_t revisions = 0;
  Count{.high = INT64_MAX}(given, revisions);
  if (revisions == 0) return;
  if (revisions < kPlausibleRevisionsMin)
    given.warn("counts revisions and not hours, so hardly any history is kept" + remedy);
  out = {AutoCompaction::Mode::kRevisions, static_cast<int64_t>(revisions), {}};
}

}  // namespace

void Number::operator()(const GivenOption& given, uint64_t& out) const {
  const std::optional<uint64_t> number = quantity::parse_count(given.text);
  if (!number || *number < low || *number > high)
    return given.refuse("is not a whole number from " + std::to_string(low) + " to " + std::to_string(high));
  out = *number;
}

void Count::operator()(const GivenOption& given, uint64_t& out) const {
  const std::optional<uint64_t> count = quantity::parse_count(given.text);
  if (!count) return given.refuse("is not a whole number from 0 to " + std::to_string(high));
  if (*count > high) given.warn(beyond_limit(true, std::to_string(high)));
  set_unless_zero(given, std::min(*count, high), warns_of_zero, out);
}

void Size::operator()(const GivenOption& given, uint64_t& out) const {
  std::optional<uint64_t> bytes;
  (*this)(given, bytes);
  if (bytes) set_unless_zero(given, *bytes, warns_of_zero, out);
}

void Size::operator()(const GivenOption& given, std::optional<uint64_t>& out) const {
  out = quantity::parse_size(given.text);
  if (!out) return given.refuse("is not a size such as 8GiB, 512Mi, 1.5GB or a number of bytes");
  if (*out == 0) return;
  const uint64_t bytes = *out, used = std::clamp(bytes, low, high);
  const bool is_tiny = bytes < plausible_min;
  if (used == bytes && !is_tiny) return;
  out = used;
  std::string warning = used == bytes ? "allows only " + std::to_string(used) + " bytes"
                                      : beyond_limit(used < bytes, quantity::format_size(used));
  const std::string meant = probable_size(bytes, *this);
  if (is_tiny && !meant.empty() && quantity::parse_count(given.text))
    warning += "; a plain number counts bytes, so you probably meant " + meant;
  given.warn(warning);
}

void Time::operator()(const GivenOption& given, uint64_t& out_ms) const {
  out_ms = static_cast<uint64_t>(read_time(given, *this).us / 1000);
  if (out_ms == 0 && given.text != given.row.preset.text) given.row.set_default(given.options);
}

void RaftMilliseconds::operator()(const GivenOption& given, uint32_t& out) const {
  const int64_t ms = quantity::parse_time_in(given.text, quantity::kMillisecond).value_or(0);
  if (ms < low || ms > high)
    return given.refuse("is not a whole number from " + std::to_string(low) + " to " + std::to_string(high) +
                        " (milliseconds), or a time in that range, such as 1s");
  if (ms < low * kHeartbeatMsMin)
    given.warn("is only " + std::to_string(ms) + " ms, so members may replace a healthy leader" +
               (quantity::parse_count(given.text) ? "; for seconds, write " + given.text + "s" : ""));
  out = static_cast<uint32_t>(ms);
}

void BackupInterval::operator()(const GivenOption& given, Duration& out) const {
  out = parse_backup_interval(given.text).value_or(Duration());
  if (out < low || out > high)
    given.refuse("is not a time from " + quantity::format_time(low) + " to " + quantity::format_time(high) +
                 ", such as 30m, 6h or 1d");
}

void CertificateYears::operator()(const GivenOption& given, uint64_t& out) const {
  // A member that makes no certificate ignores what it was given, and keeps the default.
  const auto signs = [](const PortTls& tls) { return tls.is_automatic && tls.settings.cert_file.empty(); };
  if (given.values.contains(given.name) && !signs(given.options.client_tls) && !signs(given.options.peer_tls))
    return;
  const int64_t years = quantity::parse_time_in(given.text, kCertificateYear).value_or(0);
  if (years <= 0) return given.refuse("is not a number of years above 0, or a time such as 730d");
  out = static_cast<uint64_t>(std::min(years, high));
  if (years > kPlausibleCertificateYearsMax)
    given.warn("makes certificates for " + std::to_string(out) + " years; for days, add a d");
  else if (quantity::parse_time(given.text, kCertificateYear) != Duration{years * kCertificateYear.us})
    given.warn("is rounded up to whole years, so " + std::to_string(years * 365) + "d is used");
}

void TokenSeconds::operator()(const GivenOption& given, uint64_t& out) const {
  const Duration time = read_time(given, {quantity::kSecond, Duration::seconds(high), quantity::kSecond});
  if (given.text.starts_with('-')) return given.refuse("is negative; write a time such as 5m");
  if (time.us != 0) out = static_cast<uint64_t>(time.us / quantity::kSecond.us);
  if (quantity::parse_count(given.text) >= kDoubtfulTokenSeconds && out % 60'000 == 0 && out % 86'400 != 0)
    given.warn("counts seconds, so tokens last " + quantity::format_time(time) + "; you probably meant " +
               quantity::format_time({time.us / 1000}));
}

/// As in etcd, a negative size means no limit.
void quota(const GivenOption& given, uint64_t& out) {
  const auto negated =
      given.text.starts_with('-') ? quantity::parse_size(given.text.substr(1)) : std::nullopt;
  if (!negated) return Size{}(given, out);
  if (*negated != 0) out = INT64_MAX;
}

void keepalive_time(const GivenOption& given, uint64_t& out_ms) {
  const Duration time = read_time(given, {.low = quantity::kMillisecond});
  out_ms = static_cast<uint64_t>(time.us / 1000);
  if (out_ms != 0 && time < kPlausibleKeepaliveMin)
    given.warn("is so short that healthy clients may be disconnected; you probably meant " +
               std::to_string(out_ms) + "s");
}

void warning_time(const GivenOption& given, uint64_t& out_us) {
  const std::optional<Duration> time = quantity::parse_time(given.text);
  if (!time) return given.refuse("is not a time such as 100ms or 1s");
  const bool is_positive =
      !given.text.starts_with('-') && given.text.find_first_of("123456789") != std::string::npos;
  if (is_positive) out_us = std::max<int64_t>(time->us, 1);
}

void retention(const GivenOption& given, AutoCompaction& out) {
  if (given.options.compacts_by_revision) return retention_in_revisions(given, out);
  const Duration time = read_time(given, {.low = quantity::kSecond, .plain_unit = quantity::kHour});
  if (time.us != 0)
    out = {AutoCompaction::Mode::kTime, 0, time};
  else if (given.text.starts_with('-'))
    given.refuse("is negative; write 0 to keep all history");
  if (quantity::parse_count(given.text) >= kDoubtfulRetentionHours)
    given.warn("counts hours, so " + quantity::format_time(time) +
               " of history are kept; add a unit, or set --auto-compaction-mode=revision");
}

}  // namespace rallypoint::server::option_parsers

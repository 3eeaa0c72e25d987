// The parsers that the rows of options_table.cc name. Each reads one text into one field. A parser with
// bounds is a struct, so that the bounds stand in the row.
//
// A value that cannot be obeyed stops the start. Only a size, count or time beyond our limits is replaced by
// the limit, with a warning, because etcd's deployments ask for such. An error names the option, its value
// and what is allowed. After an error, the field may have any value.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "server/common/config/options_table.h"

namespace rallypoint::server {

/// The text that an option was given, or its default.
struct GivenOption : OptionReading {
  const OptionRow& row;
  std::string name;  ///< It may be an alias.
  std::string untrimmed;
  std::string text{option_text::trim(untrimmed)};

  /// These two begin the sentence with the option and its value, and fail() only with the option.
  void warn(const std::string& rest) const { warnings.push_back("--" + name + ": \"" + text + "\" " + rest); }
  void refuse(const std::string& rest) const { fail("\"" + text + "\" " + rest); }
  void fail(const std::string& sentence) const { mistake.set("--" + name + ": " + sentence); }
};

namespace option_parsers {

// Texts and addresses (text_parsers.cc).

void flag(const GivenOption& given, bool& out);
void text(const GivenOption& given, std::string& out);
/// Keeps white space, and refuses an empty text.
void exact_text(const GivenOption& given, std::string& out);
void list(const GivenOption& given, std::vector<std::string>& out);
void urls(const GivenOption& given, std::vector<Url>& out);

/// A list without items allows only the names that are always served.
void host_names(const GivenOption& given, std::vector<std::string>& out);
void peer_urls(const GivenOption& given, std::vector<Url>& out);
void tcpstore_urls(const GivenOption& given, std::vector<TcpStoreUrl>& out);
void members(const GivenOption& given, std::vector<InitialMember>& out);
void cluster_state(const GivenOption& given, bool& is_new);
void cluster_token(const GivenOption& given, std::string& out);
void metrics_level(const GivenOption& given, bool& is_extensive);
void compat(const GivenOption& given, Compat& out);
void etcd_version(const GivenOption& given, std::string& out);
void v2_stage(const GivenOption& given, bool& serves_v2);
void learner_count(const GivenOption& given, bool& adds_learners);
void backup_directory(const GivenOption& given, std::string& out);
void backup_path(const GivenOption& given, std::string& out);
void tls_version(const GivenOption& given, net::TlsVersion& out);
void token_type(const GivenOption& given, std::string& out);
void compaction_mode(const GivenOption& given, bool& is_revision);
void log_level(const GivenOption& given, std::string& out);
void log_outputs(const GivenOption& given, std::vector<std::string>& out);
void log_format(const GivenOption& given, bool& is_json);

// Counts, sizes and times (quantity_parsers.cc). As in etcd, 0 asks Count, Size and Time for the default.

/// Refuses a number out of range.
struct Number {
  uint64_t low = 0, high = UINT64_MAX;
  void operator()(const GivenOption& given, uint64_t& out) const;
};

struct Count {
  uint64_t high = UINT64_MAX;
  bool warns_of_zero = false;  ///< for a limit with which etcd would start, but refuse every request
  void operator()(const GivenOption& given, uint64_t& out) const;
};

struct Size {
  uint64_t low = 0, high = INT64_MAX;
  uint64_t plausible_min = 100'000;  ///< A smaller size other than 0 gets a warning.
  bool warns_of_zero = false;
  void operator()(const GivenOption& given, uint64_t& out) const;
  /// An optional field takes 0 as a size.
  void operator()(const GivenOption& given, std::optional<uint64_t>& out) const;
};

struct Time {
  Duration low;
  Duration high = Duration::seconds(int64_t{100} * 365 * 86'400);  ///< Longer times could overflow a clock.
  std::optional<Duration> plain_unit;  ///< What a plain number counts. Without it, one is refused.
  void operator()(const GivenOption& given, uint64_t& out_ms) const;
};

/// Refuses a time out of range, as etcd does.
struct RaftMilliseconds {
  int64_t low, high;
  void operator()(const GivenOption& given, uint32_t& out) const;
};

struct BackupInterval {
  Duration low, high;
  void operator()(const GivenOption& given, Duration& out) const;
};

struct CertificateYears {
  int64_t high;
  void operator()(const GivenOption& given, uint64_t& out) const;
};

struct TokenSeconds {
  int64_t high;
  void operator()(const GivenOption& given, uint64_t& out) const;
};

void quota(const GivenOption& given, uint64_t& out);
void keepalive_time(const GivenOption& given, uint64_t& out_ms);
void warning_time(const GivenOption& given, uint64_t& out_us);
void retention(const GivenOption& given, AutoCompaction& out);

}  // namespace option_parsers
}  // namespace rallypoint::server

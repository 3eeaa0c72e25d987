#include "server/common/config/near_misses.h"

#include <algorithm>
#include <cctype>
#include <utility>
#include <vector>

#include "raft/base/option_text.h"
#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

using NameWords = std::vector<std::string>;

/// The rest of a longer name is not compared.
constexpr size_t kComparedNameBytesMax = 128;

/// Other words for an option, without separators. Each option also stands for itself.
constexpr std::pair<std::string_view, std::string_view> kOtherSpellings[] = {
    {"trustedca", "trusted-ca-file"},
    {"trustca", "trusted-ca-file"},
    {"cafile", "trusted-ca-file"},
    {"cacert", "trusted-ca-file"},
    {"clientca", "trusted-ca-file"},
    {"certauth", "client-cert-auth"},
    {"clientauth", "client-cert-auth"},
    {"crl", "client-crl-file"},
    {"allowedcn", "client-cert-allowed-cn"},
    {"allowedhost", "client-cert-allowed-hostname"},
    {"allowedhostname", "client-cert-allowed-hostname"},
    {"rootpassword", "root-password-file"},
    {"rootpasswd", "root-password-file"},
    {"rootpass", "root-password-file"},
    {"rootpwd", "root-password-file"},
    {"rootpw", "root-password-file"},
    {"metricspassword", "metrics-password-file"},
    {"joinsecret", "join-secret-file"},
    {"psk", "tcpstore-psk-file"},
    {"whitelist", "host-whitelist"},
    {"allowlist", "host-whitelist"},
    {"cros", "cors"}};

/// A part of an option's name counts as that option if it has one of these words.
constexpr std::string_view kSecurityWords[] = {"audit", "auth", "ca",       "cert",   "cipher",
                                               "cn",    "key",  "password", "secret", "tls"};

NameWords words_of_name(std::string_view name) {
  NameWords words(1);
  char previous = 0;
  for (const char c : name.substr(0, kComparedNameBytesMax)) {
    const bool is_letter = std::isalnum(static_cast<unsigned char>(c)) != 0;
    const bool begins_word = c >= 'A' && c <= 'Z' && previous >= 'a' && previous <= 'z';
    if (!is_letter || begins_word) words.emplace_back();
    if (is_letter) words.back() += static_cast<char>(std::tolower(c));
    previous = c;
  }
  std::erase(words, "");
  return words;
}

bool is_part_of_option(const NameWords& words, std::string_view option) {
  const NameWords all = words_of_name(option);
  return std::ranges::all_of(words,
                             [&](const std::string& word) { return std::ranges::count(all, word) != 0; });
}

/// True for guesses such as `auth.enabled` and `require-authentication`.
bool switches_on_authentication(NameWords words) {
  for (const char* filler : {"enable", "enabled", "require", "required", "use"}) std::erase(words, filler);
  return words == NameWords{"auth"} || words == NameWords{"authentication"};
}

/// Compares `spelling` with all runs of adjacent words. Returns 0 if none is near, and more for a better
/// match.
size_t spelling_score(const NameWords& words, std::string_view spelling) {
  const size_t typos_max = spelling.size() >= 11 ? 2 : spelling.size() >= 7 ? 1 : 0;
  size_t score = 0;
  for (size_t first = 0; first < words.size(); ++first) {
    std::string run;
    for (size_t last = first; last < words.size() && run.size() < spelling.size() + typos_max; ++last) {
      run += words[last];
      if (const size_t typos = edit_distance(run, spelling); typos <= typos_max)
        score = std::max(score, spelling.size() - 3 * typos);
    }
  }
  return score;
}

/// Returns the option for peers that corresponds to one for clients, or null.
const OptionRow* peer_option_of(const std::string& option) {
  const OptionRow* row = find_option("peer-" + option);
  if (row != nullptr || !option.starts_with("client-")) return row;
  return find_option("peer-" + option.substr(std::string_view("client-").size()));
}

std::string best_spelled_option(const NameWords& words) {
  std::pair<size_t, std::string_view> best;
  const auto compare = [&](std::string_view spelling, std::string_view option) {
    if (const size_t score = spelling_score(words, spelling); score > best.first) best = {score, option};
  };
  for (const auto& [spelling, option] : kOtherSpellings) compare(spelling, option);
  for (const OptionRow& row : option_table()) {
    std::string spelling(row.name);
    std::erase(spelling, '-');
    if (row.is_security) compare(spelling, row.name);
  }
  return std::string(best.second);
}

}  // namespace

/// Two swapped neighbours count as one change.
size_t edit_distance(std::string_view a, std::string_view b) {
  std::vector<size_t> row(b.size() + 1), above = row, second_above = row;
  for (size_t j = 0; j <= b.size(); ++j) row[j] = j;
  for (size_t i = 1; i <= a.size(); ++i) {
    second_above.swap(above);
    above.swap(row);
    row[0] = i;
    for (size_t j = 1; j <= b.size(); ++j) {
      row[j] = std::min({above[j - 1] + (a[i - 1] != b[j - 1]), above[j] + 1, row[j - 1] + 1});
      if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
        row[j] = std::min(row[j], second_above[j - 2] + 1);
    }
  }
  return row[b.size()];
}

bool NearMiss::is_covered_by(const OptionValues& values) const {
  const auto is_set = [&](std::string_view any) {
    return asks_for_security(any, text_value(values, std::string(any)));
  };
  // Any other word could be a misspelled "peer".
  const OptionRow* for_peers = peer_option_of(option);
  return is_set(option) &&
         (for_peers == nullptr || is_set(for_peers->name) || is_part_of_option(words_of_name(name), option));
}

std::optional<std::string> resembled_security_option(std::string_view name, NameSource source) {
  const NameWords words = words_of_name(name);
  if (source == NameSource::kOnlyOurs && switches_on_authentication(words)) return "root-password-file";
  std::string option = best_spelled_option(words);
  if (option.empty() && source == NameSource::kOnlyOurs &&
      std::ranges::find_first_of(words, kSecurityWords) != words.end()) {
    const auto row = std::ranges::find_if(option_table(), [&](const OptionRow& any) {
      return any.is_security && is_part_of_option(words, any.name);
    });
    if (row != option_table().end()) option = row->name;
  }
  if (option.empty()) return std::nullopt;
  const OptionRow* for_peers = std::ranges::count(words, "peer") != 0 ? peer_option_of(option) : nullptr;
  return for_peers != nullptr ? std::string(for_peers->name) : option;
}

bool asks_for_security(std::string_view option, std::string_view value) {
  value = option_text::trim(value);
  if (option == "cors" || option == "host-whitelist")
    return !value.empty() && std::ranges::count(option_text::split_list(value), "*") == 0;
  if (option == "auth-token" && value == "simple") return false;
  return !value.empty() && option_text::parse_bool(value).value_or(true);
}

}  // namespace rallypoint::server

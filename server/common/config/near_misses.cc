#include "server/common/config/near_misses.h"

#include <algorithm>
#include <cctype>
#include <utility>
#include <vector>

#include "raft/base/option_text.h"
#include "raft/base/spelling.h"
#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

using NameWords = std::vector<std::string>;

/// The rest of a longer name is not compared.
constexpr size_t kComparedNameBytesMax = 128;
constexpr size_t kComparedWordsMax = 8;

/// Other words for an option, without separators. Each option also stands for itself.
constexpr std::pair<std::string_view, std::string_view> kOtherSpellings[] = {
    {"trustedca", "trusted-ca-file"},
    {"trustca", "trusted-ca-file"},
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
    {"datapath", "data-dir"},
    {"datafolder", "data-dir"},
    {"backuppath", "backup-dir"},
    {"backupfolder", "backup-dir"}};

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
  if (words.size() > kComparedWordsMax) words.resize(kComparedWordsMax);
  return words;
}

/// True if adjacent words spell `letters`, as in ETCD_DATA_DIR_PATH.
bool has_spelling(const NameWords& words, std::string_view letters) {
  for (auto first = words.begin(); first != words.end(); ++first) {
    std::string run;
    for (auto last = first; last != words.end() && run.size() <= letters.size(); ++last)
      if (run += * last; letters.size() < 7 ? run == letters : spelling::is_slip_for(run, letters))
        return true;
  }
  return false;
}

/// True if the option has each of the words, in any order. A word may be cut short or written out, as in
/// ETCD_DATA_DIRECTORY.
bool is_part_of_option(const NameWords& words, const NameWords& option) {
  return std::ranges::all_of(words, [&](const std::string& word) {
    return std::ranges::any_of(option, [&](const std::string& known) {
      return word == known || (std::min(word.size(), known.size()) >= 3 &&
                               (word.starts_with(known) || known.starts_with(word)));
    });
  });
}

/// One word, such as "name" or "metrics", occurs in too many names of other programs to be evidence. It
/// counts only if it is all of the name and begins the option of a path, as in ETCD_DATA.
bool resembles_row(const NameWords& words, const std::string& letters, const OptionRow& row) {
  const NameWords known = words_of_name(row.name);
  const std::string known_letters = spelling::letters_of(row.name);
  const bool is_path = known.size() == 2 && (row.value_name == "PATH" || row.value_name == "FILE");
  return spelling::is_slip_for(letters, known_letters) || (is_path && letters == known[0]) ||
         ((known.size() > 1 || row.is_security) && has_spelling(words, known_letters)) ||
         (known.size() > 1 && words.size() > 1 && is_part_of_option(words, known));
}

}  // namespace

std::string resembled_option(std::string_view name) {
  const NameWords words = words_of_name(name);
  const std::string letters = spelling::letters_of(name.substr(0, kComparedNameBytesMax));
  std::pair<size_t, std::string_view> best = {SIZE_MAX, ""};
  const auto compare = [&](std::string_view known, std::string_view option) {
    best = std::min(best, {spelling::edit_distance(letters, spelling::letters_of(known)), option});
  };
  for (const OptionRow& row : option_table())
    if (row.kind != OptionRow::Kind::kIgnored && resembles_row(words, letters, row))
      compare(row.name, row.name);
  for (const auto& [other, option] : kOtherSpellings) {
    const OptionRow* for_peers = find_option("peer-" + std::string(option));
    if (has_spelling(words, other))
      compare(other, for_peers != nullptr && std::ranges::contains(words, "peer") ? for_peers->name : option);
  }
  return std::string(best.second);
}

std::string suggest_options(std::string_view unknown, std::string_view dashes) {
  std::string option = resembled_option(unknown);
  if (option.empty() && unknown.size() >= 4) {
    const auto row = std::ranges::find_if(option_table(),
                                          [&](const OptionRow& any) { return any.name.contains(unknown); });
    if (row != option_table().end()) option = row->name;
  }
  return option.empty() ? "" : "; did you mean " + std::string(dashes) + option + "?";
}

bool is_experiment_of_etcd(std::string_view name) {
  constexpr std::string_view kPrefix = "experimental-";
  // The resemblance of this one to enable-v2 is no mistake.
  if (name == "experimental-enable-v2v3") return true;
  return name.starts_with(kPrefix) && resembled_option(name.substr(kPrefix.size())).empty();
}

bool is_same_value(std::string_view option, std::string_view one, std::string_view other) {
  const OptionRow& row = *find_option(option);
  const auto meaning = [&](std::string_view value) {
    value = option_text::trim(value);
    if (value.empty() && !row.preset.is_description) value = row.preset.text;
    const std::optional<bool> flag = value.empty() ? false : option_text::parse_bool(value);
    return row.is_flag && flag ? std::string_view(*flag ? "true" : "false") : value;
  };
  return meaning(one) == meaning(other);
}

bool asks_for_security(std::string_view option, std::string_view value) {
  value = option_text::trim(value);
  if (option == "cors" || option == "host-whitelist")
    return !value.empty() && std::ranges::count(option_text::split_list(value), "*") == 0;
  if (option == "auth-token" && value == "simple") return false;
  return !value.empty() && option_text::parse_bool(value).value_or(true);
}

}  // namespace rallypoint::server

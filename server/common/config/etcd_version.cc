#include "server/common/config/etcd_version.h"

#include <algorithm>

#include "raft/base/option_text.h"

namespace rallypoint::server {

Result<std::string> parse_etcd_version(std::string_view text, Compat compat) {
  constexpr size_t kDigitsMax = 4;
  std::string_view rest = option_text::trim(text);
  if (rest.empty()) return std::string(compat <= Compat::k0_4 ? "3.5.33" : kEtcdVersion);
  if (rest.starts_with('v') || rest.starts_with('V')) rest.remove_prefix(1);
  std::string version;
  for (int part = 0; part < 3; ++part) {
    const std::string_view digits = rest.substr(0, part == 2 ? rest.size() : rest.find('.'));
    // Clients decide by the third number too, so it is not guessed.
    if (digits.empty() || digits.size() > kDigitsMax ||
        digits.find_first_not_of("0123456789") != std::string_view::npos)
      return Status::invalid_argument("\"" + std::string(text) +
                                      "\" is not a release of etcd; write three numbers, e.g. 3.5.33");
    // Go's parsers of versions refuse leading zeros.
    version.append(part == 0 ? "" : ".").append(std::to_string(std::stoi(std::string(digits))));
    rest.remove_prefix(std::min(rest.size(), digits.size() + 1));
  }
  return version;
}

std::string minor_release_of(std::string_view version) {
  return std::string(version.substr(0, version.rfind('.')));
}

}  // namespace rallypoint::server

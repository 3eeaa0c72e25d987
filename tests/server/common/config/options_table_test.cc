#include "server/common/config/options_table.h"

#include <gtest/gtest.h>

#include "raft/base/option_defaults.h"

namespace rallypoint::server {
namespace {

TEST(OptionTable, AValueThatIsNamedLikeASecretIsOne) {
  for (const OptionRow& row : option_table())
    for (const char* word : {"token", "password", "secret", "key"})
      EXPECT_TRUE(!row.name.ends_with(word) || row.has(OptionRow::kSecret)) << row.name;
}

TEST(OptionTable, OptionsForTlsAndAuthenticationConcernSecurity) {
  std::vector<std::string_view> others;
  for (const OptionRow& row : option_table())
    if ((row.group.starts_with("TLS") || row.group == "Authentication") && !row.is_security)
      others.push_back(row.name);
  // A member without these is not more open.
  EXPECT_EQ(others, (std::vector<std::string_view>{"peer-skip-client-san-verification",
                                                   "self-signed-cert-validity", "bcrypt-cost"}));
}

TEST(OptionTable, TheRoundedTextOfADefaultGivesItsConstant) {
  EXPECT_EQ(Options().max_request_bytes, option_defaults::kMaxRequestBytes);
}

}  // namespace
}  // namespace rallypoint::server

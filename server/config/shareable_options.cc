#include "server/config/shareable_options.h"

#include "server/config/options_table.h"

namespace rallypoint::server {
namespace {

bool is_secret_option(const std::string& name) {
  const OptionRow* row = find_option(name);
  // Nothing has validated the value of an option without an effect, such as a URL with a password.
  if (row == nullptr || row->kind != OptionRow::Kind::kTaken) return true;
  if (row->value_name == "SECONDS|TIME" || row->value_name == "FILE") return false;
  for (const char* word : {"token", "password", "secret"})
    if (name.find(word) != std::string::npos) return true;
  return false;
}

}  // namespace

std::vector<std::string> shareable_options(const OptionValues& given) {
  std::vector<std::string> lines;
  for (const auto& [name, value] : given)
    if (!value.empty()) lines.push_back("--" + name + "=" + (is_secret_option(name) ? "(hidden)" : value));
  return lines;
}

}  // namespace rallypoint::server

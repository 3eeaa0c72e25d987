#include "server/common/config/shareable_options.h"

#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

bool is_secret_option(const std::string& name) {
  const OptionRow* row = find_option(name);
  return row == nullptr || row->has(OptionRow::kSecret);
}

}  // namespace

std::vector<std::string> shareable_options(const OptionValues& given) {
  std::vector<std::string> lines;
  for (const auto& [name, value] : given)
    if (!value.empty()) lines.push_back("--" + name + "=" + (is_secret_option(name) ? "(hidden)" : value));
  return lines;
}

}  // namespace rallypoint::server

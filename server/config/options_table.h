// The options by name: what parse_options() accepts, and what --help says about each. Data only.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace rallypoint::server {

struct OptionRow {
  enum class Kind : uint8_t {
    kTaken,    ///< has an effect
    kIgnored,  ///< etcd's; accepted with a warning, to which `help` is added
    kRefused,  ///< etcd's; ignoring it would be dangerous, `help` says why
  };
  std::string_view name;
  std::string_view value_name;
  std::string_view group;  ///< If it is empty, --help does not show the option.
  std::string_view help;   ///< It may end with the default in brackets.
  Kind kind = Kind::kTaken;
  bool is_flag = false;
  bool is_security = false;  ///< A member never starts without it, if it was asked for.
};

const std::vector<OptionRow>& option_table();
/// Returns null if no option has this name.
const OptionRow* find_option(std::string_view name);
std::string_view help_intro();
std::string_view help_examples();
/// Returns the text of --help-markdown.
std::string options_manual();

}  // namespace rallypoint::server

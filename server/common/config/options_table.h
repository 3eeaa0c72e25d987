// The table of the server's options. A row says all that concerns one option alone. The flag, the variables,
// the key in the file, --help and the manual follow from it. Rules between options are in option_rules.h.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "server/common/config/options.h"

namespace rallypoint::server {

struct GivenOption;

/// The default of an option, which --help shows in brackets.
struct OptionDefault {
  std::string text;             ///< As a user would type it. The row's parser reads it.
  bool is_description = false;  ///< The text only describes a value that is chosen later, and is not parsed.
};

struct OptionRow {
  enum class Kind : uint8_t {
    kTaken,    ///< has an effect
    kIgnored,  ///< etcd's; accepted with a warning, to which `help` is added
    kRefused,  ///< etcd's; ignoring it would be dangerous, `help` says why
  };
  enum Property : uint8_t {
    kSecurity = 1,       ///< A member is more open without it.
    kSecret = 2,         ///< Bug reports hide the value.
    kMayBeEmpty = 4,     ///< An empty value leaves the default, and the parser does not see it.
    kNotBesideFile = 8,  ///< Beside --config-file, a flag or variable must agree with the file.
  };

  std::string_view name;
  std::string_view value_name;                 ///< It is empty for a flag.
  void (*read)(const GivenOption&) = nullptr;  ///< Parses a text into the option's field. It may be null.
  OptionDefault preset;
  std::string help;
  int properties = 0;
  std::string_view alias;  ///< An older name. If both are given, their values must agree.
  Kind kind = Kind::kTaken;
  std::string_view group;  ///< If it is empty, --help does not show the option.
  bool is_flag = value_name.empty();
  bool is_security = has(kSecurity);

  [[nodiscard]] bool has(Property property) const { return (properties & property) != 0; }
  void set_default(Options& options) const;
};

/// Each alias has a row here too, without a group and without `read`.
const std::vector<OptionRow>& option_table();
/// Returns null if no option has this name.
const OptionRow* find_option(std::string_view name);
std::string help_intro();
std::string_view help_examples();
/// Returns the text of --help-markdown.
std::string options_manual();

}  // namespace rallypoint::server

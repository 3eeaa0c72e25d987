#include "server/common/config/config_file.h"

#include <yaml.h>

#include <algorithm>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <optional>
#include <set>
#include <span>
#include <utility>

#include "raft/base/option_text.h"
#include "raft/base/saved_text.h"
#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

/// A larger file is refused. It is probably something else, such as a snapshot.
constexpr size_t kConfigBytesMax = 1 << 20;
/// A file with more keys is refused. This also ends aliases that contain themselves.
constexpr size_t kConfigKeysMax = 1000;
/// libyaml's time grows with the square of the depth, and of the number of anchors. Each key, value, alias
/// and punctuation mark is about one token.
constexpr size_t kConfigDepthMax = 16;
constexpr size_t kConfigTokensMax = 10'000;
/// Aliases can repeat a text very often. Each use counts its bytes, and kScalarOverheadBytes more.
constexpr size_t kExpandedBytesMax = 4 * kConfigBytesMax;
constexpr size_t kScalarOverheadBytes = 64;
/// Each key that is no option is compared with all options.
constexpr size_t kUnknownKeysMax = 100;
/// No option has a longer name.
constexpr size_t kConfigKeyBytesMax = 128;
/// How a flag writes a list without items. An empty text would ask for the default.
constexpr const char* kEmptyList = ",";

/// A tab counts as one level, which is as wide as the first indentation with spaces.
size_t indentation_width(std::string_view text) {
  for (size_t at = text.find("\n "); at != std::string_view::npos; at = text.find("\n ", at + 1)) {
    const size_t word = text.find_first_not_of(' ', at + 1);
    if (word != text.find_first_of("#-\t\r\n", word)) return std::min<size_t>(word - at - 1, 8);
  }
  return 2;
}

/// Removes what people write and YAML forbids: tabs as indentation, a no-break space after a key, and comment
/// lines that begin with // or have another encoding. Line numbers stay the same.
std::string normalize_config(std::string_view text) {
  constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";
  constexpr std::string_view kNoBreakSeparator = ":\u00a0";
  const size_t tab_width = indentation_width(text);
  while (text.starts_with(kByteOrderMark)) text.remove_prefix(kByteOrderMark.size());
  std::string normalized;
  while (!text.empty()) {
    size_t column = 0;
    for (; text.starts_with(' ') || text.starts_with('\t'); text.remove_prefix(1))
      column += text[0] == ' ' ? 1 : tab_width - column % tab_width;
    normalized.append(column, ' ');
    const size_t end = std::min(text.find_first_of("\r\n"), text.size());
    std::string line(text.substr(0, end));
    if (line.starts_with("-\t")) line = "- " + std::string(option_text::trim(line.substr(1)));
    if (const size_t colon = line.find(kNoBreakSeparator);
        colon != std::string::npos && colon == line.find(':'))
      line.replace(colon, kNoBreakSeparator.size(), ": ");
    if (!line.starts_with('#') && !line.starts_with("//")) normalized += line;
    normalized += text.substr(end, 1);
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return normalized;
}

Status config_error(const yaml_mark_t& place, const std::string& what) {
  return Status::invalid_argument("line " + std::to_string(place.line + 1) + ": " + what);
}

Status yaml_syntax_error(const yaml_parser_t& parser) {
  std::string problem = parser.problem != nullptr ? parser.problem : "out of memory";
  if (parser.error == YAML_READER_ERROR)
    return Status::invalid_argument(problem + "; save the file as UTF-8 text");
  if (parser.context != nullptr)
    problem +=
        std::string(" ") + parser.context + " from line " + std::to_string(parser.context_mark.line + 1);
  return config_error(
      parser.problem_mark,
      problem +
          "; write JSON, or YAML with a space after each key's colon and quotes around values such as '*'");
}

/// Returns the text of a scalar, which is empty for null.
std::string scalar_text(const yaml_node_t& node) {
  const std::string text(
      option_text::trim({reinterpret_cast<const char*>(node.data.scalar.value), node.data.scalar.length}));
  const bool is_null = node.data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
                       (text == "~" || option_text::to_lower(text) == "null");
  return is_null ? "" : text;
}

bool is_empty_scalar(const yaml_node_t& node) {
  return node.type == YAML_SCALAR_NODE && scalar_text(node).empty();
}

/// Text that was copied from a web page has these. YAML would make them a part of the key or value.
bool has_typographic_syntax(std::string_view text) {
  for (const char* mark : {"\u201c", "\u201d", "\u201e", "\u2018", "\u2019", "\u00a0", "\u200b"})
    if (text.starts_with(mark) || text.ends_with(mark)) return true;
  return false;
}

/// Returns what the flags of a section's keys begin with, or nothing if `key` is not a section.
std::optional<std::string> section_prefix(std::string_view outer, std::string_view key) {
  if (key == "client-transport-security") return "";
  if (key == "peer-transport-security") return "peer-";
  if (key == "socket-options") return "socket-";
  if (key == "discovery-config") return "discovery-";
  if (outer == "discovery-" && (key == "client" || key == "secure" || key == "auth")) return "discovery-";
  return std::nullopt;
}

/// A few keys differ from their flags.
std::string flag_of_key(const std::string& key) {
  if (key == "allowed-cn" || key == "allowed-hostname") return "client-cert-" + key;
  if (key == "peer-allowed-cn") return "peer-cert-allowed-cn";
  if (key == "peer-allowed-hostname") return "peer-cert-allowed-hostname";
  return key;
}

/// The default of these options allows everything, which is the opposite of an empty list.
bool lists_the_allowed(const OptionRow& row) {
  return row.value_name == "ORIGINS" || row.value_name == "NAMES" || row.value_name == "HOSTS";
}

/// Collects the settings of one YAML document.
class ConfigDocument {
 public:
  ConfigDocument(yaml_document_t& document, std::vector<ConfigSetting>& settings)
      : document_(document), settings_(settings) {}

  Status read(const yaml_node_t& root) {
    RALLY_RETURN_IF_ERROR(read_mapping(root, "", /*is_merged=*/false));
    // Only now is it known which unknown keys merely hold an anchor.
    for (const auto& [index, value] : unknown_) settings_[index].is_anchor = used_.contains(value);
    return Status::ok();
  }

 private:
  Status read_mapping(const yaml_node_t& mapping, const std::string& prefix, bool is_merged) {
    used_.insert(&mapping);
    if (is_empty_scalar(mapping)) return Status::ok();
    if (mapping.type != YAML_MAPPING_NODE)
      return config_error(mapping.start_mark,
                          "expected keys with values, such as \"data-dir: /var/lib/rallypoint\"");
    const std::span pairs(mapping.data.mapping.pairs.start, mapping.data.mapping.pairs.top);
    // Keys that are merged in with << come first, so that the mapping's own keys replace them.
    for (const bool merges : {true, false}) {
      for (const yaml_node_pair_t& pair : pairs) {
        const yaml_node_t& key = node(pair.key);
        const Result<std::string> name = read_scalar(key, "a key");
        if (!name.is_ok()) return name.status();
        if (name->size() > kConfigKeyBytesMax)
          return config_error(key.start_mark, "a key has more than 128 bytes");
        if ((*name == "<<") != merges) continue;
        if (++keys_ > kConfigKeysMax) return config_error(key.start_mark, "the file has more than 1000 keys");
        const std::string lower = option_text::to_lower(*name);
        const std::optional<std::string> section = merges ? prefix : section_prefix(prefix, lower);
        const yaml_node_t& value = node(pair.value);
        RALLY_RETURN_IF_ERROR(section ? read_mapping(value, *section, is_merged || merges)
                                      : read_setting(flag_of_key(prefix + lower), key, value, is_merged));
      }
    }
    return Status::ok();
  }

  const yaml_node_t& node(int index) { return *yaml_document_get_node(&document_, index); }

  Result<std::string> read_scalar(const yaml_node_t& scalar, const std::string& what) {
    if (scalar.type != YAML_SCALAR_NODE)
      return config_error(scalar.start_mark,
                          what + " must not have nested keys or lists; check the indentation");
    used_.insert(&scalar);
    expanded_bytes_ += scalar.data.scalar.length + kScalarOverheadBytes;
    if (expanded_bytes_ > kExpandedBytesMax)
      return config_error(scalar.start_mark, "aliases expand the file to more than 4 MiB");
    std::string text = scalar_text(scalar);
    if (scalar.data.scalar.style == YAML_PLAIN_SCALAR_STYLE && has_typographic_syntax(text))
      return config_error(scalar.start_mark,
                          what + " has a typographic quote or space (" + text + "); type a plain one");
    return text;
  }

  Result<std::string> read_value(const yaml_node_t& value, const std::string& option) {
    if (value.type != YAML_SEQUENCE_NODE) return read_scalar(value, option);
    std::string list;
    for (const int index : std::span(value.data.sequence.items.start, value.data.sequence.items.top)) {
      const Result<std::string> item = read_scalar(node(index), option);
      if (!item.is_ok()) return item.status();
      list += (list.empty() ? "" : ",") + *item;
    }
    return list;
  }

  Status read_setting(const std::string& option, const yaml_node_t& key, const yaml_node_t& value,
                      bool is_merged) {
    ConfigSetting setting{option, "", key.start_mark.line + 1, is_merged};
    if (const OptionRow* row = find_option(option)) {
      used_.insert(&value);
      const Result<std::string> text = read_value(value, option);
      if (!text.is_ok()) return text.status();
      const bool is_empty_list = value.type == YAML_SEQUENCE_NODE && text->empty();
      setting.value = is_empty_list && lists_the_allowed(*row) ? kEmptyList : *text;
    } else if (unknown_.size() == kUnknownKeysMax) {
      return config_error(key.start_mark, "more than 100 keys are no options; is it the right file?");
    } else {
      unknown_.emplace_back(settings_.size(), &value);
    }
    settings_.push_back(std::move(setting));
    return Status::ok();
  }

  yaml_document_t& document_;
  std::vector<ConfigSetting>& settings_;
  std::vector<std::pair<size_t, const yaml_node_t*>> unknown_;  ///< positions in settings_, and their values
  std::set<const yaml_node_t*> used_;
  size_t keys_ = 0;
  size_t expanded_bytes_ = 0;
};

Result<std::vector<ConfigSetting>> read_yaml_documents(yaml_parser_t& parser) {
  std::vector<ConfigSetting> settings;
  for (bool is_last = false; !is_last;) {
    yaml_document_t document;
    if (yaml_parser_load(&parser, &document) == 0) return yaml_syntax_error(parser);
    const yaml_node_t* root = yaml_document_get_root_node(&document);
    is_last = root == nullptr;
    Status status;
    if (!is_last && !is_empty_scalar(*root))
      status = settings.empty()
                   ? ConfigDocument(document, settings).read(*root)
                   : config_error(root->start_mark, "a second document begins; remove the --- before it");
    yaml_document_delete(&document);
    if (!status.is_ok()) return status;
  }
  return settings;
}

/// Stops at the first token beyond a limit. It leaves errors of syntax to the reader of the documents.
Status check_yaml_limits(yaml_parser_t& parser) {
  size_t depth = 0;
  yaml_token_t token;
  for (size_t count = 1; yaml_parser_scan(&parser, &token) != 0; ++count) {
    const yaml_token_type_t type = token.type;
    const yaml_mark_t place = token.start_mark;
    yaml_token_delete(&token);
    const auto is_any = [&](auto... types) { return ((type == types) || ...); };
    if (type == YAML_STREAM_END_TOKEN) break;
    // Each use of such a directive would copy its text.
    if (type == YAML_TAG_DIRECTIVE_TOKEN) return config_error(place, "%TAG has no meaning here; remove it");
    if (is_any(YAML_BLOCK_SEQUENCE_START_TOKEN, YAML_BLOCK_MAPPING_START_TOKEN,
               YAML_FLOW_SEQUENCE_START_TOKEN, YAML_FLOW_MAPPING_START_TOKEN))
      ++depth;
    if (depth > 0 && is_any(YAML_BLOCK_END_TOKEN, YAML_FLOW_SEQUENCE_END_TOKEN, YAML_FLOW_MAPPING_END_TOKEN))
      --depth;
    if (depth > kConfigDepthMax)
      return config_error(place, "keys or lists are nested more than 16 levels deep");
    if (count > kConfigTokensMax)
      return config_error(place, "the file has more than 10000 keys, values and punctuation marks");
  }
  return Status::ok();
}

template <typename Read>
std::invoke_result_t<Read, yaml_parser_t&> with_yaml_parser(const std::string& text, Read read) {
  yaml_parser_t parser;
  if (yaml_parser_initialize(&parser) == 0) return Status::internal("out of memory");
  yaml_parser_set_input_string(&parser, reinterpret_cast<const unsigned char*>(text.data()), text.size());
  auto result = read(parser);
  yaml_parser_delete(&parser);
  return result;
}

Result<std::vector<ConfigSetting>> parse_yaml(const std::string& normalized) {
  RALLY_RETURN_IF_ERROR(with_yaml_parser(normalized, check_yaml_limits));
  return with_yaml_parser(normalized, read_yaml_documents);
}

std::optional<boost::json::value> read_config_json(const std::string& text, bool allow_comments) {
  boost::json::parse_options options;
  options.allow_comments = allow_comments;
  options.allow_trailing_commas = true;
  boost::system::error_code error;
  boost::json::value json = boost::json::parse(text, error, {}, options);
  if (error) return std::nullopt;
  return json;
}

}  // namespace

Result<std::vector<ConfigSetting>> parse_config(std::string_view text) {
  const std::string normalized = normalize_config(saved_text::to_utf8(text));
  auto settings = parse_yaml(normalized);
  // Some JSON is not YAML, such as an escaped surrogate pair, and YAML takes a comment for a part of the next
  // key. Boost.JSON rewrites both, but loses the line numbers.
  const auto json = read_config_json(normalized, /*allow_comments=*/true);
  if (!json || (settings.is_ok() && read_config_json(normalized, /*allow_comments=*/false))) return settings;
  auto rewritten = parse_yaml(boost::json::serialize(*json));
  if (!rewritten.is_ok()) return settings.is_ok() ? rewritten : settings;
  for (ConfigSetting& setting : *rewritten) setting.line = 0;
  return rewritten;
}

Result<std::vector<ConfigSetting>> read_config_file(const std::string& path) {
  const auto unreadable = [](const std::string& reason) {
    return Status::invalid_argument(reason + "; give the path of a YAML or JSON file");
  };
  std::FILE* file = std::fopen(path.c_str(), "rbe");
  if (file == nullptr) return unreadable(std::strerror(errno));
  std::string text(kConfigBytesMax + 1, '\0');
  text.resize(std::fread(text.data(), 1, text.size(), file));
  const int error = std::ferror(file) != 0 ? errno : 0;
  std::fclose(file);
  if (error != 0) return unreadable(std::strerror(error));
  if (text.size() > kConfigBytesMax) return unreadable("the file is larger than 1 MiB");
  return parse_config(text);
}

}  // namespace rallypoint::server

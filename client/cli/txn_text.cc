#include "client/cli/txn_text.h"

#include "client/cli/kv_requests.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::Compare;

std::string_view trimmed(std::string_view text) {
  while (!text.empty() && (text.front() == ' ' || text.front() == '\t')) text.remove_prefix(1);
  while (!text.empty() && (text.back() == ' ' || text.back() == '\t' || text.back() == '\r' || text.back() == '\n')) text.remove_suffix(1);
  return text;
}

Status malformed(std::string_view line, std::string_view why) {
  return Status::invalid_argument("malformed comparison: " + std::string(line) + ": " + std::string(why) + "; write e.g. mod(\"key\") > \"0\"");
}

/// The length of the string literal at the front, quotes included; 0 = there is none.
size_t literal_length(std::string_view text) {
  if (text.empty() || (text[0] != '"' && text[0] != '`')) return 0;
  for (size_t i = 1; i < text.size(); ++i) {
    if (text[i] == text[0]) return i + 1;
    if (text[i] == '\\' && text[0] == '"') ++i;
  }
  return 0;
}

/// Options and the rest of one request's words.
template <class Options, class Make>
auto with_options(const Words& words, Make make) -> decltype(make(Options{}, words)) {
  CLI::App app;
  app.set_help_flag();
  app.allow_extras();
  Options options;
  declare_options(app, options);
  auto dashes = std::find(words.begin() + 1, words.end(), "--");
  Words reversed(words.begin() + 1, dashes);
  std::reverse(reversed.begin(), reversed.end());
  try {
    app.parse(reversed);
  } catch (const CLI::ParseError& error) {
    return Status::invalid_argument(error.what());
  }
  Words arguments = app.remaining();
  for (const std::string& argument : arguments)
    if (argument.size() > 1 && argument[0] == '-') return Status::invalid_argument("unknown flag: " + argument);
  if (dashes != words.end()) arguments.insert(arguments.end(), dashes + 1, words.end());
  return make(options, arguments);
}

}  // namespace

Result<Compare> parse_compare(std::string_view line) {
  line = trimmed(line);
  const size_t open = line.find('(');
  if (open == std::string_view::npos || open == 0) return malformed(line, "it does not begin with target(\"key\")");
  const std::string_view target = trimmed(line.substr(0, open));
  std::string_view rest = trimmed(line.substr(open + 1));
  const size_t key_length = literal_length(rest);
  const auto key = unquoted(rest.substr(0, key_length));
  if (!key) return malformed(line, "the key is not in double quotes");
  rest = trimmed(rest.substr(key_length));
  if (!rest.starts_with(')')) return malformed(line, "the parenthesis is not closed");
  rest = trimmed(rest.substr(1));
  const std::string_view op = rest.substr(0, rest.find_first_not_of("=!<>"));
  rest = trimmed(rest.substr(op.size()));
  const bool literal = literal_length(rest) == rest.size();
  const auto value = literal ? unquoted(rest) : rest.find_first_of(" \"`") == std::string_view::npos ? std::optional(std::string(rest)) : std::nullopt;
  if (!value || rest.empty()) return malformed(line, "the value is not in double quotes");

  Compare compare;
  compare.set_key(*key);
  if (op == "=") compare.set_result(Compare::EQUAL);
  else if (op == "!=") compare.set_result(Compare::NOT_EQUAL);
  else if (op == "<") compare.set_result(Compare::LESS);
  else if (op == ">") compare.set_result(Compare::GREATER);
  else return malformed(line, "\"" + std::string(op) + "\" is not one of =, !=, < and >");

  if (target == "val" || target == "value") {
    compare.set_target(Compare::VALUE);
    compare.set_value(*value);
    return compare;
  }
  const auto number = target == "lease" ? to_lease_id(*value) : to_int64(*value);
  if (target == "ver" || target == "version") compare.set_target(Compare::VERSION), compare.set_version(number.value_or(0));
  else if (target == "c" || target == "create") compare.set_target(Compare::CREATE), compare.set_create_revision(number.value_or(0));
  else if (target == "m" || target == "mod") compare.set_target(Compare::MOD), compare.set_mod_revision(number.value_or(0));
  else if (target == "lease") compare.set_target(Compare::LEASE), compare.set_lease(number.value_or(0));
  else return malformed(line, "\"" + std::string(target) + "\" is not one of version, create, mod, value and lease");
  if (!number) return malformed(line, "\"" + *value + "\" is not a number");
  return compare;
}

Result<etcdserverpb::RequestOp> parse_request(std::string_view line) {
  const auto words = split_words(line);
  const auto wrong = [&](const std::string& why) { return Status::invalid_argument("invalid txn request: " + std::string(trimmed(line)) + ": " + why); };
  if (!words || words->empty()) return wrong("a quote is not closed");
  etcdserverpb::RequestOp op;
  const std::string& kind = words->front();
  if (kind == "put") {
    auto request = with_options<PutOptions>(*words, put_request);
    if (!request.is_ok()) return wrong(request.status().message());
    *op.mutable_request_put() = std::move(*request);
  } else if (kind == "get") {
    auto request = with_options<GetOptions>(*words, get_request);
    if (!request.is_ok()) return wrong(request.status().message());
    *op.mutable_request_range() = std::move(*request);
  } else if (kind == "del") {
    auto request = with_options<DelOptions>(*words, del_request);
    if (!request.is_ok()) return wrong(request.status().message());
    *op.mutable_request_delete_range() = std::move(*request);
  } else {
    return wrong("\"" + kind + "\" is not one of get, put and del");
  }
  return op;
}

}  // namespace rallypoint::client::cli

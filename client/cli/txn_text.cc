#include "client/cli/txn_text.h"

#include "client/cli/kv_requests.h"
#include "client/cli/request_line.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::Compare;

Status malformed(std::string_view line, std::string_view why) {
  return Status::invalid_argument("malformed comparison: " + std::string(line) + ": " + std::string(why) + "; write e.g. mod(\"key\") > \"0\"");
}

bool begins_literal(std::string_view text) { return text.starts_with('"') || text.starts_with('`'); }

/// The end of a comparison. A single word may go without quotes, unless it looks as if it had some.
Result<std::string> compared_value(std::string_view rest) {
  if (begins_literal(rest)) {
    auto value = take_literal(rest);
    if (!value.is_ok()) return Status::invalid_argument("the value is not a valid string: " + value.status().message());
    if (!rest.empty()) return Status::invalid_argument("text follows the value; each comparison needs a line of its own");
    return value;
  }
  if (rest.empty() || rest.starts_with('\'') || rest.find_first_of(" \t\"`") != std::string_view::npos)
    return Status::invalid_argument("the value is not in double quotes");
  return std::string(rest);
}

/// Options and the rest of one request's words.
template <class Options, class Make>
auto with_options(const Words& words, Make make) -> decltype(make(Options{}, words)) {
  CLI::App app;
  Options options;
  declare_options(app, options);
  auto parsed = parse_request_options(app, words);
  if (!parsed.is_ok()) return parsed.status();
  Words arguments = std::move(parsed->before_dashes);
  arguments.insert(arguments.end(), parsed->after_dashes.begin(), parsed->after_dashes.end());
  return make(options, arguments);
}

Result<etcdserverpb::RequestOp> parse_request_with(std::string_view line, QuotedParts parts) {
  const auto words = request_words(line, parts);
  const auto wrong = [&](const std::string& why) { return Status::invalid_argument("invalid txn request: " + std::string(line) + ": " + why); };
  if (!words.is_ok()) return wrong(words.status().message());
  if (words->empty()) return wrong("the line is empty");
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

}  // namespace

Result<Compare> parse_compare(std::string_view line) {
  line = trimmed_line(line);
  const size_t open = line.find('(');
  if (open == std::string_view::npos || open == 0) return malformed(line, "it does not begin with target(\"key\")");
  const std::string_view target = trimmed_line(line.substr(0, open));
  std::string_view rest = trimmed_line(line.substr(open + 1));
  if (!begins_literal(rest)) return malformed(line, "the key is not in double quotes");
  const auto key = take_literal(rest);
  if (!key.is_ok()) return malformed(line, key.status().message());
  rest = trimmed_line(rest);
  if (!rest.starts_with(')')) return malformed(line, "the parenthesis is not closed");
  rest = trimmed_line(rest.substr(1));
  const std::string_view op = rest.substr(0, rest.find_first_not_of("=!<>"));
  rest = trimmed_line(rest.substr(op.size()));
  const auto value = compared_value(rest);
  if (!value.is_ok()) return malformed(line, value.status().message());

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
  const std::string_view digits = std::string_view(*value).substr(value->starts_with('+') && !value->starts_with("+-") ? 1 : 0);
  const auto number = target == "lease" ? to_lease_id(digits) : to_int64(digits);
  if (target == "ver" || target == "version") compare.set_target(Compare::VERSION), compare.set_version(number.value_or(0));
  else if (target == "c" || target == "create") compare.set_target(Compare::CREATE), compare.set_create_revision(number.value_or(0));
  else if (target == "m" || target == "mod") compare.set_target(Compare::MOD), compare.set_mod_revision(number.value_or(0));
  else if (target == "lease") compare.set_target(Compare::LEASE), compare.set_lease(number.value_or(0));
  else return malformed(line, "\"" + std::string(target) + "\" is not one of version, create, mod, value and lease");
  if (!number) return malformed(line, "\"" + *value + "\" is not a number");
  return compare;
}

Result<etcdserverpb::RequestOp> parse_request(std::string_view line) {
  line = trimmed_line(line);
  // A put has a fixed number of words, so it can keep etcdctl's meaning: `put "k"v` sets k.
  auto put = parse_request_with(line, QuotedParts::kAsInEtcdctl);
  if (put.is_ok() && put->has_request_put()) return put;
  return parse_request_with(line, QuotedParts::kJoined);
}

}  // namespace rallypoint::client::cli

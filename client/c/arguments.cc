#include "client/c/arguments.h"

#include <algorithm>
#include <boost/json.hpp>
#include <cmath>
#include <cstdlib>
#include <memory>

#include "client/c/fork_safety.h"
#include "raft/base/json_string.h"
#include "raft/base/reason.h"
#include "raft/base/txn_nesting.h"

namespace rallypoint::client::binding {
namespace {

struct ArgumentReader {
  const boost::json::value& value;
  std::string_view name;

  Status operator()(std::string* target) const {
    if (value.is_string()) *target = std::string(value.as_string());
    return Status::ok();
  }
  Status operator()(bool* target) const {
    if (value.is_bool()) *target = value.as_bool();
    return Status::ok();
  }
  Status operator()(int64_t* target) const {
    if (value.is_int64()) *target = value.as_int64();
    return Status::ok();
  }
  Status operator()(Duration* target) const {
    if (value.is_number()) *target = to_duration(value.to_number<double>() / 1000);
    return Status::ok();
  }
  Status operator()(std::vector<std::string>* target) const {
    const auto is_text = [](const boost::json::value& item) { return item.is_string(); };
    if (!value.is_array() || !std::ranges::all_of(value.as_array(), is_text))
      return Status::invalid_argument(std::string(name) + ": a list of host:port is needed");
    target->clear();
    for (const auto& item : value.as_array()) target->emplace_back(item.as_string());
    return Status::ok();
  }
  Status operator()(google::protobuf::Message* target) const {
    return from_json(boost::json::serialize(value), *target);
  }
  Status operator()(const MessageAndText& target) const {
    boost::json::value rest = value;
    if (boost::json::object* object = rest.if_object(); object != nullptr && object->contains(target.name)) {
      if (const auto* text = object->at(target.name).if_string()) *target.text = std::string(*text);
      object->erase(target.name);
    }
    return from_json(boost::json::serialize(rest), *target.message);
  }
};

Status unknown_argument(const std::string& what, std::string_view name,
                        std::initializer_list<Argument> arguments) {
  std::string names;
  for (const Argument& argument : arguments) names.append(names.empty() ? "" : ", ").append(argument.name);
  return Status::invalid_argument(what + ": " + json_quoted(name) + " is not one of " + names);
}

thread_local Reason last_returned_reason = Reason::kNone;

}  // namespace

Duration to_duration(double seconds) {
  constexpr double kSecondsMax = 1e9;  // Deadlines must not overflow.
  if (std::isnan(seconds) || seconds < 0) return Duration::micros(-1);
  return Duration::micros(static_cast<int64_t>(std::ceil(std::min(seconds, kSecondsMax) * 1e6)));
}

char* copy_out(std::string_view text) {
  auto* out = static_cast<char*>(std::malloc(text.size() + 1));
  if (out == nullptr) std::abort();
  out[text.copy(out, text.size())] = '\0';
  return out;
}

Reason last_reason() {
  return last_returned_reason;
}

int return_code(const Status& status, char** out) {
  last_returned_reason = status.reason();
  *out = copy_out(status.message());
  return static_cast<int>(status.code());
}

int return_text(const Result<std::string>& text, char** out) {
  if (!text.is_ok()) return return_code(text.status(), out);
  *out = copy_out(*text);
  return 0;
}

std::nullptr_t return_null(const Status& status, char** out) {
  last_returned_reason = status.reason();
  *out = copy_out(status.message());
  return nullptr;
}

Status read_arguments(const char* text, const std::string& what, std::initializer_list<Argument> arguments,
                      UnknownNames unknown) {
  const ForkGuard guard;
  boost::system::error_code error;
  const auto object = boost::json::parse(text == nullptr || *text == '\0' ? "{}" : text, error);
  if (error) return Status::invalid_argument("not JSON: " + error.message());
  if (!object.is_object()) return Status::invalid_argument(what + ": a JSON object is needed");
  for (const auto& member : object.as_object()) {
    const std::string_view name = member.key();
    const auto* argument = std::ranges::find(arguments, name, &Argument::name);
    if (argument == arguments.end() && unknown == UnknownNames::kIgnore) continue;
    if (argument == arguments.end()) return unknown_argument(what, name, arguments);
    const ArgumentReader reader{member.value(), name};
    RALLY_RETURN_IF_ERROR(std::visit(reader, argument->target));
  }
  return Status::ok();
}

Result<MethodTypes> types_of(std::string_view method) {
  const ForkGuard guard;
  return find_method(method);
}

Result<std::string> encode(const google::protobuf::Message& prototype, std::string_view text) {
  const ForkGuard guard;
  const std::unique_ptr<google::protobuf::Message> message(prototype.New());
  RALLY_RETURN_IF_ERROR(from_json(text, *message));
  return message->SerializeAsString();
}

Result<std::string> decode(const google::protobuf::Message& prototype, const std::string& bytes) {
  const ForkGuard guard;
  const std::unique_ptr<google::protobuf::Message> message(prototype.New());
  if (!parse_answer(bytes, *message))
    return Status::internal("the answer is malformed: " + std::string(message->GetTypeName()));
  return to_json(*message);
}

}  // namespace rallypoint::client::binding

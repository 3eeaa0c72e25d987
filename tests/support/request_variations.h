// Makes requests of any method from their descriptors: typical ones, and the changes that make one field
// absent, zero, extreme or unknown. A new method or field is covered without a change here.
#pragma once

#include <google/protobuf/message.h>
#include <google/protobuf/text_format.h>

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/base64.h"
#include "raft/base/check.h"
#include "rendezvous/store/store_request.h"

namespace rallypoint::variations {

using Field = google::protobuf::FieldDescriptor;
using google::protobuf::Descriptor;
using google::protobuf::Message;
using Request = std::unique_ptr<Message>;

/// Protobuf parses no message that is nested deeper.
inline constexpr int kNestingMax = 100;

/// The numbers that a client would know of the run "job".
struct Facts {
  uint64_t round = 0, attempt = 0, inquiry = 0, sample = 0;
};

inline Request new_message(const Descriptor& type) {
  return Request(google::protobuf::MessageFactory::generated_factory()->GetPrototype(&type)->New());
}

inline Request copy_of(const Message& message) {
  Request copy(message.New());
  copy->CopyFrom(message);
  return copy;
}

/// Sets the field, or adds to a repeated one. A text is taken as it is.
inline void set_value(Message& message, const Field& field, const std::string& value) {
  const auto& access = *message.GetReflection();
  if (field.cpp_type() == Field::CPPTYPE_STRING)
    return field.is_repeated() ? access.AddString(&message, &field, value)
                               : access.SetString(&message, &field, value);
  RALLY_CHECK(google::protobuf::TextFormat::ParseFieldValueFromString(value, &field, &message), "field",
              field.full_name(), "value", value);
}

/// By "Message.field", or else by the field's name alone. Null if a typical request leaves it out.
inline std::optional<std::string> typical_value(const Field& field, const Facts& facts) {
  // clang-format off
  static const std::map<std::string, std::string> kValues = {
      {"run", "job"}, {"job", "job"}, {"SeriesRequest.jobs", "job"}, {"node", "a"}, {"Node.name", "a"},
      {"incarnation", "7"},
      {"local_world_size", "1"}, {"topology", "rack"}, {"gives_evidence", "true"}, {"members", "true"},
      {"min_nodes", "2"}, {"max_nodes", "2"}, {"last_call_ms", "100"}, {"heartbeat_ms", "3600000"},
      {"reconnect_ms", "3600000"}, {"straggler_steps", "5"}, {"for_ms", "60000"}, {"step", "10"}, {"party", "0"},
      {"size", "2"}, {"amount", "2"}, {"suspects", "true"}, {"moved", "true"}, {"still_ms", "20000"},
      {"WorkerEvidence.state", "STILL"}, {"stacks", "train.py:1"}, {"min_replicas", "1"}, {"replica_id", "r"},
      {"QuorumRequest.member", "\x0a\x01r"}, {"SetQuotaRequest.prefix", "/rallypoint/jobs/"},
      {"SetQuotaRequest.bytes", "1000000"}, {"key", "k"}, {"DeleteRangeRequest.key", "d"}, {"value", "v"},
      {"name", "n"}, {"user", "n"}, {"role", "n"}, {"lease", "1"}, {"ID", "1"}, {"targetID", "1"}, {"TTL", "600"},
      {"CompactionRequest.revision", "3"}, {"LeaderKey.key", "n/1"}, {"LeaderKey.rev", "2"}, {"alarm", "NOSPACE"},
      {"DowngradeRequest.version", "4.0"}, {"peerURLs", "http://n2:2380"}, {"isLearner", "true"},
      {"saves", "true"}, {"save", "1"}, {"AgreeRequest.calls", "3"}, {"save_ms", "60000"},
      {"counts", "3"}, {"Mark.count", "3"}, {"step_us", "1000"}, {"own_high_us", "100"}, {"longest_us", "900"},
      {"RankTimes.role", "1"},
      {"drained", "true"}, {"SetDrainRequest.nodes", "a"}, {"PreviewDrainRequest.nodes", "a"},
      {"AuthenticateRequest.password", "b"}, {"RevokeTokensRequest.user", "root"},
      {"hashedPassword", to_base64url("$2b$04$" + std::string(53, 'a'))}};
  // clang-format on
  const std::string_view name = field.name();
  if (name.ends_with("round")) return std::to_string(facts.round);
  if (name == "attempt") return std::to_string(facts.attempt);
  if (name == "inquiry") return std::to_string(facts.inquiry);
  if (name == "sample") return std::to_string(facts.sample);
  const std::string full_name = std::string(field.containing_type()->name()).append(".").append(name);
  for (const std::string& key : {full_name, std::string(name)})
    if (const auto it = kValues.find(key); it != kValues.end()) return it->second;
  return std::nullopt;
}

inline void fill(Message& message, const Facts& facts, int depth = 0, int alternative = 0);

inline void fill_field(Message& message, const Field& field, const Facts& facts, int depth) {
  const auto& access = *message.GetReflection();
  if (field.message_type() == nullptr) {
    if (const auto value = typical_value(field, facts)) set_value(message, field, *value);
  } else if (!field.is_repeated()) {
    Message& part = *access.MutableMessage(&message, &field);
    if (depth == 0 || field.message_type()->name() != "TxnRequest") fill(part, facts, depth + 1);
  } else {
    // A list of unions gets one element for each alternative.
    const Descriptor& type = *field.message_type();
    const bool is_union = type.real_oneof_decl_count() != 0;
    for (int i = 0; i < (is_union ? type.oneof_decl(0)->field_count() : 1); ++i)
      fill(*access.AddMessage(&message, &field), facts, depth + 1, i);
  }
}

inline void fill(Message& message, const Facts& facts, int depth, int alternative) {
  const Descriptor& type = *message.GetDescriptor();
  for (int i = 0; i < type.field_count(); ++i)
    // The pinned sizes are those of a join without traits, as released agents send it.
    if (const Field& field = *type.field(i);
        field.name() != "traits" &&
        (field.real_containing_oneof() == nullptr || field.index_in_oneof() == alternative))
      fill_field(message, field, facts, depth);
}

/// Gives the request as many keys and values as its operation takes.
inline void shape(v1::StoreRequest& request) {
  if (rendezvous::is_port_operation(request.operation())) request.set_attempt(0);
  for (const auto& [keys, values] : {std::pair(1, 1), {1, 2}, {1, 0}, {0, 0}}) {
    request.clear_keys();
    request.clear_values();
    for (int i = 0; i < keys; ++i) request.add_keys("k");
    for (int i = 0; i < values; ++i) request.add_values("1");
    if (rendezvous::validate(request).is_ok()) return;
  }
}

/// One request for each operation or alternative that the type has at its top.
inline std::vector<Request> typical_requests(const Descriptor& type, const Facts& facts) {
  const Field* operation = nullptr;
  for (const char* name : {"operation", "action", "to"})
    if (operation == nullptr) operation = type.FindFieldByName(name);
  const int count = operation != nullptr                ? operation->enum_type()->value_count()
                    : type.real_oneof_decl_count() != 0 ? type.oneof_decl(0)->field_count()
                                                        : 1;
  std::vector<Request> requests;
  for (int i = 0; i < count; ++i) {
    Message& request = *requests.emplace_back(new_message(type));
    fill(request, facts, 0, i);
    if (operation != nullptr)
      set_value(request, *operation, std::string(operation->enum_type()->value(i)->name()));
    if (&type == v1::StoreRequest::descriptor()) shape(static_cast<v1::StoreRequest&>(request));
  }
  return requests;
}

/// Zero, the neighbours of typical values, and the ends of the field's range.
inline std::vector<std::string> unusual_values(const Field& field) {
  switch (field.cpp_type()) {
    case Field::CPPTYPE_BOOL:
      return {"false", "true"};
    case Field::CPPTYPE_INT32:
      return {"0", "-1", "2147483647", "-2147483648"};
    case Field::CPPTYPE_UINT32:
      return {"0", "1", "3", "4096", "2147483648", "4294967295"};
    case Field::CPPTYPE_INT64:
      return {"0", "1", "-1", "86400000", "9223372036854775807", "-9223372036854775808"};
    case Field::CPPTYPE_UINT64:
      return {"0", "1", "2", "9223372036854775807", "18446744073709551615"};
    case Field::CPPTYPE_ENUM: {
      std::vector<std::string> values = {"-1", "2147483647"};
      for (int i = 0; i < field.enum_type()->value_count(); ++i)
        values.emplace_back(field.enum_type()->value(i)->name());
      return values;
    }
    default:
      break;
  }
  // The long texts have the sizes of limits. Whoever cuts one at an odd place splits a character.
  static const std::vector<std::string> kTexts = [] {
    std::vector<std::string> texts = {"", "b", "c", "nobody", std::string("a\0/", 3)};
    for (const size_t bytes : {256, 4096, 65'536})
      for (texts.emplace_back(); texts.back().size() < bytes;) texts.back() += "\U0001F600";
    return texts;
  }();
  std::vector<std::string> values = kTexts;
  if (field.type() == Field::TYPE_BYTES) values.insert(values.end(), {std::string(1, '\0'), "\xff\xfe"});
  return values;
}

struct Change {
  std::string name;
  std::function<void(Message& request)> apply;
  bool adds_unknown_field = false;
};

/// Finds a part in a request, or in a copy of it.
using Locate = std::function<Message&(Message& request)>;

inline void add_unknown_fields(const std::string& path, const Locate& locate, int depth,
                               std::vector<Change>& changes) {
  constexpr int kNumber = 1000;
  const auto fields = [locate](Message& request) {
    Message& part = locate(request);
    return part.GetReflection()->MutableUnknownFields(&part);
  };
  const auto add_text = [fields](Message& request) { fields(request)->AddLengthDelimited(kNumber, "\xff"); };
  const auto add_groups = [fields, depth](Message& request) {
    auto* group = fields(request);
    for (int i = depth; i < kNestingMax; ++i) group = group->AddGroup(kNumber);
  };
  changes.push_back({path + " has an unknown field", add_text, true});
  changes.push_back({path + " has deeply nested unknown fields", add_groups, true});
}

/// For a field of the request's own type: nests the request in it.
inline void add_nestings(const std::string& path, const Locate& locate, std::vector<Change>& changes) {
  for (const int levels : {kNestingMax / 2 - 3, kNestingMax / 2 - 2, kNestingMax / 2 - 1})
    changes.push_back({path + " is nested " + std::to_string(levels) + " times", [=](Message& request) {
                         const Request outer = copy_of(request);
                         Message* inner = &locate(request);
                         for (int i = 0; i < levels; ++i) {
                           inner->CopyFrom(*outer);
                           inner = &locate(*inner);
                         }
                       }});
}

inline void list_changes(const Message& message, const std::string& path, const Locate& locate, int depth,
                         std::vector<Change>& changes) {
  constexpr int kDepthMax = 4, kLongList = 130;
  add_unknown_fields(path, locate, depth, changes);
  const auto& access = *message.GetReflection();
  for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
    const Field* field = message.GetDescriptor()->field(i);
    const std::string name = path + "." + std::string(field->name());
    const auto add = [&](const std::string& what, auto change) {
      changes.push_back({name + what, [locate, field, change, &access](Message& request) {
                           Message& part = locate(request);
                           access.ClearField(&part, field);
                           change(part);
                         }});
    };
    const auto add_element = [field, &access](Message& part) {
      if (field->message_type() == nullptr) return set_value(part, *field, unusual_values(*field)[1]);
      field->is_repeated() ? access.AddMessage(&part, field) : access.MutableMessage(&part, field);
    };
    add(" is absent", [](Message&) {});
    if (field->is_repeated())
      add(" is long", [add_element](Message& part) {
        for (int n = 0; n < kLongList; ++n) add_element(part);
      });
    if (field->message_type() == nullptr) {
      for (std::string& value : unusual_values(*field))
        add(" = " + (value.size() > 30 ? std::to_string(value.size()) + " bytes" : value),
            [field, value](Message& part) { set_value(part, *field, value); });
      continue;
    }
    add(" is empty", add_element);
    const int count =
        field->is_repeated() ? access.FieldSize(message, field) : access.HasField(message, field);
    for (int n = 0; n < std::min(count, kDepthMax) && depth < kDepthMax; ++n) {
      const Locate inner = [locate, field, n, &access](Message& request) -> Message& {
        Message& part = locate(request);
        return field->is_repeated() ? *access.MutableRepeatedMessage(&part, field, n)
                                    : *access.MutableMessage(&part, field);
      };
      if (depth == 1 && field->message_type()->name() == "TxnRequest") add_nestings(name, inner, changes);
      list_changes(field->is_repeated() ? access.GetRepeatedMessage(message, field, n)
                                        : access.GetMessage(message, field),
                   name, inner, depth + 1, changes);
    }
  }
}

/// Each applies to `request` or to a copy of it. The first one changes nothing.
inline std::vector<Change> changes_of(const Message& request) {
  std::vector<Change> changes = {{"as it is", [](Message&) {}}};
  list_changes(request, "request", [](Message& whole) -> Message& { return whole; }, 0, changes);
  return changes;
}

}  // namespace rallypoint::variations

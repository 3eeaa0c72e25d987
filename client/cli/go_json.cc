#include "client/cli/go_json.h"

#include <fmt/format.h>
#include <google/protobuf/descriptor.h>

#include <algorithm>

#include "raft/base/base64.h"
#include "raft/base/json_string.h"

namespace rallypoint::client::cli {
namespace {

using google::protobuf::FieldDescriptor;
using google::protobuf::Message;
using google::protobuf::Reflection;

/// response_put -> ResponsePut
std::string go_name(std::string_view name) {
  std::string out;
  bool capital = true;
  for (const char c : name) {
    if (c == '_') capital = true;
    else out += capital ? static_cast<char>(std::toupper(static_cast<unsigned char>(c))) : c, capital = false;
  }
  return out;
}

/// `index` < 0: the field itself, otherwise that one of its values.
void append_value(std::string& out, const Message& message, const FieldDescriptor& field, int index, bool hex_ids) {
  const Reflection& r = *message.GetReflection();
  const FieldDescriptor* f = &field;
  const bool one = index < 0;
  const bool is_id = field.name() == "cluster_id" || field.name() == "member_id" || field.name() == "ID";
  if (hex_ids && is_id && field.cpp_type() == FieldDescriptor::CPPTYPE_UINT64) {
    out += fmt::format("\"{:x}\"", r.GetUInt64(message, f));
    return;
  }
  switch (field.cpp_type()) {
    case FieldDescriptor::CPPTYPE_INT32: out += std::to_string(one ? r.GetInt32(message, f) : r.GetRepeatedInt32(message, f, index)); return;
    case FieldDescriptor::CPPTYPE_INT64: out += std::to_string(one ? r.GetInt64(message, f) : r.GetRepeatedInt64(message, f, index)); return;
    case FieldDescriptor::CPPTYPE_UINT32: out += std::to_string(one ? r.GetUInt32(message, f) : r.GetRepeatedUInt32(message, f, index)); return;
    case FieldDescriptor::CPPTYPE_UINT64: out += std::to_string(one ? r.GetUInt64(message, f) : r.GetRepeatedUInt64(message, f, index)); return;
    case FieldDescriptor::CPPTYPE_BOOL: out += (one ? r.GetBool(message, f) : r.GetRepeatedBool(message, f, index)) ? "true" : "false"; return;
    case FieldDescriptor::CPPTYPE_ENUM: out += std::to_string(one ? r.GetEnumValue(message, f) : r.GetRepeatedEnumValue(message, f, index)); return;
    case FieldDescriptor::CPPTYPE_STRING: {
      std::string scratch;
      const std::string& text = one ? r.GetStringReference(message, f, &scratch) : r.GetRepeatedStringReference(message, f, index, &scratch);
      if (field.type() == FieldDescriptor::TYPE_STRING) return append_json_string(out, text);
      out += '"';
      append_base64(out, text);
      out += '"';
      return;
    }
    case FieldDescriptor::CPPTYPE_MESSAGE: return append_go_json(out, one ? r.GetMessage(message, f) : r.GetRepeatedMessage(message, f, index), hex_ids);
    case FieldDescriptor::CPPTYPE_FLOAT:
    case FieldDescriptor::CPPTYPE_DOUBLE: out += "null"; return;  // no message of the API has any
  }
}

}  // namespace

void append_go_json_fields(std::string& out, const Message& message, bool hex_ids) {
  std::vector<const FieldDescriptor*> set;
  message.GetReflection()->ListFields(message, &set);
  // Go writes fields as they are declared, not as they are numbered.
  std::sort(set.begin(), set.end(), [](const FieldDescriptor* a, const FieldDescriptor* b) { return a->index() < b->index(); });
  bool first = true;
  for (const FieldDescriptor* field : set) {
    if (!std::exchange(first, false)) out += ',';
    const auto* oneof = field->real_containing_oneof();
    if (oneof != nullptr) out += '"' + go_name(oneof->name()) + "\":{\"" + go_name(field->name()) + "\":";
    else out += '"' + std::string(field->name()) + "\":";
    if (field->is_repeated()) {
      out += '[';
      for (int i = 0; i < message.GetReflection()->FieldSize(message, field); ++i) {
        if (i > 0) out += ',';
        append_value(out, message, *field, i, hex_ids);
      }
      out += ']';
    } else {
      append_value(out, message, *field, -1, hex_ids);
    }
    if (oneof != nullptr) out += '}';
  }
}

void append_go_json(std::string& out, const Message& message, bool hex_ids) {
  out += '{';
  append_go_json_fields(out, message, hex_ids);
  out += '}';
}

}  // namespace rallypoint::client::cli

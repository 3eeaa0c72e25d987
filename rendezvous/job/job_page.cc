#include "rendezvous/job/job_page.h"

#include <charconv>

namespace rallypoint::rendezvous {
namespace {

using google::protobuf::FieldDescriptor;

/// The longest double, and the longest 64-bit number or name of an enum's value in quotes.
constexpr size_t kJsonScalarBytesMax = 26;

size_t json_number_bytes(int64_t number) {
  size_t bytes = 4;  // quotes, sign and the first digit
  for (; number / 10 != 0; number /= 10) ++bytes;
  return bytes;
}

/// `index` is -1 unless the field is repeated.
size_t json_value_bytes(const google::protobuf::Message& message, const FieldDescriptor* field, int index) {
  const google::protobuf::Reflection& fields = *message.GetReflection();
  std::string scratch;
  switch (field->cpp_type()) {
    case FieldDescriptor::CPPTYPE_MESSAGE:
      return json_bytes_bound(index < 0 ? fields.GetMessage(message, field)
                                        : fields.GetRepeatedMessage(message, field, index));
    case FieldDescriptor::CPPTYPE_STRING: {
      const std::string& text = index < 0
                                    ? fields.GetStringReference(message, field, &scratch)
                                    : fields.GetRepeatedStringReference(message, field, index, &scratch);
      return field->type() == FieldDescriptor::TYPE_BYTES ? text.size() * 4 / 3 + 6 : json_bytes_bound(text);
    }
    case FieldDescriptor::CPPTYPE_INT64:
      return index < 0 ? json_number_bytes(fields.GetInt64(message, field)) : kJsonScalarBytesMax;
    case FieldDescriptor::CPPTYPE_UINT32:
      return json_number_bytes(index < 0 ? fields.GetUInt32(message, field) : UINT32_MAX);
    default:
      return kJsonScalarBytesMax;
  }
}

}  // namespace

size_t json_bytes_bound(std::string_view text) {
  size_t bytes = 2;
  for (const char c : text) {
    const auto byte = static_cast<unsigned char>(c);
    if (byte < ' ' || byte == 0x7F || c == '<' || c == '>' || c == '&')
      bytes += 6;
    else
      bytes += byte >= 0x80 || c == '"' || c == '\\' ? 2 : 1;  // U+2028 has 3 bytes, and 6 as an escape
  }
  return bytes;
}

size_t json_bytes_bound(const google::protobuf::Message& message) {
  std::vector<const FieldDescriptor*> fields;
  message.GetReflection()->ListFields(message, &fields);
  size_t bytes = 3;
  for (const FieldDescriptor* field : fields) {
    bytes += field->name().size() + 4;
    if (!field->is_repeated()) {
      bytes += json_value_bytes(message, field, -1);
      continue;
    }
    const int count = message.GetReflection()->FieldSize(message, field);
    for (int i = 0; i < count; ++i) bytes += json_value_bytes(message, field, i) + 2;
  }
  return bytes;
}

bool PageRoom::take(const google::protobuf::Message& row, std::string_view name) {
  if (rows_ == 0) return false;
  const size_t bytes = json_bytes_bound(row);
  if (bytes_ != 0 && bytes_ + bytes + json_bytes_bound(name) > kBytesMax) return false;
  --rows_;
  bytes_ += bytes;
  return true;
}

Result<std::optional<Position>> Position::of_token(std::string_view token) {
  if (token.empty()) return std::optional<Position>();
  Position position;
  const char* const end = token.data() + token.size();
  const auto [rest, error] = std::from_chars(token.data(), end, position.number);
  if (error != std::errc() || rest == end || *rest != ':')
    return Status::invalid_argument(
        "page: this is no page token; send next_page of the last answer, or nothing");
  position.name.assign(rest + 1, end);
  return std::optional(std::move(position));
}

void PageSelection::offer(int64_t number, std::string_view name, size_t index) {
  const Key key{number, name};
  if (after_ && !precedes(key_of(*after_), key)) return;
  if (heap_.size() == rows_max_) {
    if (!precedes(key, key_of(heap_.front().position))) return;
    std::ranges::pop_heap(heap_, order());
  } else {
    heap_.emplace_back();
  }
  Row& row = heap_.back();
  row.position.number = number;
  row.position.name = name;
  row.index = index;
  std::ranges::push_heap(heap_, order());
}

std::vector<PageSelection::Row> PageSelection::rows() const {
  std::vector<Row> sorted = heap_;
  std::ranges::sort(sorted, order());
  return sorted;
}

}  // namespace rallypoint::rendezvous

#include "server/common/protocol/v2_json.h"

#include <array>
#include <charconv>
#include <cstdint>
#include <cstring>
#include <initializer_list>
#include <utility>

#include "raft/base/json_string.h"

namespace rallypoint::server {
namespace {

struct ErrorKind {
  int code;
  int status;
  std::string_view message;
};

/// Etcd's table of v2 errors (contract, section C).
constexpr std::array kErrorKinds = {
    ErrorKind{100, 404, "Key not found"},
    ErrorKind{101, 412, "Compare failed"},
    ErrorKind{102, 403, "Not a file"},
    ErrorKind{104, 400, "Not a directory"},
    ErrorKind{105, 412, "Key already exists"},
    ErrorKind{107, 400, "Root is read only"},
    ErrorKind{108, 403, "Directory not empty"},
    ErrorKind{110, 401, "The request requires user authentication"},
    ErrorKind{v2::kNoSpaceCode, 403, "Quota exceeded"},
    ErrorKind{201, 400, "PrevValue is Required in POST form"},
    ErrorKind{202, 400, "The given TTL in POST form is not a number"},
    ErrorKind{203, 400, "The given index in POST form is not a number"},
    ErrorKind{209, 400, "Invalid field"},
    ErrorKind{210, 400, "Invalid POST form"},
    ErrorKind{211, 400, "Value provided on refresh"},
    ErrorKind{212, 400, "A TTL must be provided on refresh"},
    ErrorKind{300, 500, "Raft Internal Error"},
    ErrorKind{301, 500, "During Leader Election"},
    ErrorKind{400, 400, "watcher is cleared due to etcd recovery"},
    ErrorKind{401, 400, "The event in requested index is outdated and cleared"},
};

const ErrorKind* find_kind(int code) {
  for (const ErrorKind& kind : kErrorKinds) {
    if (kind.code == code) return &kind;
  }
  return nullptr;
}

void append_number(std::string& out, uint64_t number) {
  char digits[20];
  out.append(digits, std::to_chars(digits, digits + sizeof digits, number).ptr);
}

/// `number` in exactly `width` digits.
void append_padded(std::string& out, uint64_t number, int width) {
  const size_t begin = out.size();
  out.append(static_cast<size_t>(width), '0');
  for (size_t at = begin + static_cast<size_t>(width); at > begin; number /= 10) {
    out[--at] = static_cast<char>('0' + number % 10);
  }
}

/// RFC 3339 in UTC, with as many digits of the fraction as are needed (Go's RFC3339Nano).
void append_time(std::string& out, int64_t unix_ns) {
  constexpr int64_t kNsPerSecond = 1'000'000'000;
  constexpr int64_t kSecondsPerDay = 86'400;
  int64_t seconds = unix_ns / kNsPerSecond;
  int64_t fraction = unix_ns % kNsPerSecond;
  if (fraction < 0) seconds -= 1, fraction += kNsPerSecond;
  int64_t days = seconds / kSecondsPerDay;
  int64_t of_day = seconds % kSecondsPerDay;
  if (of_day < 0) days -= 1, of_day += kSecondsPerDay;

  // The proleptic Gregorian calendar in eras of 400 years that begin on 1 March, so that leap days come last.
  const int64_t from_era_zero = days + 719'468;
  const int64_t era = (from_era_zero >= 0 ? from_era_zero : from_era_zero - 146'096) / 146'097;
  const int64_t day_of_era = from_era_zero - era * 146'097;
  const int64_t year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36'524 - day_of_era / 146'096) / 365;
  const int64_t day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
  const int64_t month_from_march = (5 * day_of_year + 2) / 153;
  const int64_t day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
  const int64_t month = month_from_march < 10 ? month_from_march + 3 : month_from_march - 9;
  const int64_t year = year_of_era + era * 400 + (month <= 2 ? 1 : 0);

  append_padded(out, static_cast<uint64_t>(year), 4);
  out += '-';
  append_padded(out, static_cast<uint64_t>(month), 2);
  out += '-';
  append_padded(out, static_cast<uint64_t>(day), 2);
  out += 'T';
  append_padded(out, static_cast<uint64_t>(of_day / 3600), 2);
  out += ':';
  append_padded(out, static_cast<uint64_t>(of_day / 60 % 60), 2);
  out += ':';
  append_padded(out, static_cast<uint64_t>(of_day % 60), 2);
  if (fraction != 0) {
    out += '.';
    append_padded(out, static_cast<uint64_t>(fraction), 9);
    while (out.back() == '0') out.pop_back();
  }
  out += 'Z';
}

/// `out` is empty if the object's first fields were in an earlier slice.
void append_field_name(std::string& out, std::string_view field) {
  if (out.empty() || out.back() != '{') out += ',';
  out.append(field);
}

/// What stands before the children.
void append_node_begin(std::string& out, const v2::NodeView& node) {
  // Fields that are zero or empty are left out; a file's value is there even when it is empty.
  out += '{';
  const auto name = [&out](std::string_view field) { append_field_name(out, field); };
  if (!node.key.empty()) name("\"key\":"), append_json_string(out, node.key);
  if (node.value) name("\"value\":"), append_json_string(out, node.value->view());
  if (node.dir) name("\"dir\":true");
  if (node.expiration_unix_ns != 0) {
    name("\"expiration\":\"");
    append_time(out, node.expiration_unix_ns);
    out += '"';
  }
  if (node.ttl_s != 0) name("\"ttl\":"), append_number(out, static_cast<uint64_t>(node.ttl_s));
}

void append_node_end(std::string& out, const v2::NodeView& node) {
  if (node.modified_index != 0) append_field_name(out, "\"modifiedIndex\":"), append_number(out, node.modified_index);
  if (node.created_index != 0) append_field_name(out, "\"createdIndex\":"), append_number(out, node.created_index);
  out += '}';
}

void append_node(std::string& out, const v2::NodeView& node) {
  append_node_begin(out, node);
  if (!node.nodes.empty()) {
    append_field_name(out, "\"nodes\":[");
    for (size_t i = 0; i < node.nodes.size(); ++i) {
      if (i != 0) out += ',';
      append_node(out, node.nodes[i]);
    }
    out += ']';
  }
  append_node_end(out, node);
}

size_t size_hint(const v2::NodeView& node) {
  size_t size = 160 + node.key.size() + (node.value ? node.value->size() : 0);
  for (const v2::NodeView& child : node.nodes) size += size_hint(child);
  return size;
}

}  // namespace

std::string encode_event(const v2::Event& event) {
  std::string out;
  out.reserve(64 + size_hint(event.node) + (event.prev_node ? size_hint(*event.prev_node) : 0));
  out.append("{\"action\":\"").append(v2::action_name(event.action)).append("\",\"node\":");
  append_node(out, event.node);
  if (event.prev_node) {
    out += ",\"prevNode\":";
    append_node(out, *event.prev_node);
  }
  out += "}\n";
  return out;
}

void ListingEncoder::enter(const v2::NodeView& node) {
  if (depth_++ == 0) out_ += "{\"action\":\"get\",\"node\":";
  else out_ += has_left_ ? "," : ",\"nodes\":[";
  has_left_ = false;
  append_node_begin(out_, node);
}

void ListingEncoder::leave(const v2::NodeView& node) {
  if (std::exchange(has_left_, true)) out_ += ']';
  append_node_end(out_, node);
  if (--depth_ == 0) out_ += "}\n";
}

std::string ListingEncoder::take() {
  std::string slice = out_;  // The buffer keeps its size for the next slice.
  out_.clear();
  return slice;
}

std::string encode_write_answer(const v2::Event& event) {
  // Etcd ignores the wish for deletes.
  const bool removes = event.action == v2::Action::kDelete || event.action == v2::Action::kCompareAndDelete;
  if (!event.no_value_on_success || removes) return encode_event(event);
  return std::string("{\"action\":\"").append(v2::action_name(event.action)).append("\"}\n");
}

std::string encode_error(const v2::Error& error) {
  std::string out = "{\"errorCode\":" + std::to_string(error.code) + ",\"message\":";
  append_json_string(out, v2_error_message(error.code));
  if (!error.cause.empty()) {
    out += ",\"cause\":";
    append_json_string(out, error.cause);
  }
  out += ",\"index\":";
  append_number(out, error.index);
  out += "}\n";
  return out;
}

int http_status(const v2::Event& event) { return event.is_created() ? 201 : 200; }

int http_status(const v2::Error& error) {
  const ErrorKind* kind = find_kind(error.code);
  return kind ? kind->status : 400;
}

std::string_view v2_error_message(int code) {
  const ErrorKind* kind = find_kind(code);
  return kind ? kind->message : std::string_view();
}

}  // namespace rallypoint::server

#include "server/common/obs/slow_log.h"

#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <cinttypes>
#include <cstdio>

#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

/// Only fields with these names are logged, so a new field cannot leak a value or a secret.
constexpr std::string_view kSubjectFields[] = {"key", "run", "job", "name", "role"};
/// The key of a transaction that is nested deeper is not found.
constexpr int kSubjectDepthMax = 8;

std::string cut_key(std::string_view key, size_t full_size) {
  const std::string_view kept = key.substr(0, RequestSubject::kKeyBytesMax);
  return std::string(kept) + (kept.size() < full_size ? "..." : "");
}

void find_subject(const google::protobuf::Descriptor& type, std::string_view message, int depth,
                  RequestSubject& subject) {
  using Wire = google::protobuf::internal::WireFormatLite;
  google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(message.data()),
                                               static_cast<int>(message.size()));
  while (const uint32_t tag = input.ReadTag()) {
    const google::protobuf::FieldDescriptor* field = type.FindFieldByNumber(Wire::GetTagFieldNumber(tag));
    const Wire::WireType form = Wire::GetTagWireType(tag);
    if (uint64_t id = 0; field != nullptr && form == Wire::WIRETYPE_VARINT && field->name() == "ID") {
      char text[24];
      if (input.ReadVarint64(&id))
        subject.key.assign(text, std::snprintf(text, sizeof text, "%016" PRIx64, id));
      return;
    }
    if (field == nullptr || form != Wire::WIRETYPE_LENGTH_DELIMITED) {
      if (!Wire::SkipField(&input, tag)) return;
      continue;
    }
    int size = 0;
    if (!input.ReadVarintSizeAsInt(&size)) return;
    const std::string_view bytes = message.substr(input.CurrentPosition(), size);
    if (field->name() == "range_end") subject.range_end = cut_key(bytes, size);
    if (subject.key.empty() && field->message_type() != nullptr) {
      if (depth < kSubjectDepthMax) find_subject(*field->message_type(), bytes, depth + 1, subject);
    } else if (subject.key.empty() && std::ranges::count(kSubjectFields, field->name()) != 0) {
      subject.key = cut_key(bytes, size);
    }
    if (!input.Skip(size)) return;
  }
}

/// Go's time.ParseDuration reads it, as it reads etcd's.
std::string milliseconds_text(Duration time) {
  char text[40];
  std::snprintf(text, sizeof text, "%.3fms", static_cast<double>(time.us) / 1000);
  return text;
}

}  // namespace

RequestSubject RequestSubject::of_key(std::string_view key) {
  return {cut_key(key, key.size()), ""};
}

RequestSubject RequestSubject::of_message(const google::protobuf::Descriptor& type,
                                          std::string_view message) {
  RequestSubject subject;
  // People type passwords in place of their names.
  if (type.name() != "AuthenticateRequest") find_subject(type, message, 0, subject);
  return subject;
}

bool SlowLog::take_line(Budget& budget, Instant now, uint64_t& left_out) {
  const std::lock_guard lock(mutex_);
  if ((budget.paid_at - now).us > (kBurstLines - 1) * kLineInterval.us) {
    ++budget.left_out;
    return false;
  }
  budget.paid_at = std::max(budget.paid_at, now) + kLineInterval;
  left_out = std::exchange(budget.left_out, 0);
  return true;
}

void SlowLog::log_apply(Instant now, Duration took, std::string_view prefix, const Describe& describe) {
  uint64_t left_out = 0;
  if (!take_line(applies_, now, left_out)) return;
  const SlowRequest request = describe();
  log_warning("apply request took too long", {{"took", milliseconds_text(took)},
                                              {"expected-duration", milliseconds_text(apply_threshold)},
                                              {"prefix", prefix},
                                              {"request", request.method},
                                              {"key", request.subject.key},
                                              {"range_end", request.subject.range_end},
                                              {"request size", request.bytes},
                                              {"user", request.user},
                                              {"remote", request.remote},
                                              {"code", request.code},
                                              {"left_out", left_out}});
}

void SlowLog::on_call_ended(Instant now, Duration took, WriteId write, const Describe& describe) {
  if (took <= request_threshold) {
    const std::lock_guard lock(mutex_);
    if (write.first == nullptr || std::ranges::count(slow_writes_, write) == 0) return;
  }
  uint64_t left_out = 0;
  if (!take_line(calls_, now, left_out)) return;
  const SlowRequest request = describe();
  log_warning("request stats", {{"time spent", milliseconds_text(took)},
                                {"response type", request.method},
                                {"key", request.subject.key},
                                {"range_end", request.subject.range_end},
                                {"request size", request.bytes},
                                {"user", request.user},
                                {"remote", request.remote},
                                {"code", request.code},
                                {"left_out", left_out}});
}

void SlowLog::note_slow_write(WriteId write) {
  const std::lock_guard lock(mutex_);
  slow_writes_[slow_write_count_++ % slow_writes_.size()] = write;
}

void SlowLog::tick(Instant now) {
  const std::lock_guard lock(mutex_);
  for (Budget* budget : {&applies_, &calls_}) {
    const bool has_unused_line = (budget->paid_at - now).us <= (kBurstLines - 2) * kLineInterval.us;
    if (budget->left_out != 0 && has_unused_line)
      log_warning(budget == &applies_ ? "more requests took too long to apply"
                                      : "more requests took too long to answer",
                  {{"left_out", std::exchange(budget->left_out, 0)}});
  }
}

}  // namespace rallypoint::server

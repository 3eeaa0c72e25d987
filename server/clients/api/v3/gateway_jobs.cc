#include "server/clients/api/v3/gateway_jobs.h"

#include <google/protobuf/arena.h>
#include <google/protobuf/message.h>

#include <algorithm>
#include <utility>

#include "raft/base/txn_nesting.h"
#include "server/clients/api/v3/json.h"

namespace rallypoint::server::v3 {
namespace {

/// Up to these sizes a conversion is not worth the wait behind the jobs of other clients.
constexpr size_t kShortJobBytes = size_t{32} << 10;
constexpr ptrdiff_t kShortJobValues = 512;
/// The net loop and the node handle this many messages of one stream at a time.
constexpr size_t kMessagesPerRun = 128;

/// An arena frees a message of many parts much faster.
google::protobuf::Message* new_message(const google::protobuf::Descriptor* type,
                                       google::protobuf::Arena& arena) {
  return google::protobuf::MessageFactory::generated_factory()->GetPrototype(type)->New(&arena);
}

}  // namespace

bool ParseJob::is_long(std::string_view body) {
  const auto begins_value = [](char c) { return c == ',' || c == '{' || c == '['; };
  return body.size() > kShortJobBytes ||
         std::count_if(body.begin(), body.end(), begins_value) > kShortJobValues;
}

void ParseJob::run() {
  messages.clear();
  std::string_view text = rest.view();
  const auto parse = [&](std::string_view json) {
    google::protobuf::Arena arena;
    auto* message = new_message(type, arena);
    status = parse_json(json, *message);
    if (status.is_ok()) messages.push_back(message->SerializeAsString());
  };
  if (!is_stream) parse(std::exchange(text, {}));
  while (!text.empty() && status.is_ok() && messages.size() < kMessagesPerRun) {
    const auto value = cut_json_value(text);
    status = value.status();
    if (value.is_ok() && !value->empty()) parse(*value);
  }
  rest = text.empty() ? Bytes() : rest.slice(rest.size() - text.size(), text.size());
  is_done = true;
}

bool PrintJob::is_long() const {
  return message.size() > kShortJobBytes;
}

void PrintJob::run() {
  google::protobuf::Arena arena;
  auto* response = new_message(type, arena);
  const bool is_readable = own_part.empty() ? parse_answer(message.view(), *response)
                                            : parse_answer(message.to_string().append(own_part), *response);
  if (is_readable) {
    if (is_stream) json = R"({"result":)";
    append_json(json, *response);
    if (is_stream) json += "}\n";
  }
  is_done = true;
}

void JobQueue::add(size_t bytes, std::function<void()> work) {
  const std::lock_guard lock(mutex_);
  waiting_.emplace(progress_ + bytes, Waiting{bytes, std::move(work)});
}

void JobQueue::run_next() {
  std::unique_lock lock(mutex_);
  const Waiting next = std::move(waiting_.extract(waiting_.begin()).mapped());
  progress_ += next.bytes / (waiting_.size() + 1);
  lock.unlock();
  next.work();
}

}  // namespace rallypoint::server::v3

#include "rendezvous/tcpstore/write_order.h"

#include <iterator>
#include <string>

#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::tcpstore {
namespace {

/// A longer write may take several frames of HTTP/2, between which a later one can pass.
constexpr size_t kShortWriteBytesMax = 8 << 10;
/// A write of more keys counts as a write of all keys, which costs less time and memory.
constexpr int kOrderedKeysMax = 1024;
constexpr size_t kLineOfAllKeys = 0;

bool is_silent_write(v1::StoreOperation operation) {
  return operation == v1::STORE_SET || operation == v1::STORE_APPEND || operation == v1::STORE_QUEUE_PUSH;
}

bool only_reads_its_keys(v1::StoreOperation operation) {
  return operation == v1::STORE_GET || operation == v1::STORE_WAIT || operation == v1::STORE_CHECK ||
         operation == v1::STORE_QUEUE_LENGTH;
}

/// A new connection of a member does not know yet whether forget_restarts() will change its keys.
size_t line_of_key(std::string_view key) {
  std::string name(key);
  forget_restarts(name);
  return std::hash<std::string>()(name);
}

}  // namespace

WriteOrder::Ticket WriteOrder::add(const v1::StoreRequest& request) {
  const bool is_silent = is_silent_write(request.operation());
  if (!is_silent && is_idle()) return 0;
  const bool is_read = only_reads_its_keys(request.operation());
  const bool is_wide = !is_read && request.keys_size() > kOrderedKeysMax;
  const Ticket ticket = ++last_ticket_;
  Call& call = calls_[ticket];
  call.operation = request.operation();
  call.is_short = is_silent && !is_wide && request.ByteSizeLong() <= kShortWriteBytesMax;
  call.follows_all = is_wide || (!is_silent && !is_read);
  if (is_silent) silent_.insert(ticket);
  call.lines.push_back(kLineOfAllKeys);
  if (is_wide) {
    writes_.emplace(kLineOfAllKeys, ticket);
    return ticket;
  }
  for (const std::string& key : request.keys()) {
    call.lines.push_back(line_of_key(key));
    if (!is_read) writes_.emplace(call.lines.back(), ticket);
  }
  return ticket;
}

WriteOrder::Ticket WriteOrder::write_before(Line line, Ticket ticket) const {
  const auto next = writes_.lower_bound({line, ticket});
  return next != writes_.begin() && std::prev(next)->first == line ? std::prev(next)->second : 0;
}

bool WriteOrder::is_written(std::string_view key) const {
  return write_before(kLineOfAllKeys, UINT64_MAX) != 0 || write_before(line_of_key(key), UINT64_MAX) != 0;
}

bool WriteOrder::hold(Ticket ticket, Call& call) {
  const auto wait_for = [&](Ticket blocker) {
    behind_.emplace(call.blocker = blocker, ticket);
    return true;
  };
  if (call.follows_all && !silent_.empty() && *silent_.begin() < ticket) return wait_for(0);
  for (; call.passed_lines < call.lines.size(); ++call.passed_lines) {
    const Ticket before = write_before(call.lines[call.passed_lines], ticket);
    if (before == 0) continue;
    const Call& write = calls_.at(before);
    if (!write.has_started || !write.is_short || write.operation != call.operation) return wait_for(before);
  }
  return false;
}

void WriteOrder::release_behind(Ticket blocker, Ticket last) {
  for (auto it = behind_.lower_bound({blocker, 0}); it != behind_.end() && *it <= std::pair(blocker, last);
       it = behind_.erase(it))
    due_.insert(it->second);
}

void WriteOrder::start_in_turn(Ticket ticket, std::function<void()> start) {
  const auto it = calls_.find(ticket);
  if (it == calls_.end() || it->second.has_started) return start();
  it->second.start = std::move(start);
  due_.insert(ticket);
  start_due_calls();
}

void WriteOrder::end(Ticket ticket) {
  remove(ticket);
  start_due_calls();
}

void WriteOrder::remove(Ticket ticket) {
  const auto node = calls_.extract(ticket);
  if (!node) return;
  for (const Line line : node.mapped().lines) writes_.erase({line, ticket});
  behind_.erase({node.mapped().blocker, ticket});
  due_.erase(ticket);
  silent_.erase(ticket);
  release_behind(ticket, last_ticket_);
  release_behind(0, silent_.empty() ? last_ticket_ : *silent_.begin());
}

void WriteOrder::start_due_calls() {
  if (std::exchange(is_starting_, true)) return;  // A chain of ten thousand ranks must not recurse.
  while (!due_.empty()) {
    const Ticket ticket = due_.extract(due_.begin()).value();
    Call& call = calls_.at(ticket);
    if (hold(ticket, call)) continue;
    const std::function<void()> start = std::exchange(call.start, nullptr);
    call.has_started = true;
    is_silent_write(call.operation) ? release_behind(ticket, last_ticket_) : remove(ticket);
    start();
  }
  is_starting_ = false;
}

}  // namespace rallypoint::tcpstore

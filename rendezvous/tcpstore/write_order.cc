#include "rendezvous/tcpstore/write_order.h"

#include <iterator>
#include <string>

#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::tcpstore {
namespace {

/// A key is contended if more connections have open writes of it.
constexpr size_t kOrderedWritersMax = 3;
/// A write that would exceed this begins a new request.
constexpr size_t kMergedWriteBytesMax = 256 << 10;
/// A write of more keys counts as a write of all keys, which costs less time and memory.
constexpr int kOrderedKeysMax = 1024;
constexpr size_t kLineOfAllKeys = 0;

bool is_silent_write(v1::StoreOperation operation) {
  return operation == v1::STORE_SET || operation == v1::STORE_APPEND || operation == v1::STORE_QUEUE_PUSH;
}

/// A new connection of a member does not know yet whether forget_restarts() will change its keys.
size_t line_of_key(std::string_view key) {
  std::string name(key);
  forget_restarts(name);
  return std::hash<std::string>()(name);
}

}  // namespace

WriteOrder::Ticket WriteOrder::add(v1::StoreRequest& request, Writer writer) {
  const v1::StoreOperation operation = request.operation();
  const bool is_silent = is_silent_write(operation);
  if (!is_silent && is_idle()) return 0;
  if (operation == v1::STORE_WAIT) {
    for (const std::string& key : request.keys())
      if (request.with_value() && is_written(key)) request.set_with_value(false);
    return 0;
  }
  const bool is_wide = is_silent && request.keys_size() > kOrderedKeysMax;
  const Ticket ticket = ++last_ticket_;
  Call& call = calls_[ticket];
  call.writer = writer;
  call.is_silent = is_silent;
  call.follows_all = is_wide || operation == v1::STORE_COUNT || operation == v1::STORE_LIST;
  call.lines.push_back(kLineOfAllKeys);
  if (!is_silent) {
    for (const std::string& key : request.keys()) call.lines.push_back(line_of_key(key));
    return ticket;
  }
  silent_.insert(ticket);
  call.bytes = request.ByteSizeLong();
  if (is_wide)
    add_write(kLineOfAllKeys, ticket, call);
  else
    for (const std::string& key : request.keys()) add_write(line_of_key(key), ticket, call);
  start_due_calls();
  return ticket;
}

bool WriteOrder::merge(Ticket ticket, v1::StoreRequest& last, const v1::StoreRequest& next) {
  Call& call = calls_.at(ticket);
  const v1::StoreOperation operation = next.operation();
  if (operation != last.operation() || (operation != v1::STORE_SET && next.keys(0) != last.keys(0)))
    return false;
  const size_t bytes = call.bytes + next.ByteSizeLong();
  if (bytes > kMergedWriteBytesMax || last.values_size() + next.values_size() > kOrderedKeysMax) return false;
  const auto would_overtake = [&](Line line) {
    return write_before(line, UINT64_MAX) > ticket && !is_contended(line);
  };
  if (would_overtake(kLineOfAllKeys)) return false;
  for (const std::string& key : next.keys())
    if (would_overtake(line_of_key(key))) return false;

  call.bytes = bytes;
  if (operation == v1::STORE_APPEND) {
    last.mutable_values(0)->append(next.values(0));
  } else if (operation == v1::STORE_QUEUE_PUSH) {
    last.mutable_values()->MergeFrom(next.values());
  } else {
    // A store counts each key of a request against its limit, so a repeated one only changes its value.
    const bool is_repeated = next.keys_size() == 1 && writes_.contains({line_of_key(next.keys(0)), ticket});
    for (int i = last.keys_size() - 1; is_repeated && i >= 0 && i < last.values_size(); --i) {
      if (last.keys(i) != next.keys(0)) continue;
      last.set_values(i, next.values(0));
      return true;
    }
    last.MergeFrom(next);
    for (const std::string& key : next.keys()) add_write(line_of_key(key), ticket, call);
    start_due_calls();
  }
  return true;
}

void WriteOrder::add_write(Line line, Ticket ticket, Call& call) {
  if (!writes_.emplace(line, ticket).second) return;
  call.lines.push_back(line);
  Writers& writers = writers_[line];
  ++writers.open_writes[call.writer];
  if (line == kLineOfAllKeys) return;  // Otherwise no key would have an order.
  if (writers.open_writes.size() <= kOrderedWritersMax || std::exchange(writers.is_contended, true)) return;
  // The writes that were held so far start first.
  for (auto it = writes_.lower_bound({line, 0}); it != writes_.end() && it->first == line; ++it)
    release_behind(it->second, last_ticket_);
}

bool WriteOrder::is_contended(Line line) const {
  const auto it = writers_.find(line);
  return it != writers_.end() && it->second.is_contended;
}

bool WriteOrder::is_held(Ticket ticket) const {
  const auto it = calls_.find(ticket);
  return it != calls_.end() && it->second.start != nullptr;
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
    const Line line = call.lines[call.passed_lines];
    const Ticket before = write_before(line, ticket);
    if (before != 0 && !(call.is_silent && is_contended(line))) return wait_for(before);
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
  for (const Line line : node.mapped().lines) {
    if (writes_.erase({line, ticket}) == 0) continue;
    auto& open_writes = writers_.at(line).open_writes;
    if (--open_writes.at(node.mapped().writer) == 0) open_writes.erase(node.mapped().writer);
    if (open_writes.empty()) writers_.erase(line);
  }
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
    if (!call.is_silent) remove(ticket);
    start();
  }
  is_starting_ = false;
}

}  // namespace rallypoint::tcpstore

#include "storage/wal/kept_entries.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "raft/base/crc32c.h"
#include "storage/wal/record.h"
#include "storage/wal/segment.h"

namespace rallypoint::storage {
namespace {

/// A span takes no further frame beyond this size. Smaller spans take more memory, and larger ones more
/// reading for a single entry.
constexpr uint64_t kSpanBytes = 256 << 10;

}  // namespace

void KeptEntries::add(Index index, const Place& frame) {
  const std::lock_guard lock(mutex_);
  if (!spans_.empty()) {
    Span& span = spans_.back();
    if (span.last + 1 == index && span.begin.segment == frame.segment &&
        frame.offset - span.begin.offset < kSpanBytes) {
      span.last = index;
      open_spans_ = std::max<size_t>(open_spans_, 1);
      return;
    }
  }
  for (; !spans_.empty() && index <= spans_.back().first; spans_.pop_back())
    open_spans_ -= std::min<size_t>(open_spans_, 1);
  if (!spans_.empty()) spans_.back().last = std::min(spans_.back().last, index - 1);
  spans_.push_back({index, index, frame, frame.offset});
  ++open_spans_;
}

void KeptEntries::end_frame(uint64_t end) {
  const std::lock_guard lock(mutex_);
  for (; open_spans_ > 0; --open_spans_) spans_[spans_.size() - open_spans_].end = end;
}

void KeptEntries::forget_to(Index index) {
  const std::lock_guard lock(mutex_);
  while (spans_.size() > open_spans_ && spans_.front().last <= index) spans_.pop_front();
}

bool KeptEntries::is_needed(uint64_t segment) const {
  const std::lock_guard lock(mutex_);
  return !spans_.empty() && spans_.front().begin.segment <= segment;
}

void KeptEntries::retire(uint64_t number, uint64_t bytes) {
  const std::lock_guard lock(mutex_);
  retired_.push_back({number, bytes});
}

uint64_t KeptEntries::retired_bytes() const {
  const std::lock_guard lock(mutex_);
  uint64_t bytes = 0;
  for (const Retired& segment : retired_) bytes += segment.bytes;
  return bytes;
}

Status KeptEntries::remove_retired() {
  const std::lock_guard removal(removal_mutex_);
  for (;;)
    if (const Result<bool> is_taken = take_oldest_retired(); !is_taken.is_ok() || !*is_taken)
      return is_taken.status();
}

Result<bool> KeptEntries::take_oldest_retired() {
  RALLY_RETURN_IF_ERROR(removal_failure_);
  std::unique_lock lock(mutex_);
  if (retired_.empty()) return false;
  const uint64_t number = retired_.front().number;
  lock.unlock();
  const Result<bool> is_taken = take_segment(number);
  if (is_taken.is_ok() && !*is_taken) return false;
  // Each removal is durable before the next begins, or a crash might leave a hole.
  removal_failure_ = is_taken.is_ok() ? file_system_.sync_directory(directory_) : is_taken.status();
  RALLY_RETURN_IF_ERROR(removal_failure_);
  lock.lock();
  retired_.pop_front();
  return true;
}

Result<bool> KeptEntries::take_segment(uint64_t number) {
  const std::string path = segment_path(directory_, number);
  if (!is_needed(number)) {
    RALLY_RETURN_IF_ERROR(file_system_.remove(path));
    return true;
  }
  if (!file_system_.create_directories(folder()).is_ok() ||
      !file_system_.rename(path, segment_path(folder(), number)).is_ok())
    return false;
  moved_.push_back(number);
  RALLY_RETURN_IF_ERROR(file_system_.sync_directory(folder()));
  return true;
}

Result<bool> KeptEntries::remove_next() {
  const std::lock_guard removal(removal_mutex_);
  Result<bool> is_taken = take_oldest_retired();
  if (!is_taken.is_ok() || moved_.empty() || is_needed(moved_.front())) return is_taken;
  const uint64_t number = moved_.front();
  moved_.pop_front();
  RALLY_RETURN_IF_ERROR(moved_.empty() ? file_system_.remove_all(folder())
                                       : file_system_.remove(segment_path(folder(), number)));
  return *is_taken || !moved_.empty();
}

Status KeptEntries::remove_leftovers() {
  const Result<bool> exists = file_system_.exists(folder());
  return exists.is_ok() && *exists ? file_system_.remove_all(folder()) : exists.status();
}

Result<std::vector<raft::Entry>> KeptEntries::read(Index first, Index last, size_t bytes) const {
  std::vector<raft::Entry> entries;
  for (size_t read_so_far = 0; first <= last && read_so_far < bytes;) {
    Span span;
    {
      const std::lock_guard lock(mutex_);
      const auto found = std::partition_point(spans_.begin(), spans_.end(),
                                              [&](const Span& one) { return one.last < first; });
      if (found == spans_.end() || first < found->first)
        return Status::not_found("entry " + std::to_string(first.value()) + " is no longer in " + directory_);
      span = *found;
    }
    span.first = first;
    span.last = std::min(span.last, last);
    const Result<Bytes> content = read_bytes(span);
    if (!content.is_ok()) return content.status();
    RALLY_RETURN_IF_ERROR(decode(span, *content, entries));
    read_so_far += content->size();
    first = entries.back().index + 1;
  }
  return entries;
}

Result<Bytes> KeptEntries::read_bytes(const Span& span) const {
  // The segment may move at any moment, but only in this direction.
  auto file = file_system_.open(segment_path(directory_, span.begin.segment), FileSystem::Mode::kRead);
  if (file.status().code() == Code::kNotFound)
    file = file_system_.open(segment_path(folder(), span.begin.segment), FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  Result<std::string> content = (*file)->read_at(span.begin.offset, span.end - span.begin.offset);
  if (!content.is_ok()) return content.status();
  return Bytes(std::move(*content));
}

Status KeptEntries::decode(const Span& span, const Bytes& bytes, std::vector<raft::Entry>& entries) const {
  const auto damaged = [&](uint64_t offset) {
    return Status::data_loss("log segment " + segment_name(span.begin.segment) + " in " + directory_ +
                             " is damaged at offset " + std::to_string(span.begin.offset + offset));
  };
  const uint32_t salt = segment_salt(id_, span.begin.segment);
  uint32_t chain = span.begin.chain;
  for (size_t at = 0; at < bytes.size();) {
    const auto head = decode_frame_head(bytes.view().substr(at), salt, span.begin.offset + at);
    if (!head) return damaged(at);
    std::string_view body = bytes.view().substr(at + kFrameHeadBytes, head->body_bytes);
    chain = crc32c(chain, body);
    if (body.size() != head->body_bytes || chain != head->body_crc) return damaged(at);
    while (!body.empty()) {
      const Result<Record> record = decode_record(body);
      if (!record.is_ok()) return damaged(at);
      const auto* entry = std::get_if<EntryRecord>(&*record);
      if (entry == nullptr || entry->id.index < span.first || span.last < entry->id.index) continue;
      while (!entries.empty() && entry->id.index <= entries.back().index) entries.pop_back();
      const auto offset = static_cast<size_t>(entry->payload.data() - bytes.data());
      entries.push_back(
          {entry->id.term, entry->id.index, entry->kind, bytes.slice(offset, entry->payload.size())});
    }
    at += kFrameHeadBytes + head->body_bytes;
  }
  return entries.empty() || entries.back().index < span.first ? damaged(0) : Status::ok();
}

}  // namespace rallypoint::storage

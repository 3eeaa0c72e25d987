// Rows: the rows of a part of the state, on their way to the engine, with the digest of all of them.
//
// A key is two bytes for the table, the id of a job, and perhaps a zero and more. The rows of each job are
// counted for quotas, with fixed amounts for the texts for people (rendezvous/counted_bytes.h).
//
// Pure. Remembers two numbers per row.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "raft/base/keyed_hash.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/row_hash.h"
#include "storage/engine/engine.h"

namespace rallypoint::rendezvous {

class Rows {
 public:
  /// How the digest is made; only while there are no rows.
  void set_version(ClusterVersion version) { version_ = version; }
  void put(const std::string& key, std::string value) {
    note(key, value);
    batch_.put(key, std::move(value));
  }
  void erase(const std::string& key) {
    const auto it = notes_.find(key);
    if (it == notes_.end()) return;
    digest_ -= it->second.hash;
    count(key, -it->second.bytes);
    notes_.erase(it);
    batch_.erase(key);
  }
  /// It stands in the engine already.
  void loaded(std::string_view key, std::string_view value) { note(std::string(key), value); }
  void collect_changes(storage::WriteBatch& batch) { batch.append(std::move(batch_)); }
  void clear() {
    notes_.clear();
    bytes_by_job_.clear();
    batch_.clear();
    digest_ = 0;
  }
  [[nodiscard]] uint64_t digest() const { return digest_; }
  [[nodiscard]] size_t size() const { return notes_.size(); }
  [[nodiscard]] uint64_t bytes_of(std::string_view job) const {
    const auto it = bytes_by_job_.find(job);
    return it == bytes_by_job_.end() ? 0 : it->second;
  }

 private:
  struct Note {
    uint64_t hash = 0;
    uint64_t bytes = 0;
  };
  void note(const std::string& key, std::string_view value) {
    const std::string data = version_ >= since::kDigestsWithoutTexts ? without_texts(key, value) : std::string(value);
    const Note now{row_hash(key, data), kSmallRowBytes + key.size() + data.size() + counted_text_bytes(key, value)};
    const Note old = std::exchange(notes_[key], now);
    digest_ += now.hash - old.hash;
    count(key, now.bytes - old.bytes);
  }
  /// Unsigned numbers: taking out is adding the complement.
  void count(std::string_view key, uint64_t bytes) {
    if (bytes == 0) return;
    const std::string_view job = key.substr(2, key.find('\0') - 2);
    auto it = bytes_by_job_.find(job);
    if (it == bytes_by_job_.end()) it = bytes_by_job_.emplace(job, 0).first;
    it->second += bytes;
    if (it->second == 0) bytes_by_job_.erase(it);
  }

  std::unordered_map<std::string, Note, KeyedHash> notes_;
  std::map<std::string, uint64_t, std::less<>> bytes_by_job_;
  storage::WriteBatch batch_;
  uint64_t digest_ = 0;
  ClusterVersion version_ = ClusterVersion::k1;
};

}  // namespace rallypoint::rendezvous

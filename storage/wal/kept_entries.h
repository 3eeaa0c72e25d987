// KeptEntries: reads entries back from the log's files, for a follower that lacks more than the memory holds.
//
// A segment that recovery no longer needs moves to the folder `kept` while a follower needs it. No release
// reads that folder at a start, so it makes no start slower, and Wal::open() removes it.
//
// The Wal tells it what it writes. Any thread may call read(), remove_next() and remove_retired(), and all
// else belongs to the Wal's owner.
#pragma once

#include <cstdint>
#include <deque>
#include <mutex>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "raft/types.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

class KeptEntries {
 public:
  static constexpr const char* kFolderName = "kept";

  /// Where a frame begins.
  struct Place {
    uint64_t segment = 0;
    uint64_t offset = 0;
    uint32_t chain = 0;  ///< the checksum of the frame before it
  };

  KeptEntries(FileSystem& file_system, std::string directory, DirectoryId id)
      : file_system_(file_system), directory_(std::move(directory)), id_(id) {}

  /// The durable entries from `first` on: at least one, at most up to `last`, and about `bytes` of them.
  /// NotFound: they are gone. DataLoss: their file is damaged.
  [[nodiscard]] Result<std::vector<raft::Entry>> read(Index first, Index last, size_t bytes) const;

  /// The entry is in the frame at `frame`, and replaces all earlier entries from its index on.
  void add(Index index, const Place& frame);
  /// The frame that was named last ends at this offset.
  void end_frame(uint64_t end);
  /// Entries up to `index` will not be read any more.
  void forget_to(Index index);
  /// Recovery no longer needs this segment, which is the oldest of the log. It does not touch the disk.
  void retire(uint64_t number, uint64_t bytes);
  /// Of the retired segments that are still in the log's folder.
  [[nodiscard]] uint64_t retired_bytes() const;
  /// Takes all retired segments out of the log's folder. It deletes those in which Raft needs no entry. If
  /// one cannot be moved, it stays with all later ones. Every later call repeats an error.
  Status remove_retired();
  /// The same for one segment. It also deletes one moved file that is not needed any more. Returns whether to
  /// call it again.
  Result<bool> remove_next();
  /// Deletes what an earlier process has kept.
  Status remove_leftovers();

 private:
  /// Consecutive frames of one segment, which are read together.
  struct Span {
    Index first, last;
    Place begin;
    uint64_t end = 0;
  };

  struct Retired {
    uint64_t number = 0, bytes = 0;
  };

  /// These two require removal_mutex_, and return whether a segment has left the log's folder.
  Result<bool> take_oldest_retired();
  Result<bool> take_segment(uint64_t number);
  [[nodiscard]] std::string folder() const { return directory_ + "/" + kFolderName; }
  [[nodiscard]] bool is_needed(uint64_t segment) const;
  [[nodiscard]] Result<Bytes> read_bytes(const Span& span) const;
  Status decode(const Span& span, const Bytes& bytes, std::vector<raft::Entry>& entries) const;

  FileSystem& file_system_;
  const std::string directory_;
  const DirectoryId id_;
  mutable std::mutex mutex_;  ///< guards the next three
  std::deque<Retired> retired_;
  std::deque<Span> spans_;
  size_t open_spans_ = 0;     ///< so many at the end have entries in a frame whose end is not known yet
  std::mutex removal_mutex_;  ///< guards the rest; it is taken before mutex_, and held while the disk works
  Status removal_failure_;
  std::deque<uint64_t> moved_;  ///< the segments in folder()
};

}  // namespace rallypoint::storage

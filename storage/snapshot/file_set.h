// A snapshot that consists of an engine's own files. Neither end handles a row, and the receiver writes each
// byte once. Only members of cluster version 6 that can read each other's engine files exchange it.
//
//   stream = "RALLYDIR" list_bytes:u32 list crc:u32 content*        a content for each file, in the list's
//   order list   = (name_bytes:u32 file_bytes:u64 name)*
//
// Numbers are little-endian, and crc is the CRC32C of all before it. The engine's checksums cover the
// contents.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

inline constexpr std::string_view kFileSetMagic = "RALLYDIR";

struct ListedFile {
  std::string name;
  uint64_t bytes = 0;
};

/// Gives the files of a folder as one stream. They must not change meanwhile.
class FileSetReader {
 public:
  static Result<FileSetReader> open(FileSystem& file_system, std::string folder);

  [[nodiscard]] uint64_t bytes() const { return ends_.back(); }
  /// Fewer than `count` bytes only at the end of the stream.
  [[nodiscard]] Result<std::string> read(uint64_t offset, size_t count) const;

 private:
  FileSetReader(FileSystem& file_system, std::string folder, std::vector<ListedFile> files);

  FileSystem* file_system_;
  std::string folder_;
  std::vector<ListedFile> files_;
  std::string head_;
  std::vector<uint64_t> ends_;  ///< in the stream: of the head, and then of each file
};

/// Writes such a stream into an empty folder. After an error it is of no more use.
class FileSetWriter {
 public:
  FileSetWriter(FileSystem& file_system, std::string folder)
      : file_system_(file_system), folder_(std::move(folder)) {}

  /// DataLoss: the stream is malformed.
  Status append(std::string_view data);
  /// Makes the files durable. DataLoss: the stream is cut short.
  Status finish();

 private:
  Status take_head(std::string_view& data);
  Status take_content(std::string_view& data);

  FileSystem& file_system_;
  std::string folder_;
  std::string head_;
  bool has_list_ = false;
  std::vector<ListedFile> files_;
  size_t finished_files_ = 0;
  std::unique_ptr<File> file_;
  uint64_t written_bytes_ = 0, synced_bytes_ = 0;  ///< of file_
};

}  // namespace rallypoint::storage

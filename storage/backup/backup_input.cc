#include "storage/backup/backup_input.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>
#include <zstd.h>

#include <cerrno>
#include <cstdlib>
#include <string_view>
#include <system_error>
#include <utility>

#include "storage/fs/disk_budget.h"
#include "storage/fs/etcd_marker_file.h"

namespace rallypoint::storage {
namespace {

constexpr size_t kInputPieceBytes = 256 << 10;

std::string errno_text() {
  return std::generic_category().message(errno);
}

std::string path_of_descriptor(int descriptor) {
  return "/proc/self/fd/" + std::to_string(descriptor);
}

bool is_gzip(std::string_view head) {
  return head.starts_with("\x1f\x8b");
}

/// pzstd begins with a skippable frame (RFC 8878 3.1.2).
bool is_zstd(std::string_view head) {
  return head.starts_with("\x28\xb5\x2f\xfd") ||
         (head.size() >= 4 && (head[0] & 0xf0) == 0x50 && head.substr(1, 3) == "\x2a\x4d\x18");
}

/// Like a dump (storage/snapshot/snapshot_file.h) or a database (storage/snapshot/etcd_database.h).
bool begins_like_a_backup(std::string_view head) {
  return head.starts_with("RALLYSNP") ||
         (head.size() > 16 && head.substr(16).starts_with("\xed\xda\x0c\xed"));
}

Status refuse_other_packing(const std::string& name, std::string_view head) {
  struct Packing {
    const char* name;
    size_t offset;
    std::string_view magic;
  };
  constexpr Packing kOthers[] = {{"xz", 0, "\xfd\x37zXZ"},
                                 {"bzip2", 0, "BZh"},
                                 {"lz4", 0, "\x04\x22\x4d\x18"},
                                 {"zip", 0, "PK\x03\x04"},
                                 {"tar", 257, "ustar"}};
  for (const Packing& other : kOthers)
    if (head.size() > other.offset && head.substr(other.offset).starts_with(other.magic) &&
        !begins_like_a_backup(head))
      return Status::failed_precondition(name + " is packed with " + other.name +
                                         "; unpack it first, because only gzip and zstd are read directly");
  return Status::ok();
}

/// Reads a descriptor from front to back, and unpacks it.
class Unpacker {
 public:
  Unpacker(int input, const std::string& name) : input_(input), name_(name) {}
  Unpacker(const Unpacker&) = delete;
  Unpacker& operator=(const Unpacker&) = delete;
  ~Unpacker() {
    if (kind_ == Kind::kGzip) inflateEnd(&gzip_);
    ZSTD_freeDCtx(zstd_);
  }

  Status begin() {
    RALLY_RETURN_IF_ERROR(read_more());
    if (is_gzip(unread_)) {
      kind_ = Kind::kGzip;
      const int result = inflateInit2(&gzip_, MAX_WBITS + 16);  // 16 asks for gzip's header.
      RALLY_CHECK(result == Z_OK, "result", result);
    } else if (is_zstd(unread_)) {
      kind_ = Kind::kZstd;
      zstd_ = ZSTD_createDCtx();
      // `zstd --long` needs a larger window than the default allows.
      ZSTD_DCtx_setParameter(zstd_, ZSTD_d_windowLogMax,
                             ZSTD_dParam_getBounds(ZSTD_d_windowLogMax).upperBound);
    }
    return Status::ok();
  }
  [[nodiscard]] bool is_compressed() const { return kind_ != Kind::kPlain; }

  /// Returns kInputPieceBytes, and less only at the end.
  Result<std::string> next() {
    std::string piece(kInputPieceBytes, '\0');
    size_t filled = 0;
    while (filled < piece.size()) {
      if (unread_.empty()) RALLY_RETURN_IF_ERROR(read_more());
      const bool has_ended = unread_.empty();
      if (has_ended && !is_in_frame_) break;
      const Result<size_t> made = decode(piece.data() + filled, piece.size() - filled);
      if (!made.is_ok()) return made.status();
      if (has_ended && *made == 0 && is_in_frame_) return damaged("it ends too early");
      filled += *made;
    }
    piece.resize(filled);
    return piece;
  }

 private:
  enum class Kind : uint8_t { kPlain, kGzip, kZstd };

  [[nodiscard]] Status damaged(const std::string& why) const {
    return Status::data_loss(name_ + " is damaged: " + (kind_ == Kind::kGzip ? "gzip" : "zstd") +
                             " can't unpack it (" + why + "); use another backup");
  }

  Status read_more() {
    size_t filled = 0;
    while (filled < buffer_.size()) {
      const ssize_t count = ::read(input_, buffer_.data() + filled, buffer_.size() - filled);
      if (count == 0) break;
      if (count < 0 && errno != EINTR)
        return Status::failed_precondition("can't read " + name_ + ": " + errno_text());
      if (count > 0) filled += static_cast<size_t>(count);
    }
    unread_ = std::string_view(buffer_).substr(0, filled);
    return Status::ok();
  }

  Result<size_t> decode(char* out, size_t room) {
    if (kind_ == Kind::kGzip) return decode_gzip(out, room);
    if (kind_ == Kind::kZstd) return decode_zstd(out, room);
    const size_t count = unread_.copy(out, room);
    unread_.remove_prefix(count);
    return count;
  }

  /// Like gzip itself, it takes several members in a row, and zeros behind them.
  Result<size_t> decode_gzip(char* out, size_t room) {
    while (!is_in_frame_ && unread_.starts_with('\0')) unread_.remove_prefix(1);
    if (!is_in_frame_ && unread_.empty()) return size_t{0};
    gzip_.next_in = reinterpret_cast<Bytef*>(const_cast<char*>(unread_.data()));
    gzip_.avail_in = static_cast<uInt>(unread_.size());
    gzip_.next_out = reinterpret_cast<Bytef*>(out);
    gzip_.avail_out = static_cast<uInt>(room);
    const int result = inflate(&gzip_, Z_NO_FLUSH);
    if (result != Z_OK && result != Z_STREAM_END && result != Z_BUF_ERROR)
      return damaged(gzip_.msg != nullptr ? gzip_.msg : zError(result));
    unread_.remove_prefix(unread_.size() - gzip_.avail_in);
    const size_t made = room - gzip_.avail_out;
    is_in_frame_ = result != Z_STREAM_END;
    if (!is_in_frame_) inflateReset(&gzip_);
    return made;
  }

  Result<size_t> decode_zstd(char* out, size_t room) {
    ZSTD_inBuffer from{unread_.data(), unread_.size(), 0};
    ZSTD_outBuffer to{out, room, 0};
    const size_t result = ZSTD_decompressStream(zstd_, &to, &from);
    if (ZSTD_isError(result) != 0) return damaged(ZSTD_getErrorName(result));
    unread_.remove_prefix(from.pos);
    is_in_frame_ = result != 0;
    return to.pos;
  }

  const int input_;
  const std::string& name_;
  std::string buffer_ = std::string(kInputPieceBytes, '\0');
  std::string_view unread_;
  Kind kind_ = Kind::kPlain;
  bool is_in_frame_ = false;  ///< The input must not end here.
  z_stream gzip_ = {};
  ZSTD_DCtx* zstd_ = nullptr;
};

bool write_whole(int descriptor, std::string_view bytes) {
  while (!bytes.empty()) {
    const ssize_t written = ::write(descriptor, bytes.data(), bytes.size());
    if (written < 0 && errno != EINTR) return false;
    if (written > 0) bytes.remove_prefix(static_cast<size_t>(written));
  }
  return true;
}

}  // namespace

BackupInput::BackupInput(const std::string& name)
    : name_(name == "-" ? "the standard input" : name),
      path_(name == "-" ? path_of_descriptor(STDIN_FILENO) : name) {}

BackupInput::~BackupInput() {
  if (must_remove_) ::unlink(path_.c_str());
  if (temporary_ >= 0) ::close(temporary_);
}

Result<std::unique_ptr<BackupInput>> BackupInput::open(const std::string& name,
                                                       const std::vector<std::string>& folders) {
  const int input = name == "-" ? ::dup(STDIN_FILENO) : ::open(name.c_str(), O_RDONLY | O_NOCTTY | O_CLOEXEC);
  if (input < 0) return Status::failed_precondition("can't read " + name + ": " + errno_text());
  std::unique_ptr<BackupInput> backup(new BackupInput(name));
  const Status status = backup->unpack(input, folders);
  ::close(input);
  if (!status.is_ok()) return status;
  return backup;
}

Result<std::unique_ptr<BackupInput>> BackupInput::create(const std::string& name,
                                                         const std::vector<std::string>& folders) {
  std::unique_ptr<BackupInput> backup(new BackupInput(name));
  RALLY_RETURN_IF_ERROR(backup->create_temporary(folders));
  return backup;
}

Status BackupInput::append(std::string_view bytes) {
  const auto written = static_cast<uint64_t>(::lseek(temporary_, 0, SEEK_CUR));
  const bool has_room =
      DiskBudget::of(path_of_descriptor(temporary_)).free_bytes >= written + 2 * bytes.size();
  if (has_room && write_whole(temporary_, bytes)) return Status::ok();
  return Status::failed_precondition("can't write a temporary copy of " + name_ + ": " +
                                     (has_room ? errno_text() : "the disk has too little room"));
}

Status BackupInput::unpack(int input, const std::vector<std::string>& folders) {
  if (::isatty(input) == 1)
    return Status::failed_precondition(name_ + " is a terminal; pipe a backup into it, or name a file");
  struct stat file{};
  const bool can_be_opened_again = ::fstat(input, &file) == 0 && S_ISREG(file.st_mode) &&
                                   ::lseek(input, 0, SEEK_CUR) == 0 && ::access(path_.c_str(), R_OK) == 0;
  if (is_marker_link(path_)) return Status::data_loss(refuse_marker(name_).message());
  Unpacker unpacker(input, name_);
  RALLY_RETURN_IF_ERROR(unpacker.begin());
  Result<std::string> piece = unpacker.next();
  if (!piece.is_ok()) return piece.status();
  RALLY_RETURN_IF_ERROR(refuse_other_packing(name_, *piece));
  if (piece->starts_with(kMarkerFirstLine)) return Status::data_loss(refuse_marker(name_).message());
  if (can_be_opened_again && !unpacker.is_compressed()) return Status::ok();

  if (piece->empty())
    return Status::data_loss(name_ + " is empty; check the command that should have written the backup");
  // Endless input of another kind must not fill the disk.
  if (!begins_like_a_backup(*piece)) return Status::data_loss(name_ + " is damaged, or no snapshot");
  RALLY_RETURN_IF_ERROR(create_temporary(folders));
  for (; piece.is_ok() && !piece->empty(); piece = unpacker.next())
    if (!write_whole(temporary_, *piece))
      return Status::failed_precondition("can't write a temporary copy of " + name_ + ": " + errno_text() +
                                         "; it needs room for the unpacked backup");
  return piece.status();
}

Status BackupInput::create_temporary(const std::vector<std::string>& folders) {
  std::string errors;
  for (const std::string& folder : folders) {
    std::string path = folder + "/rallypoint-backup-XXXXXX";
    temporary_ = ::mkostemp(path.data(), O_CLOEXEC);
    if (temporary_ < 0) {
      errors.append(errors.empty() ? "" : ", ").append(folder).append(": ").append(errno_text());
      continue;
    }
    // A file without a name disappears however the process ends. It can be opened only through /proc.
    const std::string unnamed = path_of_descriptor(temporary_);
    must_remove_ = ::access(unnamed.c_str(), R_OK) != 0 || ::unlink(path.c_str()) != 0;
    path_ = must_remove_ ? path : unnamed;
    return Status::ok();
  }
  return Status::failed_precondition("can't make a temporary copy of " + name_ + " (" + errors +
                                     "); name a plain file");
}

Status BackupInput::with_users_name(const Status& status) const {
  if (status.is_ok() || path_ == name_) return status;
  std::string text = status.message();
  for (size_t at = text.find(path_); at != std::string::npos; at = text.find(path_, at + name_.size()))
    text.replace(at, path_.size(), name_);
  return {status.code(), std::move(text)};
}

}  // namespace rallypoint::storage

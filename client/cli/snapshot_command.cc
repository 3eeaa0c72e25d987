// snapshot save and status. (snapshot restore is the server's: server/startup/restore.h.)
#include <fcntl.h>
#include <fmt/format.h>
#include <openssl/evp.h>
#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <cstdio>
#include <cstring>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/text.h"
#include "raft/base/crc32c.h"
#include "storage/fs/posix_file_system.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/saved_snapshot.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::client::cli {
namespace {

/// The SHA-256 of everything but the last 32 bytes, and these, however the bytes come in pieces.
class TrailingDigest {
 public:
  static constexpr size_t kSize = 32;
  TrailingDigest() : digest_(EVP_MD_CTX_new(), EVP_MD_CTX_free) { EVP_DigestInit_ex(digest_.get(), EVP_sha256(), nullptr); }
  void add(std::string_view bytes) {
    tail_ += bytes;
    if (tail_.size() <= kSize) return;
    EVP_DigestUpdate(digest_.get(), tail_.data(), tail_.size() - kSize);
    tail_.erase(0, tail_.size() - kSize);
  }
  [[nodiscard]] bool matches() {
    std::string sum(kSize, '\0');
    EVP_DigestFinal_ex(digest_.get(), reinterpret_cast<unsigned char*>(sum.data()), nullptr);
    return sum == tail_;
  }

 private:
  std::unique_ptr<EVP_MD_CTX, void (*)(EVP_MD_CTX*)> digest_;
  std::string tail_;
};

/// A file that gets its name only when it is whole and on the disk.
class NewFile {
 public:
  explicit NewFile(std::string path) : path_(std::move(path)), part_(path_ + ".part"), fd_(::open(part_.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600)) {
    if (fd_ < 0) fail("open");
  }
  ~NewFile() {
    if (fd_ >= 0) ::close(fd_), ::unlink(part_.c_str());
  }
  NewFile(const NewFile&) = delete;
  NewFile& operator=(const NewFile&) = delete;

  void write(std::string_view bytes) {
    while (status_.is_ok() && !bytes.empty()) {
      const ssize_t written = ::write(fd_, bytes.data(), bytes.size());
      if (written < 0 && errno == EINTR) continue;
      if (written < 0) return fail("write");
      bytes.remove_prefix(static_cast<size_t>(written));
    }
  }
  Status finish() {
    if (status_.is_ok() && ::fsync(fd_) != 0) fail("sync");
    if (status_.is_ok() && ::rename(part_.c_str(), path_.c_str()) != 0) fail("rename");
    if (status_.is_ok()) ::close(std::exchange(fd_, -1));
    return status_;
  }
  [[nodiscard]] const Status& status() const { return status_; }

 private:
  void fail(const char* what) { status_ = Status::internal(fmt::format("can't {} {}: {}", what, part_, std::strerror(errno))); }
  std::string path_, part_;
  int fd_;
  Status status_;
};

/// On a terminal: a line that is written over; else a line every few seconds.
class Progress {
 public:
  explicit Progress(std::ostream& err) : err_(err), terminal_(::isatty(STDERR_FILENO) == 1) {}
  void show(uint64_t done, uint64_t left) {
    const auto now = std::chrono::steady_clock::now();
    if (now - last_ < (terminal_ ? std::chrono::milliseconds(200) : std::chrono::milliseconds(5000))) return;
    last_ = now;
    const uint64_t all = std::max<uint64_t>(done + left, 1);
    err_ << (terminal_ ? "\r" : "") << fmt::format("{} of {} ({} %)", size_text(done), size_text(all), done * 100 / all) << (terminal_ ? "   " : "\n") << std::flush;
    shown_ = terminal_;
  }
  ~Progress() {
    if (shown_) err_ << "\r\033[K" << std::flush;
  }

 private:
  std::ostream& err_;
  bool terminal_, shown_ = false;
  std::chrono::steady_clock::time_point last_ = std::chrono::steady_clock::now();
};

Run declare_save(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("snapshot save expects one argument", "The file to write, e.g.: rallypoint snapshot save backup.db");
    const std::string& path = c.arguments[0];
    NewFile file(path);
    if (!file.status().is_ok()) return {kExitIo, file.status().message(), {}};
    TrailingDigest digest;
    uint64_t bytes = 0;
    std::optional<Status> ended;
    Session& session = c.session();
    session.catch_signals();
    {
      Progress progress(c.err);
      const auto stream = session.channel().open("/etcdserverpb.Maintenance/Snapshot", etcdserverpb::SnapshotRequest().SerializeAsString(), {}, {[&](std::string_view message) {
        etcdserverpb::SnapshotResponse part;
        if (!part.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
        file.write(part.blob());
        digest.add(part.blob());
        bytes += part.blob().size();
        progress.show(bytes, part.remaining_bytes());
      }, [&](Status status) { ended = std::move(status); }});
      stream->close_sending();
      session.run_until([&] { return ended.has_value() || !file.status().is_ok(); });
    }
    if (!file.status().is_ok()) return {kExitIo, file.status().message(), {}};
    if (session.interrupted()) return {kExitInterrupted, "interrupted; nothing was saved", {}};
    if (!ended->is_ok()) return c.failed(*ended);
    if (!digest.matches()) return {kExitIo, "what came is not what was sent: its SHA-256 does not match; nothing was saved", "Try once more."};
    if (Status status = file.finish(); !status.is_ok()) return {kExitIo, status.message(), {}};
    if (c.printer.is_json()) c.out << fmt::format("{{\"path\":{},\"bytes\":{}}}\n", go_quoted(path), bytes);
    else c.out << "Snapshot saved at " << path << '\n';
    return {};
  };
}

/// As etcdctl's: the hash is over all rows, each version of a key counts as a key, and so does what is no key.
Run declare_status(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("snapshot status requires exactly one argument", "The file, e.g.: rallypoint snapshot status backup.db");
    storage::PosixFileSystem files;
    if (const auto is_etcds = storage::EtcdDatabase::is_one(files, c.arguments[0]); is_etcds.is_ok() && *is_etcds)
      return {kExitError, c.arguments[0] + " is a snapshot of etcd", "rallypoint snapshot restore takes it; etcdctl snapshot status says what is in it."};
    const auto dump_bytes = storage::check_saved_snapshot(files, c.arguments[0]);
    if (!dump_bytes.is_ok()) return {kExitError, dump_bytes.status().message(), {}};
    SnapshotStatus found;
    const auto info = storage::read_snapshot(files, c.arguments[0], [&](std::string_view key, std::string_view value) {
      found.hash = crc32c(crc32c(found.hash, key), value);
      if (key == mvcc::kMetaRow && value.size() >= 8) found.revision = static_cast<int64_t>(mvcc::big_endian_at(value, 0, 8));
      return Status::ok();
    }, *dump_bytes);
    if (!info.is_ok()) return {kExitError, info.status().message(), {}};
    found.keys = static_cast<int64_t>(info->rows);
    found.bytes = static_cast<int64_t>(info->bytes);
    return printed(c.printer.snapshot_status(found));
  };
}

}  // namespace

std::vector<Command> snapshot_commands() {
  return {{"snapshot save", "<file>", "Saves all there is to a file.", "Its SHA-256 is checked. `rallypoint snapshot restore <file> --data-dir <new>` makes a cluster of it.",
           "rallypoint snapshot save backup.db", declare_save, "Cluster"},
          {"snapshot status", "<file>", "Checks a saved file and says what is in it.", "Its hash, its revision, how many rows it has and how large they are.",
           "rallypoint snapshot status backup.db -w table", declare_status, "Cluster"}};
}

}  // namespace rallypoint::client::cli

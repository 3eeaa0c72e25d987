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
  TrailingDigest() : digest_(EVP_MD_CTX_new(), EVP_MD_CTX_free) {
    EVP_DigestInit_ex(digest_.get(), EVP_sha256(), nullptr);
  }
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
  explicit NewFile(std::string path)
      : path_(std::move(path)),
        part_(path_ + ".part"),
        fd_(::open(part_.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600)) {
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
  void fail(const char* what) {
    status_ = Status::internal(fmt::format("can't {} {}: {}", what, part_, std::strerror(errno)));
  }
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
    err_ << (terminal_ ? "\r" : "")
         << fmt::format("{} of {} ({} %)", size_text(done), size_text(all), done * 100 / all)
         << (terminal_ ? "   " : "\n") << std::flush;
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

/// One attempt to receive a snapshot. An incomplete file is removed with it.
struct Download {
  explicit Download(const std::string& path) : file(path) {}

  /// Returns the status of the stream, or Cancelled after a signal or an error of the file.
  Status receive(Context& c) {
    Progress progress(c.err);
    std::optional<Status> ended;
    const auto on_message = [&](std::string_view message) {
      etcdserverpb::SnapshotResponse part;
      if (!part.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
      file.write(part.blob());
      digest.add(part.blob());
      bytes += part.blob().size();
      progress.show(bytes, part.remaining_bytes());
    };
    const auto stream =
        c.session().channel().open("/etcdserverpb.Maintenance/Snapshot", {}, {},
                                   {on_message, [&](Status status) { ended = std::move(status); }});
    stream->send({});  // open() sends no empty message.
    stream->close_sending();
    c.session().run_until([&] { return ended.has_value() || !file.status().is_ok(); });
    return ended.value_or(Status(Code::kCancelled, "interrupted; nothing was saved"));
  }

  NewFile file;
  TrailingDigest digest;
  uint64_t bytes = 0;
};

Outcome file_failed(const Status& status) {
  return {kExitIo, status.message(), "Choose a file in a writable directory with enough free space."};
}

Outcome keep_download(Context& c, Download& download, const std::string& path) {
  if (!download.digest.matches())
    return {kExitIo, "the received snapshot is damaged: its SHA-256 does not match; nothing was saved",
            "Run the command again."};
  if (Status status = download.file.finish(); !status.is_ok()) return file_failed(status);
  if (c.printer.is_json())
    c.out << fmt::format("{{\"path\":{},\"bytes\":{}}}\n", go_quoted(path), download.bytes);
  else
    c.out << "Snapshot saved at " << path << '\n';
  return {};
}

/// A transfer that breaks starts again from its first byte. After this many restarts the command fails.
constexpr int kDownloadRestartsMax = 3;

Outcome save_snapshot(Context& c) {
  if (c.arguments.size() != 1)
    return Outcome::bad_arguments("snapshot save expects one argument",
                                  "Name the file to write, e.g.: rallypoint snapshot save backup.db");
  Session& session = c.session();
  session.catch_signals();
  Instant deadline = session.channel().now() + c.global.command_timeout;
  for (int restarts = 0;; session.pause(kReopenPause)) {
    Download download(c.arguments[0]);
    const Status status = download.receive(c);
    if (!download.file.status().is_ok()) return file_failed(download.file.status());
    if (status.is_ok()) return keep_download(c, download, c.arguments[0]);
    if (download.bytes > 0) {
      ++restarts;
      deadline = session.channel().now() + c.global.command_timeout;
    }
    if (status.code() != Code::kUnavailable || restarts > kDownloadRestartsMax ||
        session.channel().now() >= deadline)
      return c.failed(status);
  }
}

/// As etcdctl's: the hash is over all rows, each version of a key counts as a key, and so does what is no
/// key.
Run declare_status(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (c.arguments.size() != 1)
      return Outcome::bad_arguments("snapshot status requires exactly one argument",
                                    "Name the file, e.g.: rallypoint snapshot status backup.db");
    storage::PosixFileSystem files;
    if (const auto is_etcds = storage::EtcdDatabase::is_one(files, c.arguments[0]);
        is_etcds.is_ok() && *is_etcds)
      return {kExitError, c.arguments[0] + " is a snapshot of etcd",
              "Inspect it with `etcdctl snapshot status`, or import it with `rallypoint snapshot restore`."};
    const auto dump_bytes = storage::check_saved_snapshot(files, c.arguments[0]);
    if (!dump_bytes.is_ok()) return {kExitError, dump_bytes.status().message(), {}};
    SnapshotStatus found;
    const auto info = storage::read_snapshot(
        files, c.arguments[0],
        [&](std::string_view key, std::string_view value) {
          found.hash = crc32c(crc32c(found.hash, key), value);
          if (key == mvcc::kMetaRow && value.size() >= 8)
            found.revision = static_cast<int64_t>(mvcc::big_endian_at(value, 0, 8));
          return Status::ok();
        },
        *dump_bytes);
    if (!info.is_ok()) return {kExitError, info.status().message(), {}};
    found.keys = static_cast<int64_t>(info->rows);
    found.bytes = static_cast<int64_t>(info->bytes);
    return printed(c.printer.snapshot_status(found));
  };
}

}  // namespace

std::vector<Command> snapshot_commands() {
  return {{"snapshot save", "<file>", "Saves a backup of the cluster to a file.",
           "The file appears only when it is complete and its SHA-256 is correct. If the member fails, the "
           "transfer starts again.",
           "rallypoint snapshot save backup.db", without_options<save_snapshot>, "Cluster"},
          {"snapshot status", "<file>", "Verifies a backup and describes it.",
           "Columns: hash, revision, number of rows, size.", "rallypoint snapshot status backup.db -w table",
           declare_status, "Cluster", Reach::kLocal},
          {"snapshot restore", "<file>", "Creates a data directory from a backup.",
           "It takes the server's options for the name, data directory and peers of the new member.",
           "rallypoint snapshot restore backup.db --data-dir restored", nullptr, "Cluster", Reach::kLocal},
          {"leave-out", "<entry.step>", "Leaves out a step of the log that crashes all members.",
           "It takes the options of the stopped member.", "rallypoint leave-out 1234.1 --data-dir data", nullptr,
           "Cluster", Reach::kLocal}};
}

}  // namespace rallypoint::client::cli

// snapshot save and status. (snapshot restore is the server's: server/startup/restore.h.)
#include <fmt/format.h>
#include <openssl/evp.h>
#include <unistd.h>

#include <chrono>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/text.h"
#include "raft/base/crc32c.h"
#include "storage/fs/posix_file_system.h"
#include "storage/fs/replaced_file.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/saved_snapshot.h"
#include "storage/snapshot/snapshot_file.h"
#include "storage/snapshot/snapshot_transfer.h"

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
  explicit Download(const std::string& path) : file(path, 0600) {}

  /// Returns the status of the stream, or Cancelled after a signal or an error of the file.
  Status receive(Context& c) {
    Progress progress(c.err);
    std::optional<Status> ended;
    const auto on_message = [&](std::string_view message) {
      etcdserverpb::SnapshotResponse part;
      if (!part.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
      if (bytes == 0) member = c.session().channel().endpoint();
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

  storage::ReplacedFile file;
  TrailingDigest digest;
  uint64_t bytes = 0;
  std::string member;  ///< The endpoint that sent them.
};

Outcome file_failed(const Status& status) {
  return {kExitIo, status.message(),
          "Choose a regular file or a new name, in a writable directory with enough free space."};
}

/// Each cluster has applied at least the entry of its first leader, even if it has no keys. Members of
/// earlier releases also send a snapshot before they have applied anything.
bool is_of_member_without_data(const storage::SnapshotPoint& point) {
  return point.index.value() == 0;
}

/// Unavailable: the member has no data. DataLoss: the file is no backup.
Status check_download(Download& download) {
  if (!download.digest.matches())
    return Status::data_loss("the received snapshot is damaged: its SHA-256 does not match");
  storage::PosixFileSystem files;
  const std::string& path = download.file.temporary_path();
  if (const auto is_etcds = storage::EtcdDatabase::is_one(files, path); is_etcds.is_ok() && *is_etcds)
    return Status::ok();
  const auto reader = storage::SnapshotReader::open(files, path);
  if (reader.is_ok() && is_of_member_without_data((*reader)->point()))
    return Status::unavailable("the member has no data yet");
  // The format of a later release can't be read here, but it can be saved.
  if (reader.is_ok() || reader.status().code() == Code::kFailedPrecondition) return Status::ok();
  return Status::data_loss(fmt::format("the {} received bytes are not a snapshot", download.bytes));
}

Outcome keep_download(Context& c, Download& download, const std::string& path) {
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
  Words endpoints = c.global.endpoints;
  for (int restarts = 0;; session.pause(kReopenPause)) {
    Download download(c.arguments[0]);
    if (!download.file.status().is_ok()) return file_failed(download.file.status());
    const Status status = download.receive(c);
    if (!download.file.status().is_ok()) return file_failed(download.file.status());
    if (status.is_ok()) {
      const Status checked = check_download(download);
      if (checked.is_ok()) return keep_download(c, download, c.arguments[0]);
      const std::string error = checked.message() + "; nothing was saved";
      if (checked.code() != Code::kUnavailable) return {kExitIo, error, "Run the command again."};
      if (std::erase(endpoints, download.member) == 0 || endpoints.empty())
        return {kExitError, error, "Wait until it has caught up, or name another member in --endpoints."};
      session.channel().set_endpoints(endpoints);
      continue;
    }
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
    if (is_of_member_without_data(info->point))
      return {kExitError, c.arguments[0] + " is not a backup: it was saved from a member that had no data",
              "Use an earlier backup, or save a new one from a member that has caught up."};
    found.keys = static_cast<int64_t>(info->rows);
    found.bytes = static_cast<int64_t>(info->bytes);
    return printed(c.printer.snapshot_status(found));
  };
}

}  // namespace

std::vector<Command> snapshot_commands() {
  return {{"snapshot save", "<file>", "Saves a backup of the cluster to a file.",
           "The file appears only when it is complete and its SHA-256 is correct. If the member fails, the "
           "transfer starts again. A symbolic link to a file is followed. Devices, pipes and directories are "
           "refused.",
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

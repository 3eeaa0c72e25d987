// snapshot save and status. (snapshot restore is the server's: server/lifecycle/recovery/restore.h.)
#include <fmt/format.h>
#include <openssl/evp.h>
#include <sys/stat.h>
#include <unistd.h>

#include <csignal>
#include <filesystem>
#include <memory>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/progress_line.h"
#include "client/cli/text.h"
#include "client/cli/visible_stream.h"
#include "raft/base/typed_text.h"
#include "storage/backup/backup.h"
#include "storage/backup/backup_input.h"
#include "storage/fs/bucket.h"
#include "storage/fs/memory_file_system.h"
#include "storage/fs/posix_file_system.h"
#include "storage/fs/replaced_file.h"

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

/// FailedPrecondition: this program can't tell whether the file can be restored.
Result<storage::BackupInfo> check_backup(const Context& c, const std::string& path, const std::function<bool()>& is_cancelled) {
  if (c.program.check_backup == nullptr) return Status::failed_precondition("this program can't decode a state");
  storage::PosixFileSystem files;
  return c.program.check_backup(files, path, is_cancelled);
}

/// For the file that `snapshot save` has just received. A signal ends the check.
Status check_received(Context& c, const std::string& path) {
  constexpr uint64_t kStepsPerPoll = 256;
  uint64_t steps = 0;
  const auto is_interrupted = [&] {
    if (++steps % kStepsPerPoll == 0) c.session().loop().poll();
    return c.session().interrupted();
  };
  const Status status = check_backup(c, path, is_interrupted).status();
  // A backup of etcd serves etcd, even if we can't import it.
  storage::PosixFileSystem files;
  const auto head = storage::identify_backup(files, path);
  const bool is_etcds = head.is_ok() && head->format == storage::BackupFormat::kSavedByEtcd;
  return is_etcds && status.code() == Code::kDataLoss ? Status::failed_precondition(status.message()) : status;
}

Words temporary_folders(const Context& c, Words usual) {
  if (const std::string named = c.variable("TMPDIR"); !named.empty()) usual.insert(usual.begin(), named);
  return usual;
}

/// Where one attempt puts the bytes of a snapshot. They are not a backup until finish() has succeeded.
class SaveTarget {
 public:
  virtual ~SaveTarget() = default;
  virtual void write(std::string_view bytes) = 0;
  /// The first error, with its remedy.
  [[nodiscard]] virtual std::optional<Outcome> failure() const = 0;
  /// False if bytes have left that can't be taken back.
  [[nodiscard]] virtual bool can_start_again() const { return true; }
  /// Reads the head of what was written. FailedPrecondition: that is not possible.
  virtual Result<storage::BackupHead> identify() = 0;
  /// Decodes what was written. DataLoss: it can't be restored. FailedPrecondition: that is not known.
  virtual Status verify() = 0;
  virtual Outcome finish(uint64_t bytes) = 0;
};

Outcome report_saved(Context& c, const std::string& path, uint64_t bytes) {
  if (c.printer.is_json())
    c.out << fmt::format("{{\"path\":{},\"bytes\":{}}}\n", go_quoted(path), bytes);
  else
    c.out << "Snapshot saved at " << path << '\n';
  return {};
}

/// An incomplete file is removed with it.
class FileTarget final : public SaveTarget {
 public:
  FileTarget(Context& c, const std::string& path) : c_(c), path_(path), file_(path, 0600) {}
  void write(std::string_view bytes) override { file_.write(bytes); }
  [[nodiscard]] std::optional<Outcome> failure() const override {
    if (file_.status().is_ok()) return std::nullopt;
    return Outcome{kExitIo, file_.status().message(),
                   "Choose a regular file or a new name, in a writable directory with enough free space. "
                   "The name - means the standard output."};
  }
  Result<storage::BackupHead> identify() override {
    RALLY_RETURN_IF_ERROR(file_.seal());
    storage::PosixFileSystem files;
    return storage::identify_backup(files, file_.temporary_path());
  }
  Status verify() override { return file_.seal().is_ok() ? check_received(c_, file_.temporary_path()) : file_.status(); }
  Outcome finish(uint64_t bytes) override {
    return file_.finish().is_ok() ? report_saved(c_, path_, bytes) : *failure();
  }

 private:
  Context& c_;
  std::string path_;
  storage::ReplacedFile file_;
};

/// For a bucket without a rename. It verifies a local copy, and then writes the file under its final name.
class UploadTarget final : public SaveTarget {
 public:
  UploadTarget(Context& c, const std::string& path)
      : c_(c), path_(path), copy_(storage::BackupInput::create("the backup", temporary_folders(c, {"/tmp", "/dev/shm"}))) {
    if (::access(path.c_str(), F_OK) == 0)
      failure_ = name_is_taken();
    else
      note_local(copy_.status());
  }
  void write(std::string_view bytes) override {
    if (!failure_) note_local((*copy_)->append(bytes));
  }
  [[nodiscard]] std::optional<Outcome> failure() const override { return failure_; }
  Result<storage::BackupHead> identify() override { return storage::identify_backup(files_, (*copy_)->path()); }
  Status verify() override { return (*copy_)->with_users_name(check_received(c_, (*copy_)->path())); }
  Outcome finish(uint64_t bytes) override {
    const Status copied = storage::copy_to_new_file(files_, (*copy_)->path(), path_, [&] {
      c_.session().loop().poll();
      return c_.session().interrupted();
    });
    if (copied.is_ok()) return report_saved(c_, path_, bytes);
    if (copied.code() == Code::kCancelled) return c_.failed(copied);
    if (copied.code() == Code::kAlreadyExists) return name_is_taken();
    return {kExitIo, "no backup was saved: " + copied.message(), "Check the bucket and its mount, and run the command again with a new name."};
  }

 private:
  [[nodiscard]] Outcome name_is_taken() const {
    return {kExitIo, path_ + " exists, and can't be replaced safely, because its file system has no rename",
            "Choose a new name, such as one with the date."};
  }
  void note_local(const Status& status) {
    if (!status.is_ok())
      failure_ = Outcome{kExitIo, "the file system of " + path_ + " has no rename, so the backup is verified locally first: " + status.message(),
                         "Set TMPDIR to a local directory with room for twice the backup."};
  }

  Context& c_;
  std::string path_;
  storage::PosixFileSystem files_;
  Result<std::unique_ptr<storage::BackupInput>> copy_;
  std::optional<Outcome> failure_;
};

std::unique_ptr<SaveTarget> target_for_file(Context& c, const std::string& path) {
  storage::PosixFileSystem files;
  const Result<std::string> file = storage::file_to_replace(path);
  if (file.is_ok() && !storage::probe_directory(files, std::filesystem::path(*file).parent_path() / ".").can_rename)
    return std::make_unique<UploadTarget>(c, path);
  return std::make_unique<FileTarget>(c, path);
}

/// It verifies a temporary copy, but works without one, because an image may have no place for it. It holds
/// the last bytes back, so that the output of a failed command is never a complete backup.
class OutputTarget final : public SaveTarget {
 public:
  explicit OutputTarget(Context& c) : c_(c), copy_(storage::BackupInput::create("the backup", temporary_folders(c, {"/tmp"}))) {}
  void write(std::string_view bytes) override {
    add_to_copy(bytes);
    held_ += bytes;
    if (held_.size() <= 2 * kHeldBytes) return;
    const size_t count = held_.size() - kHeldBytes;
    raw(c_.out).write(held_.data(), static_cast<std::streamsize>(count));
    held_.erase(0, count);
    has_written_ = true;
  }
  [[nodiscard]] std::optional<Outcome> failure() const override {
    if (raw(c_.out).good()) return std::nullopt;
    return Outcome{kExitIo, "can't write the backup to the standard output",
                   "Check the command that reads it, and the free space of its disk."};
  }
  [[nodiscard]] bool can_start_again() const override { return !has_written_; }
  Result<storage::BackupHead> identify() override {
    if (has_written_) return Status::failed_precondition("its head is gone");
    storage::MemoryFileSystem files;
    RALLY_RETURN_IF_ERROR(files.create_directories("/held"));
    const auto file = files.open("/held/backup", storage::FileSystem::Mode::kCreate);
    RALLY_RETURN_IF_ERROR(file.is_ok() ? (*file)->write_at(0, held_) : file.status());
    return storage::identify_backup(files, "/held/backup");
  }
  Status verify() override {
    return copy_.is_ok() ? (*copy_)->with_users_name(check_received(c_, (*copy_)->path())) : copy_.status();
  }
  Outcome finish(uint64_t bytes) override {
    raw(c_.out) << held_ << std::flush;
    if (failure()) return *failure();
    c_.err << "Snapshot of " << size_text(bytes) << " written to the standard output\n";
    return {};
  }

 private:
  void add_to_copy(std::string_view bytes) {
    if (!copy_.is_ok()) return;
    copied_bytes_ += bytes.size();
    const Status added = copied_bytes_ <= kCopiedBytesMax ? (*copy_)->append(bytes)
                                                         : Status::failed_precondition("it is too large for a temporary copy");
    if (!added.is_ok()) copy_ = added;
  }

  /// A larger backup is not verified. The command often runs in a member's container, whose /tmp may count as its memory.
  static constexpr uint64_t kCopiedBytesMax = 128 << 20;
  /// The snapshot of a member without data is smaller, so it can still be refused. It is no multiple of a page,
  /// because a database that ends with a page is restored without its SHA-256.
  static constexpr size_t kHeldBytes = (16 << 10) + 1000;
  Context& c_;
  Result<std::unique_ptr<storage::BackupInput>> copy_;
  uint64_t copied_bytes_ = 0;
  std::string held_;
  bool has_written_ = false;
};

/// True also for links such as /dev/stdout.
bool names_standard_output(const std::string& path) {
  struct stat link = {}, named = {}, output = {};
  return path == "-" || (::lstat(path.c_str(), &link) == 0 && S_ISLNK(link.st_mode) && ::stat(path.c_str(), &named) == 0 &&
                         ::fstat(STDOUT_FILENO, &output) == 0 && named.st_dev == output.st_dev && named.st_ino == output.st_ino);
}

/// One attempt to receive a snapshot.
struct Download {
  /// Returns the status of the stream, or Cancelled after a signal or an error of the target.
  Status receive(Context& c) {
    ProgressLine progress(c.err);
    std::optional<Status> ended;
    const auto on_message = [&](std::string_view message) {
      etcdserverpb::SnapshotResponse part;
      if (!part.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
      if (bytes == 0) member = c.session().channel().endpoint();
      target->write(part.blob());
      digest.add(part.blob());
      bytes += part.blob().size();
      const uint64_t all = std::max<uint64_t>(bytes + part.remaining_bytes(), 1);
      progress.show(fmt::format("{} of {} ({} %)", size_text(bytes), size_text(all), bytes * 100 / all));
    };
    const auto stream =
        c.session().channel().open("/etcdserverpb.Maintenance/Snapshot", {}, {},
                                   {on_message, [&](Status status) { ended = std::move(status); }});
    stream->send({});  // open() sends no empty message.
    stream->close_sending();
    c.session().run_until([&] { return ended.has_value() || target->failure().has_value(); });
    return ended.value_or(Status(Code::kCancelled, "interrupted; nothing was saved"));
  }

  /// Unavailable: the member has no data. DataLoss: the bytes are no backup.
  Status check() {
    if (!digest.matches()) return Status::data_loss("the received snapshot is damaged: its SHA-256 does not match");
    const auto head = target->identify();
    if (head.is_ok() && head->is_of_member_without_data()) return Status::unavailable("the member has no data yet");
    // The format of a later release can't be read here, but it can be saved.
    if (head.is_ok() || head.status().code() == Code::kFailedPrecondition) return Status::ok();
    return Status::data_loss(fmt::format("the {} received bytes are not a snapshot", bytes));
  }

  std::unique_ptr<SaveTarget> target;
  TrailingDigest digest = {};
  uint64_t bytes = 0;
  std::string member = {};  ///< The endpoint that sent them.
};

Outcome verify_and_finish(Context& c, const Download& download) {
  const Status verified = download.target->verify();
  if (verified.code() == Code::kCancelled) return c.failed(Status(Code::kCancelled, "interrupted; nothing was saved"));
  if (verified.code() == Code::kDataLoss)
    return {kExitIo, "no backup was saved: " + verified.message(),
            "Keep the earlier backups, and try another member. If that fails too, the state can't be loaded: restart no "
            "member, and report the error. `etcdctl snapshot save` stores the file unverified."};
  Outcome outcome = download.target->finish(download.bytes);
  if (outcome.code == kExitOk && !verified.is_ok())
    c.err << "Warning: the backup is not verified: " << verified.message() << ". Check the saved file with `snapshot status`.\n";
  return outcome;
}

/// A transfer that breaks starts again from its first byte. After this many restarts the command fails.
constexpr int kDownloadRestartsMax = 3;

Outcome save_snapshot(Context& c) {
  if (c.arguments.size() != 1)
    return Outcome::bad_arguments("snapshot save expects one argument",
                                  "Name the file to write, e.g.: rallypoint snapshot save backup.db");
  if (const std::string doubt = doubt_about_path(c.arguments[0]); !doubt.empty())
    c.err << "Warning: " << go_quoted(c.arguments[0]) << ' ' << doubt << ".\n";
  const bool is_output = names_standard_output(c.arguments[0]);
  if (is_output && ::isatty(STDOUT_FILENO) == 1)
    return Outcome::bad_arguments("the standard output is a terminal, which would garble the backup",
                                  "Redirect it, and run docker or kubectl exec without -t.");
  Session& session = c.session();
  if (is_output) std::signal(SIGPIPE, SIG_IGN);  // so that a reader's failure is reported
  else session.catch_signals();                  // so that the temporary file is removed
  Instant deadline = session.channel().now() + c.global.command_timeout;
  Words endpoints = c.global.endpoints;
  for (int restarts = 0;; session.pause(kReopenPause)) {
    Download download{is_output ? std::unique_ptr<SaveTarget>(std::make_unique<OutputTarget>(c))
                                : target_for_file(c, c.arguments[0])};
    if (const auto failure = download.target->failure()) return *failure;
    const Status status = download.receive(c);
    if (const auto failure = download.target->failure()) return *failure;
    const Status checked = status.is_ok() ? download.check() : status;
    if (checked.is_ok()) return verify_and_finish(c, download);
    if (!download.target->can_start_again())
      return {kExitIo, "the backup on the standard output is incomplete: " + checked.message(),
              "Discard it, and run the command again."};
    if (status.is_ok()) {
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
    // A container may have only the last.
    const auto input = storage::BackupInput::open(c.arguments[0], temporary_folders(c, {"/tmp", ".", "/dev/shm"}));
    if (!input.is_ok()) return {kExitError, input.status().message(), {}};
    storage::PosixFileSystem files;
    const auto head = storage::identify_backup(files, (*input)->path());
    if (head.is_ok() && head->is_of_member_without_data())
      return {kExitError, c.arguments[0] + " is not a backup: it was saved from a member that had no data",
              "Use an earlier backup, or save a new one from a member that has caught up."};
    auto info = check_backup(c, (*input)->path(), nullptr);
    // etcd may still use its file, or have more in its log. Such a file is described all the same.
    if (head.is_ok() && head->format == storage::BackupFormat::kSavedByEtcd && info.status().code() == Code::kFailedPrecondition) {
      c.err << "Warning: the backup is not verified: " << (*input)->with_users_name(info.status()).message() << ".\n";
      info = storage::verify_backup(files, (*input)->path());
    }
    if (!info.is_ok()) return {kExitError, (*input)->with_users_name(info.status()).message(), {}};
    return printed(c.printer.snapshot_status(
        {info->hash, info->revision, static_cast<int64_t>(info->rows), static_cast<int64_t>(info->bytes)}));
  };
}

}  // namespace

std::vector<Command> snapshot_commands() {
  return {{"snapshot save", "<file>", "Saves a backup of the cluster to a file.",
           "The file appears only when it is complete and the code of a restore has decoded it. If the member fails, the "
           "transfer starts again. A symbolic link to a file is followed. Devices, pipes and directories are "
           "refused. In a mounted bucket that can't rename, the name must be new. The name - means the standard output, where a broken transfer fails.",
           "rallypoint snapshot save backup.db\nrallypoint snapshot save - | gzip > backup.db.gz", without_options<save_snapshot>, "Cluster"},
          {"snapshot status", "<file>", "Verifies a backup and describes it.",
           "It decodes the state as a restore does. It also reads backups of etcd, and files compressed with gzip or zstd. The name - means the standard "
           "input. Columns: hash, revision, number of rows, size.",
           "rallypoint snapshot status backup.db -w table",
           declare_status, "Cluster", Reach::kLocal},
          {"snapshot restore", "<file>", "Creates a data directory from a backup.",
           "It takes the server's options for the name, data directory and peers of the new member. It reads "
           "the same files as snapshot status. The revision then jumps, so none is used twice.",
           "rallypoint snapshot restore backup.db --data-dir restored", nullptr, "Cluster", Reach::kLocal},
          {"leave-out", "<entry.step>", "Leaves out a step of the log that crashes all members.",
           "It takes the options of the stopped member.", "rallypoint leave-out 1234.1 --data-dir data", nullptr,
           "Cluster", Reach::kLocal}};
}

}  // namespace rallypoint::client::cli

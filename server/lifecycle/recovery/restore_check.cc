#include "server/lifecycle/recovery/restore_check.h"

#include <filesystem>
#include <map>
#include <memory>
#include <new>
#include <optional>
#include <unordered_map>
#include <utility>

#include "raft/base/caught_check.h"
#include "raft/base/damaged_data.h"
#include "raft/base/keyed_hash.h"
#include "server/common/layer.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "server/lifecycle/recovery/member_mirror.h"
#include "server/lifecycle/recovery/refounding.h"
#include "server/lifecycle/recovery/restore.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "server/state/state_machine.h"
#include "storage/backup/backup_input.h"
#include "storage/mvcc/row.h"

namespace rallypoint::server {
namespace {

/// An engine in memory that keeps only what can still make StateMachine::open() fail.
///
/// It decodes each row of the keyspace when that arrives. Two rules then remain: no row lies above the
/// keyspace's revision, and the lease of each key exists. So the last row and those of leased keys stay.
/// The rows must arrive in the order of their revisions, as they do from all formats.
class TrialEngine final : public storage::Engine {
 public:
  explicit TrialEngine(std::function<bool()> is_cancelled) : is_cancelled_(std::move(is_cancelled)) {}

  Result<std::optional<std::string>> get(std::string_view key) const override {
    const auto row = rows_.find(key);
    return row == rows_.end() ? std::nullopt : std::optional(row->second);
  }

  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    for (auto row = rows_.lower_bound(from); row != rows_.end() && (to.empty() || row->first < to); ++row) {
      if (is_cancelled_ && is_cancelled_()) return {Code::kCancelled, "the check of the backup was ended"};
      if (!visit(row->first, row->second)) break;
    }
    return Status::ok();
  }

  Status write(const storage::WriteBatch& batch) override {
    using Kind = storage::WriteBatch::Operation::Kind;
    for (const auto& operation : batch.operations()) {
      if (operation.kind == Kind::kPut)
        RALLY_RETURN_IF_ERROR(put(operation.key, operation.content()));
      else if (operation.kind == Kind::kErase)
        rows_.erase(operation.key);
      else
        rows_.erase(rows_.lower_bound(operation.key), rows_.lower_bound(operation.value));
    }
    return Status::ok();
  }

  [[nodiscard]] std::unique_ptr<EngineView> snapshot() const override {
    return std::make_unique<TrialEngine>(*this);
  }
  Status start_flush() override { return Status::ok(); }
  Status flush() override { return Status::ok(); }
  Result<std::optional<std::string>> get_persisted(std::string_view key) const override { return get(key); }

 private:
  Status put(const std::string& key, std::string_view value) {
    if (key.starts_with(mvcc::kRowPrefix)) return put_revision(key, value);
    std::string& kept = rows_[key];
    kept = layer().is_opaque_row(key) ? std::string_view() : value;
    // The reader of the backup compares the tally with all rows.
    if (pb::StateMeta meta; key == rows::kMeta && meta.ParseFromString(kept)) {
      meta.clear_keyspace();
      kept = meta.SerializeAsString();
    }
    return Status::ok();
  }

  Status put_revision(const std::string& key, std::string_view value) {
    const auto name = mvcc::parse_row_key(key);
    auto pair = mvcc::parse_pair(value);
    if (!name || !pair) return Status::data_loss("a row of the keyspace is malformed");
    rows_.erase(std::exchange(last_row_without_lease_, {}));
    std::string users_key(pair->key);
    if (const auto replaced = leased_rows_.extract(users_key)) rows_.erase(replaced.mapped());
    if (pair->lease != 0 && !name->is_delete)
      leased_rows_.emplace(std::move(users_key), key);
    else
      last_row_without_lease_ = key;
    pair->value = {};
    rows_[key] = mvcc::encode_pair(*pair);
    return Status::ok();
  }

  std::function<bool()> is_cancelled_;
  std::map<std::string, std::string, std::less<>> rows_;
  std::unordered_map<std::string, std::string, KeyedHash> leased_rows_;  ///< a key -> its newest row in rows_
  std::string last_row_without_lease_;  ///< empty if the last row has a lease
};

/// Names the file, and replaces the advice for a damaged data directory.
Status not_restorable(const std::string& path, const Status& status) {
  std::string cause = status.message();
  if (status.code() == Code::kCancelled || cause.find(path) != std::string::npos) return status;
  const std::string advice = std::string("; ") + kDamagedDataAdvice;
  if (cause.ends_with(advice)) cause.resize(cause.size() - advice.size());
  return {status.code(), path + " can't be restored: " + cause +
                             (status.code() == Code::kDataLoss ? "; use an earlier backup" : "")};
}

/// The steps of restore_snapshot() that depend on the file.
Result<storage::BackupInfo> restore_on_trial(storage::FileSystem& fs, const std::string& path,
                                             const std::function<bool()>& is_cancelled) {
  const auto head = storage::identify_backup(fs, path);
  if (!head.is_ok()) return head.status();
  const bool is_etcds = head->format == storage::BackupFormat::kSavedByEtcd;
  const auto engine = std::make_shared<TrialEngine>(is_cancelled);
  auto info = is_etcds ? storage::verify_backup(fs, path, is_cancelled)
                       : storage::load_backup(fs, path, *engine, is_cancelled);
  if (!info.is_ok()) return info;
  if (is_etcds) RALLY_RETURN_IF_ERROR(import_etcd(fs, path, *engine).status());
  RALLY_RETURN_IF_ERROR(replace_members(*engine, {}));
  RALLY_RETURN_IF_ERROR(StateMachine::open(engine, {}).status());
  return info;
}

}  // namespace

Result<storage::BackupInfo> check_restorable(storage::FileSystem& fs, const std::string& path,
                                             const std::function<bool()>& is_cancelled) {
  Result<storage::BackupInfo> info = storage::BackupInfo{};
  const auto failure = run_catching_checks([&] {
    try {
      info = restore_on_trial(fs, path, is_cancelled);
    } catch (const std::bad_alloc&) {
      info = Status::failed_precondition("there is not enough memory to verify " + path);
    }
  });
  if (failure) info = Status::data_loss(*failure);
  if (info.is_ok()) return info;
  return not_restorable(path, info.status());
}

Status check_importable(storage::FileSystem& fs, const std::string& path) {
  if (const auto head = storage::identify_backup(fs, path);
      !head.is_ok() || head->format != storage::BackupFormat::kSavedByEtcd)
    return check_restorable(fs, path, nullptr).status();
  const auto engine = std::make_shared<TrialEngine>(nullptr);
  Status status = import_etcd(fs, path, *engine, /*checks_log=*/false).status();
  if (status.is_ok()) status = StateMachine::open(engine, {}).status();
  return status.is_ok() ? status : not_restorable(path, status);
}

Status check_restore_source(storage::FileSystem& fs, const std::string& path) {
  std::error_code ignored;
  if (std::filesystem::is_directory(path, ignored)) {
    const Result<std::string> source = source_in_directory(fs, path);
    if (!source.is_ok()) return source.status();
    if (*source != path) return check_restore_source(fs, *source);
    RALLY_RETURN_IF_ERROR(read_member_identity(fs, path).status());
    return look_at_member(path, [](Bootstrapped&) { return Status::ok(); });
  }
  if (!std::filesystem::is_regular_file(path, ignored)) return Status::ok();
  const auto input = storage::BackupInput::open(path, temporary_folders());
  if (input.is_ok())
    return (*input)->with_users_name(check_restorable(fs, (*input)->path(), nullptr).status());
  // A start unpacks into the data directory, which may have more room.
  return input.status().code() == Code::kDataLoss ? input.status()
                                                  : Status::unavailable(input.status().message());
}

}  // namespace rallypoint::server

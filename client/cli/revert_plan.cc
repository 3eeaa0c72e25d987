#include "client/cli/revert_plan.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <openssl/sha.h>

#include <algorithm>
#include <map>
#include <optional>
#include <utility>

#include "client/cli/text.h"
#include "storage/backup/backup.h"
#include "storage/backup/backup_keys.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::client::cli {
namespace {

/// More values than this go into the temporary file.
constexpr size_t kSpoolMemoryBytesMax = 32 << 20;
/// A read can only limit its number of keys, so that number follows the size of the last page.
constexpr int64_t kRevertPageKeysFirst = 16, kRevertPageKeysMax = 2048;
constexpr int64_t kRevertPageBytes = 4 << 20;
/// Differences wait until there are this many, or a page's bytes. Then their leases are looked up together.
constexpr size_t kRevertUndecidedMax = 256;

/// The keys of a range in their order.
class KeyCursor {
 public:
  virtual ~KeyCursor() = default;
  /// Returns null at the end. The caller may move from the pair, which is valid until the next call.
  virtual Result<mvccpb::KeyValue*> next() = 0;
  /// Compares the value of a pair that next() has returned.
  [[nodiscard]] virtual bool has_value(const mvccpb::KeyValue& pair, const std::string& value) const {
    return pair.value() == value;
  }
};

/// Lets several cursors advance together. Without a cursor, it has no keys.
class CursorHead {
 public:
  explicit CursorHead(KeyCursor* cursor) : cursor_(cursor) {}

  /// Reads the next pair if the last one was taken. Lowers `first_key` to the key of the waiting pair.
  Status offer(std::optional<std::string>& first_key) {
    if (cursor_ != nullptr && pair_ == nullptr) {
      const auto next = cursor_->next();
      if (!next.is_ok()) return next.status();
      pair_ = *next;
      if (pair_ == nullptr) cursor_ = nullptr;
    }
    if (pair_ != nullptr && (!first_key || pair_->key() < *first_key)) first_key = pair_->key();
    return Status::ok();
  }
  /// Returns null unless the waiting pair has this key. The pair is valid until the next offer().
  mvccpb::KeyValue* take(const std::string& key) {
    return pair_ != nullptr && pair_->key() == key ? std::exchange(pair_, nullptr) : nullptr;
  }

 private:
  KeyCursor* cursor_;
  mvccpb::KeyValue* pair_ = nullptr;
};

class ClusterCursor final : public KeyCursor {
 public:
  /// With revision 0 it reads the current one, and moves on to a newer one only if that gets compacted.
  ClusterCursor(Session& session, const RevertRequest& request, int64_t revision)
      : session_(session), follows_compaction_(revision == 0) {
    request_.set_key(request.key);
    request_.set_range_end(request.range_end);
    request_.set_revision(revision);
    request_.set_limit(kRevertPageKeysFirst);
    page_.set_more(true);
  }

  Result<mvccpb::KeyValue*> next() override {
    if (position_ == page_.kvs_size() && page_.more()) RALLY_RETURN_IF_ERROR(read_page());
    return position_ < page_.kvs_size() ? page_.mutable_kvs(position_++) : nullptr;
  }
  [[nodiscard]] int64_t revision() const { return request_.revision(); }

 private:
  Status read_page() {
    auto page = session_.call(kRange, request_);
    while (!page.is_ok() && adapt_to(page.status().code())) page = session_.call(kRange, request_);
    if (!page.is_ok()) return page.status();
    page_ = std::move(*page);
    position_ = 0;
    if (request_.revision() == 0) request_.set_revision(page_.header().revision());
    if (page_.kvs().empty()) return Status::ok();
    request_.set_key(page_.kvs().rbegin()->key() + '\0');
    const int64_t fitting = kRevertPageBytes * page_.kvs_size() / static_cast<int64_t>(page_.ByteSizeLong());
    request_.set_limit(std::clamp<int64_t>(fitting, 1, std::min(4 * request_.limit(), kRevertPageKeysMax)));
    return Status::ok();
  }

  /// Returns true if the request was changed so that it may succeed. Each change is possible once per page.
  bool adapt_to(Code error) {
    if (error == Code::kOutOfRange && follows_compaction_ && request_.revision() != 0) {
      request_.set_revision(0);
      return true;
    }
    const bool may_be_too_large = error == Code::kResourceExhausted || error == Code::kDeadlineExceeded;
    if (!may_be_too_large || request_.limit() <= kRevertPageKeysFirst) return false;
    request_.set_limit(kRevertPageKeysFirst);
    return true;
  }

  Session& session_;
  const bool follows_compaction_;
  pb::RangeRequest request_;
  pb::RangeResponse page_;
  int position_ = 0;
};

/// A backup is ordered by revision, so its keys are collected first. Its pairs have a digest in place of the
/// value, and a second pass fetches only the values that the plan needs.
class BackupCursor final : public KeyCursor {
 public:
  BackupCursor(const RevertRequest& request, int64_t revision, std::string path, ProgressLine& progress)
      : request_(request), revision_(revision), path_(std::move(path)), progress_(progress) {}

  /// Returns the revision of the keys.
  Result<int64_t> load() {
    auto info =
        storage::verify_backup(files_, path_, [&] { return progress_.show("Verifying the backup"), false; });
    if (!info.is_ok()) return info.status();
    info_ = std::move(*info);
    const auto compacted = storage::read_backup_changes(
        files_, path_, info_,
        [&](const mvccpb::KeyValue& pair, bool is_delete) { return see(pair, is_delete); });
    if (!compacted.is_ok()) return compacted.status();
    const int64_t last = std::max({info_.revision, *compacted, int64_t{1}});
    if (revision_ == 0) return last;
    if (revision_ >= *compacted && revision_ <= last) return revision_;
    return Status::failed_precondition(
        fmt::format("{} has the revisions {} to {}, but not {}; choose one of them, or leave out {}", path_,
                    std::max<int64_t>(*compacted, 1), last, revision_,
                    request_.undone_revision != 0 ? "--undo" : "--rev"));
  }

  Result<mvccpb::KeyValue*> next() override {
    if (keys_.empty()) return nullptr;
    auto first = keys_.extract(keys_.begin());
    pair_.set_key(std::move(first.key()));
    pair_.set_mod_revision(first.mapped().revision);
    pair_.set_lease(first.mapped().lease);
    pair_.set_value(std::string(view_of(first.mapped().digest)));
    return &pair_;
  }

  [[nodiscard]] bool has_value(const mvccpb::KeyValue& pair, const std::string& value) const override {
    return pair.value() == view_of(digest_of(value));
  }

  Status fetch_values(RevertPlan& plan) {
    size_t missing = plan.of(KeyFate::kRestore).count + plan.of(KeyFate::kOverwrite).count;
    if (missing == 0) return Status::ok();
    const auto fetch = [&](const mvccpb::KeyValue& pair, bool is_delete) {
      progress_.show("Reading the values from the backup");
      const auto write = std::ranges::lower_bound(plan.writes, pair.key(), {}, &RevertWrite::key);
      if (is_delete || write == plan.writes.end() || write->key != pair.key() ||
          write->wanted_revision != pair.mod_revision())
        return Status::ok();
      const auto place = plan.values.add(pair.value());
      if (place.is_ok()) write->value = *place;
      --missing;
      return place.status();
    };
    RALLY_RETURN_IF_ERROR(storage::read_backup_changes(files_, path_, info_, fetch).status());
    return missing == 0 ? Status::ok()
                        : Status::data_loss(path_ + " has changed while it was read; try again");
  }

 private:
  using Digest = std::array<char, SHA256_DIGEST_LENGTH>;
  struct Version {
    int64_t revision = 0, lease = 0;
    Digest digest = {};
  };

  static std::string_view view_of(const Digest& digest) { return {digest.data(), digest.size()}; }
  static Digest digest_of(std::string_view value) {
    Digest digest;
    SHA256(reinterpret_cast<const unsigned char*>(value.data()), value.size(),
           reinterpret_cast<unsigned char*>(digest.data()));
    return digest;
  }

  [[nodiscard]] bool is_in_range(const std::string& key) const {
    if (request_.range_end.empty()) return key == request_.key;
    return key >= request_.key &&
           (key < request_.range_end || request_.range_end == std::string_view("\0", 1));
  }

  Status see(const mvccpb::KeyValue& pair, bool is_delete) {
    progress_.show("Reading the keys from the backup");
    const bool is_later = revision_ != 0 && pair.mod_revision() > revision_;
    if (is_later || !is_in_range(pair.key())) return Status::ok();
    if (is_delete)
      keys_.erase(pair.key());
    else
      keys_[pair.key()] = {pair.mod_revision(), pair.lease(), digest_of(pair.value())};
    return Status::ok();
  }

  const RevertRequest& request_;
  const int64_t revision_;  ///< 0 means the last one.
  const std::string path_;
  ProgressLine& progress_;
  storage::PosixFileSystem files_;
  storage::BackupInfo info_;
  std::map<std::string, Version> keys_;
  mvccpb::KeyValue pair_;
};

/// Compares the wanted keys with those of the cluster, and adds the differences to the plan.
class RevertPlanner {
 public:
  RevertPlanner(Session& session, const RevertRequest& request, RevertPlan& plan)
      : session_(session), request_(request), plan_(plan) {}

  /// `undone_keys` are the keys at RevertRequest::undone_revision. It is null if there is none.
  Status compare(KeyCursor& wanted_keys, KeyCursor* undone_keys, ProgressLine& progress) {
    ClusterCursor seen_keys(session_, request_, 0);
    CursorHead wanted_head(&wanted_keys), undone_head(undone_keys), seen_head(&seen_keys);
    for (size_t count = 1;; ++count) {
      std::optional<std::string> key;
      for (CursorHead* head : {&wanted_head, &undone_head, &seen_head})
        RALLY_RETURN_IF_ERROR(head->offer(key));
      if (count == 1) plan_.seen_revision = seen_keys.revision();
      if (!key) return decide_all();
      if (count % kRevertPageKeysFirst == 0) progress.show(fmt::format("Compared {} keys", count));
      mvccpb::KeyValue* wanted = wanted_head.take(*key);
      const mvccpb::KeyValue* undone = undone_head.take(*key);
      const mvccpb::KeyValue* seen = seen_head.take(*key);
      const bool is_created_again =
          wanted == nullptr && seen != nullptr && seen->create_revision() > request_.undone_revision;
      if (undone_keys == nullptr)
        RALLY_RETURN_IF_ERROR(add(wanted_keys, wanted, seen, seen != nullptr));
      else if (revision_of(wanted) != revision_of(undone))
        RALLY_RETURN_IF_ERROR(
            add(wanted_keys, wanted, seen, is_created_again || !is_same(*undone_keys, undone, seen)));
    }
  }

 private:
  struct Difference {
    RevertWrite write;
    std::string value;
    int64_t seen_lease = 0;
    bool has_equal_value = false;
    bool needs_option = false;  ///< The write would destroy a change that the user has not named.
  };

  /// In these functions, a pair is null if its side lacks the key.
  static int64_t revision_of(const mvccpb::KeyValue* pair) {
    return pair == nullptr ? 0 : pair->mod_revision();
  }

  /// It ignores revisions, so that several changes of a key can be undone one after the other.
  static bool is_same(const KeyCursor& keys, const mvccpb::KeyValue* pair, const mvccpb::KeyValue* seen) {
    if (pair == nullptr || seen == nullptr) return pair == seen;
    return pair->lease() == seen->lease() && keys.has_value(*pair, seen->value());
  }

  Status add(const KeyCursor& wanted_keys, mvccpb::KeyValue* wanted, const mvccpb::KeyValue* seen,
             bool needs_option) {
    if (is_same(wanted_keys, wanted, seen)) {
      ++plan_.equal;
      return Status::ok();
    }
    Difference difference;
    difference.needs_option = needs_option;
    RevertWrite& write = difference.write;
    write.fate = seen == nullptr     ? KeyFate::kRestore
                 : wanted == nullptr ? KeyFate::kDelete
                                     : KeyFate::kOverwrite;
    if (seen != nullptr) {
      difference.has_equal_value = wanted != nullptr && wanted_keys.has_value(*wanted, seen->value());
      difference.seen_lease = seen->lease();
      write.key = seen->key();
      write.seen_revision = seen->mod_revision();
    }
    if (wanted != nullptr) {
      write.key = std::move(*wanted->mutable_key());
      write.wanted_revision = wanted->mod_revision();
      write.lease = wanted->lease();
      difference.value = std::move(*wanted->mutable_value());
    }
    undecided_bytes_ += std::ssize(difference.value);
    undecided_.push_back(std::move(difference));
    const bool is_full = undecided_.size() >= kRevertUndecidedMax || undecided_bytes_ >= kRevertPageBytes;
    return is_full ? decide_all() : Status::ok();
  }

  Status decide_all() {
    std::set<int64_t> unknown;
    for (const Difference& difference : undecided_)
      if (const int64_t lease = difference.write.lease; lease != 0 && !has_ended_.contains(lease))
        unknown.insert(lease);
    const auto ended = find_ended_leases(session_, unknown);
    if (!ended.is_ok()) return ended.status();
    for (const int64_t lease : unknown) has_ended_[lease] = ended->contains(lease);
    for (Difference& difference : undecided_) RALLY_RETURN_IF_ERROR(decide(difference));
    undecided_.clear();
    undecided_bytes_ = 0;
    return Status::ok();
  }

  [[nodiscard]] KeyFate fate_of(const Difference& difference, bool is_orphaned) const {
    const RevertWrite& write = difference.write;
    if (difference.needs_option) {
      if (write.fate == KeyFate::kDelete && !request_.delete_newer) return KeyFate::kKeepNewer;
      if (write.fate != KeyFate::kDelete && !request_.overwrite) return KeyFate::kKeepChanged;
    }
    if ((write.lease != 0 || difference.seen_lease != 0) && !request_.leased) return KeyFate::kKeepLeased;
    return is_orphaned && !request_.orphaned ? KeyFate::kKeepOrphaned : write.fate;
  }

  Status decide(Difference& difference) {
    RevertWrite& write = difference.write;
    const bool is_orphaned = write.lease != 0 && has_ended_.at(write.lease);
    if (is_orphaned) write.lease = 0;
    if (difference.has_equal_value && write.lease == difference.seen_lease) {
      ++plan_.equal;  // An earlier run has restored it without its lease.
      return Status::ok();
    }
    const KeyFate fate = fate_of(difference, is_orphaned);
    plan_.fates.at(static_cast<size_t>(fate)).add(write.key);
    if (fate != write.fate) return Status::ok();
    plan_.with_lease += write.lease != 0 ? 1 : 0;
    plan_.without_lease += is_orphaned ? 1 : 0;
    if (request_.backup.empty() && !request_.dry_run) {
      const auto place = plan_.values.add(difference.value);
      if (!place.is_ok()) return place.status();
      write.value = *place;
    }
    plan_.writes.push_back(std::move(write));
    return Status::ok();
  }

  Session& session_;
  const RevertRequest& request_;
  RevertPlan& plan_;
  std::vector<Difference> undecided_;
  int64_t undecided_bytes_ = 0;
  std::map<int64_t, bool> has_ended_;  ///< By lease.
};

Status plan_from_backup(Session& session, const RevertRequest& request, const std::string& path,
                        RevertPlan& plan, ProgressLine& progress) {
  BackupCursor backup(request, request.revision, path, progress);
  const auto revision = backup.load();
  if (!revision.is_ok()) return revision.status();
  plan.wanted_revision = *revision;
  BackupCursor undone(request, request.undone_revision, path, progress);
  const bool undoes = request.undone_revision != 0;
  if (undoes) {
    if (const auto loaded = undone.load(); !loaded.is_ok()) return loaded.status();
  }
  RALLY_RETURN_IF_ERROR(
      RevertPlanner(session, request, plan).compare(backup, undoes ? &undone : nullptr, progress));
  return request.dry_run ? Status::ok() : backup.fetch_values(plan);
}

}  // namespace

Result<ValueSpool::Place> ValueSpool::add(std::string_view value) {
  if (newest_.size() + value.size() > kSpoolMemoryBytesMax && !move_to_file().is_ok())
    return Status::failed_precondition(
        fmt::format("the values need a temporary file of more than {}, and none can be written in {}; set "
                    "TMPDIR to a folder with twice their size free, or revert fewer keys at a time",
                    size_text(file_bytes_ + newest_.size()), fmt::join(folders_, ", ")));
  const Place place{file_bytes_ + newest_.size(), value.size()};
  newest_ += value;
  return place;
}

Status ValueSpool::move_to_file() {
  if (file_ == nullptr) {
    auto temporary = storage::BackupInput::create("the values", folders_);
    if (!temporary.is_ok()) return temporary.status();
    temporary_ = std::move(*temporary);
    auto file = storage::PosixFileSystem().open(temporary_->path(), storage::FileSystem::Mode::kRead);
    if (!file.is_ok()) return file.status();
    file_ = std::move(*file);
  }
  RALLY_RETURN_IF_ERROR(temporary_->append(newest_));
  file_bytes_ += newest_.size();
  newest_.clear();
  return Status::ok();
}

Result<std::string> ValueSpool::read(const Place& place) const {
  if (place.offset >= file_bytes_) return newest_.substr(place.offset - file_bytes_, place.bytes);
  auto value = file_->read_at(place.offset, place.bytes);
  if (value.is_ok() && value->size() == place.bytes) return value;
  return Status::failed_precondition("can't read the temporary file with the values");
}

Result<std::set<int64_t>> find_ended_leases(Session& session, const std::set<int64_t>& leases) {
  std::vector<pb::LeaseTimeToLiveRequest> requests;
  for (const int64_t lease : leases) requests.emplace_back().set_id(lease);
  const auto answers = session.call_all(kLeaseTimeToLive, requests);
  std::set<int64_t> ended;
  for (size_t i = 0; i < answers.size(); ++i) {
    if (!answers[i].is_ok()) return answers[i].status();
    if (answers[i]->ttl() < 0) ended.insert(requests[i].id());
  }
  return ended;
}

Result<RevertPlan> plan_revert(Session& session, const RevertRequest& request, ProgressLine& progress) {
  RevertPlan plan{ValueSpool(request.temporary_folders), request.revision};
  if (request.backup.empty()) {
    ClusterCursor history(session, request, request.revision);
    ClusterCursor undone(session, request, request.undone_revision);
    KeyCursor* undone_keys = request.undone_revision != 0 ? &undone : nullptr;
    RALLY_RETURN_IF_ERROR(RevertPlanner(session, request, plan).compare(history, undone_keys, progress));
    return plan;
  }
  const auto input = storage::BackupInput::open(request.backup, request.temporary_folders);
  if (!input.is_ok()) return input.status();
  RALLY_RETURN_IF_ERROR(
      (*input)->with_users_name(plan_from_backup(session, request, (*input)->path(), plan, progress)));
  return plan;
}

}  // namespace rallypoint::client::cli

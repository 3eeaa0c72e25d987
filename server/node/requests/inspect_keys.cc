// The lists of inspect_list.h that walk over keys: children, space by prefix, and runs of unmodified
// torchrun.
#include <algorithm>
#include <vector>

#include "server/node/requests/inspect_list.h"
#include "server/node/requests/key_walk.h"

namespace rallypoint::server {
namespace {

using WalkStep = KeyWalk::Step;
using WalkedKind = WalkedKey::Kind;

/// The names and numbers of one row of these lists in JSON, without its key.
constexpr size_t kKeyRowJsonBytes = 230;

size_t key_row_json_size(std::string_view key) {
  return kKeyRowJsonBytes + InspectPage::json_size_of_bytes(key);
}

class KeyList final : public InspectList<v1::InspectKeysResponse> {
 public:
  KeyList(const v1::InspectKeysRequest& request, auth::Caller caller, DirectoryCounts& counts)
      : InspectList(caller, request.limit()),
        counts_(counts),
        walk_(request.v2(), request.prefix(), request.from()),
        from_(request.from()),
        contains_(request.contains()),
        is_v2_(request.v2()),
        is_flat_(request.flat() || !contains_.empty()) {}

 private:
  using Child = v1::InspectKeysResponse::Child;
  /// A call must end within its deadline, so counting has a budget. When that is spent, a directory with more
  /// than kCountedPerDirectoryMin keys gets a partial count.
  static constexpr size_t kCountedMax = 1'000'000;
  static constexpr size_t kCountedPerDirectoryMin = 10'000;
  /// A list that counts more keys shares its counts with later ones. Smaller lists are always up to date.
  static constexpr size_t kUnsharedVisitsMax = 1000;
  /// After so many keys outside of its directories the page ends, although it has room. Deleted keys and a
  /// search can cause that.
  static constexpr size_t kVisitsMax = 40'000;
  static constexpr size_t kSearchVisitsMax = 200'000;

  Result<bool> read_slice(const ReadContext& context, const auth::User* user) override {
    if (user != nullptr) reader_ = {static_cast<uint64_t>(user->id), context.machine.auth().policy().serial};
    const KeyWalk::End end =
        walk_.advance(context.machine, user, [&](const WalkedKey& key) { return visit(key, context); });
    if (end == KeyWalk::End::kPaused) return false;
    if (end == KeyWalk::End::kStopped) response_.set_next(walk_.position());
    response_.set_revision(is_v2_ ? static_cast<int64_t>(context.machine.tree().index())
                                  : context.machine.v3().keyspace().revision());
    if (counted_keys_ > kUnsharedVisitsMax) share_counts(count_time(context));
    return true;
  }

  /// Cluster time stands still on an idle follower. A step of the wall clock only makes counts expire.
  static Instant count_time(const ReadContext& context) { return {context.clock.wall_unix_ns / 1000}; }

  void share_counts(Instant now) {
    counts_.expire(now);
    const Duration lifetime = DirectoryCounts::lifetime_after(counted_keys_);
    for (const Child* row : counted_)
      counts_.add({is_v2_, reader_, row->key()},
                  {row->keys(), row->bytes(), row->mod_revision(), row->is_partial(), now, lifetime});
  }

  WalkStep visit(const WalkedKey& key, const ReadContext& context) {
    const KeyChild child = is_flat_ ? KeyChild{key.key} : walk_.child_of(key);
    if (directory_ != nullptr && child.has_key(directory_->key())) return count(key);
    if (++visits_ > (contains_.empty() ? kVisitsMax : kSearchVisitsMax)) return WalkStep::kStop;
    if (key.kind == WalkedKind::kDeleted || (is_flat_ && key.kind == WalkedKind::kDirectory))
      return WalkStep::kNext;
    if (key.key.find(contains_, walk_.prefix().size()) == std::string_view::npos) return WalkStep::kNext;
    if (!page_.add(key_row_json_size(child.name))) return WalkStep::kStop;

    Child& row = *response_.add_children();
    row.set_key(child.key());
    row.set_is_directory(child.is_directory);
    if (!child.is_directory) return describe(key, context, row), WalkStep::kNext;
    if (const auto* known = counts_.find({is_v2_, reader_, row.key()}, count_time(context))) {
      row.set_keys(known->keys);
      row.set_bytes(known->bytes);
      row.set_mod_revision(known->mod_revision);
      row.set_is_partial(known->is_partial);
      return WalkStep::kSkipChild;
    }
    directory_ = &row;
    if (!from_.starts_with(row.key())) counted_.push_back(&row);
    const size_t left = kCountedMax - std::min(counted_keys_, kCountedMax);
    directory_end_ = counted_keys_ + std::max(left, kCountedPerDirectoryMin);
    return count(key);
  }

  WalkStep count(const WalkedKey& key) {
    if (counted_keys_++ >= directory_end_) {
      directory_->set_is_partial(true);
      return WalkStep::kSkipChild;
    }
    if (key.kind == WalkedKind::kDeleted) return WalkStep::kNext;
    directory_->set_keys(directory_->keys() + (key.kind == WalkedKind::kKey ? 1 : 0));
    directory_->set_bytes(directory_->bytes() + key.bytes);
    directory_->set_mod_revision(std::max(directory_->mod_revision(), key.mod_revision));
    return WalkStep::kNext;
  }

  static void describe(const WalkedKey& key, const ReadContext& context, Child& row) {
    row.set_keys(1);
    row.set_bytes(key.bytes);
    row.set_mod_revision(key.mod_revision);
    row.set_create_revision(key.create_revision);
    row.set_version(key.version);
    row.set_lease(key.lease);
    if (key.lease != 0) row.set_ttl_s(lease_seconds_left(key.lease, context));
    if (key.deadline) row.set_ttl_s(seconds_until(*key.deadline, context));
  }

  DirectoryCounts& counts_;
  std::pair<uint64_t, uint64_t> reader_;
  std::vector<Child*> counted_;  ///< The directories that this list has counted from their start.
  KeyWalk walk_;
  const std::string from_;
  const std::string contains_;
  const bool is_v2_;
  const bool is_flat_;
  size_t visits_ = 0;
  size_t counted_keys_ = 0;     ///< with the deleted ones
  Child* directory_ = nullptr;  ///< The last one that it has counted.
  size_t directory_end_ = 0;    ///< The value of counted_keys_ at which its count ends.
};

class SpaceList final : public InspectList<v1::InspectSpaceResponse> {
 public:
  SpaceList(const v1::InspectSpaceRequest& request, auth::Caller caller)
      : InspectList(caller, request.limit()),
        request_(request),
        walk_(request.v2(), request.prefix(), {}),
        visits_left_(request.scan_max() == 0 ? kVisitsMax : std::min(request.scan_max(), kVisitsMax)) {}

 private:
  using Usage = v1::InspectSpaceResponse::Usage;
  static constexpr uint32_t kVisitsMax = 1'000'000;
  /// The prefix grows by at most so many directories.
  static constexpr int kDescentsMax = 16;

  Result<bool> read_slice(const ReadContext& context, const auth::User* user) override {
    if (!std::exchange(has_begun_, true)) {
      for (int i = 0; i < kDescentsMax && descend(context.machine, user);) ++i;
      walk_ = KeyWalk(request_.v2(), walk_.prefix(), request_.from());
      walk_.measure_history();
    }
    const KeyWalk::End end =
        walk_.advance(context.machine, user, [&](const WalkedKey& key) { return visit(key); });
    if (end == KeyWalk::End::kPaused) return false;
    if (end == KeyWalk::End::kStopped) response_.set_next(walk_.position());
    response_.set_prefix(walk_.prefix());
    response_.set_keys_in_store(request_.v2() ? context.machine.tree().size()
                                              : context.machine.v3().keyspace().keys());
    add_rows();
    return true;
  }

  /// Makes the only child the prefix, if that is a directory. One row with everything would say nothing.
  bool descend(const StateMachine& machine, const auth::User* user) {
    std::string only;
    KeyWalk probe = walk_;
    const KeyWalk::End end = probe.advance(machine, user, [&](const WalkedKey& key) {
      const KeyChild child = probe.child_of(key);
      if (!only.empty() || !child.is_directory) return WalkStep::kStop;
      only = child.key();
      return WalkStep::kSkipChild;
    });
    if (end != KeyWalk::End::kComplete || only.empty()) return false;
    walk_ = KeyWalk(request_.v2(), only, {});
    return true;
  }

  WalkStep visit(const WalkedKey& key) {
    if (visits_left_ == 0) return WalkStep::kStop;
    --visits_left_;
    if (const KeyChild child = walk_.child_of(key); !child.has_key(child_.key())) {
      end_child();
      child_.mutable_key()->assign(child.name).append(child.is_directory ? "/" : "");
      child_.set_is_directory(child.is_directory);
    }
    for (Usage* usage : {&child_, response_.mutable_total()}) {
      usage->set_keys(usage->keys() + (key.kind == WalkedKind::kKey ? 1 : 0));
      usage->set_live_bytes(usage->live_bytes() + key.bytes);
      usage->set_old_revisions(usage->old_revisions() + key.old_revisions);
      usage->set_old_bytes(usage->old_bytes() + key.old_bytes);
    }
    return WalkStep::kNext;
  }

  static bool is_larger(const Usage& a, const Usage& b) {
    const uint64_t of_a = a.live_bytes() + a.old_bytes(), of_b = b.live_bytes() + b.old_bytes();
    return of_a != of_b ? of_a > of_b : a.key() < b.key();
  }

  void end_child() {
    if (child_.key().empty()) return;
    ++children_;
    if (largest_.size() < page_.rows_max() || is_larger(child_, largest_.front())) {
      largest_.push_back(child_);
      std::ranges::push_heap(largest_, is_larger);
    }
    if (largest_.size() > page_.rows_max()) {
      std::ranges::pop_heap(largest_, is_larger);
      largest_.pop_back();
    }
    child_.Clear();
  }

  void add_rows() {
    end_child();
    std::ranges::sort_heap(largest_, is_larger);
    for (Usage& usage : largest_) {
      if (!page_.add(key_row_json_size(usage.key()))) break;
      *response_.add_children() = std::move(usage);
    }
    response_.set_children_left_out(children_ - static_cast<uint64_t>(response_.children_size()));
  }

  const v1::InspectSpaceRequest request_;
  KeyWalk walk_;
  uint32_t visits_left_;
  bool has_begun_ = false;
  Usage child_;                 ///< The one that is being counted. Its key is empty before the first.
  std::vector<Usage> largest_;  ///< A heap with the smallest in front.
  uint64_t children_ = 0;
};

/// The backend `etcd` keeps a directory for each run, and `etcd-v2` a file whose path may have more slashes.
/// A position is the letter of the backend, followed by that of its walk.
class TorchRunList final : public InspectList<v1::InspectTorchRunsResponse> {
 public:
  TorchRunList(const v1::InspectTorchRunsRequest& request, auth::Caller caller)
      : InspectList(caller, request.limit()),
        is_etcd_v2_(request.from().starts_with(kEtcdV2)),
        walk_(true, is_etcd_v2_ ? kEtcdV2Prefix : prefix_of_etcd_runs(request.etcd_prefix()),
              std::string_view(request.from()).substr(request.from().empty() ? 0 : 1)) {}

 private:
  static constexpr char kEtcd = 'a', kEtcdV2 = 'b';
  static constexpr const char* kEtcdV2Prefix = "/torch/elastic/rendezvous/";

  static std::string prefix_of_etcd_runs(std::string given) {
    if (given.empty()) given = "/torchelastic/p2p";
    return given + (given.ends_with('/') ? "run_" : "/run_");
  }

  Result<bool> read_slice(const ReadContext& context, const auth::User* user) override {
    const KeyWalk::End end =
        walk_.advance(context.machine, user, [&](const WalkedKey& key) { return visit(key, context); });
    if (end == KeyWalk::End::kStopped) response_.set_next((is_etcd_v2_ ? kEtcdV2 : kEtcd) + walk_.position());
    if (end != KeyWalk::End::kComplete || std::exchange(is_etcd_v2_, true))
      return end != KeyWalk::End::kPaused;
    walk_ = KeyWalk(true, kEtcdV2Prefix, {});
    return false;
  }

  WalkStep visit(const WalkedKey& key, const ReadContext& context) {
    const WalkStep step = is_etcd_v2_ ? WalkStep::kNext : WalkStep::kSkipChild;
    const bool is_run = is_etcd_v2_
                            ? key.kind == WalkedKind::kKey
                            : key.kind == WalkedKind::kDirectory && walk_.child_of(key).name == key.key;
    if (!is_run) return step;
    const std::string_view name = key.key.substr(walk_.prefix().size());
    if (!page_.add(key_row_json_size(key.key) + InspectPage::json_size_of_bytes(name)))
      return WalkStep::kStop;
    v1::InspectTorchRunsResponse::Run& run = *response_.add_runs();
    run.set_name(std::string(name));
    run.set_backend(is_etcd_v2_ ? "etcd-v2" : "etcd");
    run.set_key(std::string(key.key));
    run.set_modified_index(key.mod_revision);
    if (key.deadline) run.set_ttl_s(seconds_until(*key.deadline, context));
    return step;
  }

  bool is_etcd_v2_;
  KeyWalk walk_;
};

}  // namespace

std::unique_ptr<LongRead> list_keys(const v1::InspectKeysRequest& request, auth::Caller caller,
                                    DirectoryCounts& counts) {
  return std::make_unique<KeyList>(request, caller, counts);
}

std::unique_ptr<LongRead> list_space(const v1::InspectSpaceRequest& request, auth::Caller caller) {
  return std::make_unique<SpaceList>(request, caller);
}

std::unique_ptr<LongRead> list_torch_runs(const v1::InspectTorchRunsRequest& request, auth::Caller caller) {
  return std::make_unique<TorchRunList>(request, caller);
}

}  // namespace rallypoint::server

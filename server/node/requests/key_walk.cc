#include "server/node/requests/key_walk.h"

#include <algorithm>

#include "storage/mvcc/key_index.h"
#include "storage/v2/v2_node.h"

namespace rallypoint::server {
namespace {

/// The work of a slice, in keys visited. A long key counts as several.
constexpr size_t kWalkSliceWork = 1024;
constexpr size_t kWalkKeyBytesPerWork = 256;
constexpr size_t kWalkSeekWork = 16;
constexpr uint64_t kWalkVersionsMax = 64;  ///< see Versions::totals()
constexpr char kAfterSlash = '/' + 1;

WalkedKey walked_key_of(std::string_view key, const mvcc::KeyEntry& entry) {
  return {.key = key,
          .kind = entry.exists() ? WalkedKey::Kind::kKey : WalkedKey::Kind::kDeleted,
          .bytes = entry.exists() ? uint64_t{entry.newest.row_bytes} : 0,
          .create_revision = entry.create_revision,
          .mod_revision = entry.newest.main,
          .version = entry.version,
          .lease = entry.lease};
}

void add_history(const mvcc::KeyEntry& entry, WalkedKey& walked) {
  const mvcc::Versions::Totals older = entry.older.totals();
  walked.old_revisions = older.versions;
  walked.old_bytes = older.row_bytes;
  if (entry.exists()) return;
  walked.old_revisions += 1;
  walked.old_bytes += entry.newest.row_bytes;
}

WalkedKey walked_key_of(const v2::Node& node) {
  return {.key = node.path,
          .kind = node.dir ? WalkedKey::Kind::kDirectory : WalkedKey::Kind::kKey,
          .bytes = node.dir ? 0 : node.path.size() + node.value.size(),
          .create_revision = static_cast<int64_t>(node.created_index),
          .mod_revision = static_cast<int64_t>(node.modified_index),
          .deadline = node.deadline};
}

/// The rule of AccessRules::check_path().
bool may_read_node(const auth::RangeSet& readable, const v2::Node& node) {
  return (!node.dir && readable.covers(node.path)) || covers_directory(readable, node.path);
}

bool may_read_below(const auth::RangeSet& readable, const v2::Node& node) {
  const std::string stem = node.path + '/';
  const std::optional<std::string_view> first = readable.first_from(stem);
  return first && first->starts_with(stem);
}

}  // namespace

bool covers_directory(const auth::RangeSet& readable, std::string_view directory) {
  return readable.covers(std::string(directory) + '/', std::string(directory) + kAfterSlash);
}

KeyWalk::KeyWalk(bool is_v2, std::string_view prefix, std::string_view from)
    : is_v2_(is_v2), prefix_(prefix) {
  if (is_v2 && !prefix_.starts_with('/')) prefix_.insert(0, "/");
  position_ = from.starts_with(prefix_) ? from : prefix_;
}

KeyChild KeyWalk::child_of(const WalkedKey& key) const {
  const size_t slash = key.key.find('/', prefix_.size());
  return {key.key.substr(0, slash),
          slash != std::string_view::npos || key.kind == WalkedKey::Kind::kDirectory};
}

KeyWalk::End KeyWalk::advance(const StateMachine& machine, const auth::User* user, const Visit& visit) {
  const auto rights = user == nullptr ? nullptr : machine.auth().policy().rights_of(*user);
  const auth::RangeSet* readable = rights == nullptr ? nullptr : &rights->read;
  return is_v2_ ? advance_v2(machine.tree(), readable, visit)
                : advance_v3(machine.v3().keyspace().index(), readable, visit);
}

KeyWalk::End KeyWalk::advance_v3(const mvcc::KeyIndex& index, const auth::RangeSet* readable,
                                 const Visit& visit) {
  const mvcc::KeyIndex::Map& keys = index.map();
  size_t work = 0;
  for (auto it = keys.lower_bound(std::string_view(position_)); it != keys.end();) {
    const std::string_view key = it->first;
    if (!key.starts_with(prefix_)) break;
    if (work >= kWalkSliceWork) return position_ = key, End::kPaused;
    work += 1 + key.size() / kWalkKeyBytesPerWork;
    if (readable != nullptr && !readable->covers(key)) {
      const std::optional<std::string_view> first = readable->first_from(key);
      it = first ? keys.lower_bound(*first) : keys.end();
      work += kWalkSeekWork;
      continue;
    }
    WalkedKey walked = walked_key_of(key, it->second);
    if (measures_history_) add_history(it->second, walked);
    work += std::min(walked.old_revisions, kWalkVersionsMax);
    const Step step = visit(walked);
    if (step == Step::kStop) return position_ = key, End::kStopped;
    if (step == Step::kSkipChild && child_of(walked).is_directory) {
      it = keys.lower_bound(std::string_view(std::string(child_of(walked).name) + kAfterSlash));
      work += kWalkSeekWork;
    } else {
      ++it;
    }
  }
  return End::kComplete;
}

KeyWalk::End KeyWalk::advance_v2(const v2::Tree& tree, const auth::RangeSet* readable, const Visit& visit) {
  using TreeStep = v2::Tree::Step;
  size_t work = 0;
  for (bool has_skipped = true; std::exchange(has_skipped, false); work += kWalkSeekWork) {
    std::optional<End> end;
    tree.walk(std::string(position_), [&](const v2::Node& node) {
      if (!node.path.starts_with(prefix_)) return TreeStep::kStop;
      if (work >= kWalkSliceWork) return position_ = node.path, end = End::kPaused, TreeStep::kStop;
      work += (readable == nullptr ? 1 : 4) * (1 + node.path.size() / kWalkKeyBytesPerWork);
      if (readable != nullptr && !may_read_node(*readable, node))
        return node.dir && may_read_below(*readable, node) ? TreeStep::kNext : TreeStep::kSkipChildren;
      const WalkedKey walked = walked_key_of(node);
      const Step step = visit(walked);
      if (step == Step::kNext) return TreeStep::kNext;
      if (step == Step::kStop) return position_ = node.path, end = End::kStopped, TreeStep::kStop;
      position_ = std::string(child_of(walked).name) + '\0';  // The lowest name after it.
      has_skipped = true;
      return TreeStep::kStop;
    });
    if (end) return *end;
  }
  return End::kComplete;
}

}  // namespace rallypoint::server

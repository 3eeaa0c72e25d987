#include "storage/v2/v2_listing.h"

#include <utility>

#include "raft/base/prefetch.h"

namespace rallypoint::v2 {
namespace {

/// What a saved node takes in memory besides its path and value.
constexpr size_t kFormerOverhead = 320;

int64_t seconds_left(const std::optional<Instant>& deadline, const Clock& now) {
  const int64_t left_us = deadline ? (*deadline - now.cluster_time).us : 0;
  return left_us <= 0 ? 0 : (left_us + 999'999) / 1'000'000;
}

/// Each child lies in several blocks of memory. This lets the cache misses of many children overlap.
template <class Iterator>
void prefetch_children(Iterator first, Iterator end, size_t count) {
  Iterator last = first;
  for (; last != end && count > 0; ++last, --count) {
    prefetch_memory(&last->second->path);
    prefetch_memory(&last->second->created_index);
    prefetch_memory(&last->second->expiration_unix_ns);
  }
  for (; first != last; ++first) {
    prefetch_memory(first->second->path.data());
    prefetch_memory(first->first.data() + first->first.size());
    prefetch_memory(first->second->value.data());
    prefetch_memory(first->second->value.data() + first->second->value.size());
  }
}

/// Reuses the memory of `view`, and only borrows the value.
void fill_view(const Node& node, const Clock& now, NodeView& view) {
  if (node.parent != nullptr) view.key = node.path;
  view.dir = node.dir;
  view.value = node.dir ? std::nullopt : std::optional(Bytes::sharing(nullptr, node.value.view()));
  view.ttl_s = seconds_left(node.deadline, now);
  view.expiration_unix_ns = node.deadline ? node.expiration_unix_ns : 0;
  view.modified_index = node.modified_index;
  view.created_index = node.created_index;
}

}  // namespace

NodeView view_of(const Node& node, const Clock& now) {
  NodeView view;
  fill_view(node, now, view);
  if (!node.dir) view.value = node.value;
  return view;
}

void FormerNodes::save(const Node& node, uint64_t index, bool is_new) {
  if (paths_.empty()) return;
  const Node* listed = node.parent;
  while (listed != nullptr && !paths_.contains(listed->path)) listed = listed->parent;
  if (listed == nullptr) return;
  Key key{node.parent->path, node.name(), index};
  // Listings read only the first change after their index.
  const auto first = saved_.upper_bound({std::get<0>(key), std::get<1>(key), *indexes_.rbegin()});
  if (first != saved_.end() && first->first <= key) return;
  Former former{std::nullopt, node.deadline, kFormerOverhead + 2 * node.path.size() + node.value.size()};
  if (!is_new) former.view = view_of(node, {});
  bytes_ += former.bytes;
  by_index_.push_back(saved_.emplace(std::move(key), std::move(former)).first);
  trim();
}

void FormerNodes::trim() {
  for (; !by_index_.empty(); by_index_.pop_front()) {
    const auto oldest = by_index_.front();
    const uint64_t index = std::get<2>(oldest->first);
    if (bytes_ <= kBytesMax && !indexes_.empty() && *indexes_.begin() < index) return;
    dropped_to_ = index;
    bytes_ -= oldest->second.bytes;
    saved_.erase(oldest);
  }
}

Listing::Listing(const Tree& tree, const ReadRequest& request, const Clock& now)
    : tree_(tree),
      former_(tree.former_),
      request_(request),
      now_(now),
      index_(tree.index()),
      head_(tree.read(request, now, false)) {
  former_->indexes_.insert(index_);
  former_->paths_.insert(request_.path);
  if (const auto* event = std::get_if<EventPtr>(&head_); event != nullptr && (*event)->node.dir)
    open_.push_back({(*event)->node, {}});
}

Listing::~Listing() {
  former_->indexes_.erase(former_->indexes_.find(index_));
  former_->paths_.erase(former_->paths_.find(request_.path));
  former_->trim();
}

Result<bool> Listing::next(size_t nodes_max, Visitor& visitor) {
  if (index_ < former_->dropped_to_)
    return Status::unavailable("too many keys changed while the directory was read; read it again");
  while (nodes_max > 0 && !open_.empty()) visit_children(nodes_max, visitor);
  return !open_.empty();
}

void Listing::visit_children(size_t& nodes_left, Visitor& visitor) {
  static const Node kDeleted;
  const std::string path = open_.size() == 1 ? request_.path : open_.back().view.key;
  std::string& name = open_.back().last_name;
  const Node* directory = tree_.find(path).node;
  const auto& children = (directory != nullptr ? *directory : kDeleted).children;
  const auto& saved = former_->saved_;
  auto child = children.upper_bound(name);
  if (!request_.recursive) prefetch_children(child, children.end(), nodes_left);
  auto changed = saved.upper_bound({path, name, UINT64_MAX});
  std::optional<NodeView> view;
  while (nodes_left > 0) {
    const bool has_changed = changed != saved.end() && std::get<0>(changed->first) == path;
    if (child == children.end() && !has_changed) {
      if (open_.size() > 1) visitor.leave(open_.back().view);
      open_.pop_back();
      return;
    }
    --nodes_left;
    const bool is_changed =
        has_changed && (child == children.end() || std::get<1>(changed->first) <= child->first);
    name = is_changed ? std::string_view(std::get<1>(changed->first)) : child->first;
    if (child != children.end() && (!is_changed || child->first == name))
      fill_view(*(child++)->second, now_, view ? *view : view.emplace());
    else
      view.reset();
    if (is_changed) {
      changed = saved.upper_bound({path, name, UINT64_MAX});
      if (const auto first = saved.upper_bound({path, name, index_}); first != changed) {
        view = first->second.view;
        if (view) view->ttl_s = seconds_left(first->second.deadline, now_);
      }
    }
    if (!view || name.starts_with('_')) continue;
    if (!visitor.enter(*view)) nodes_left = 0;
    if (view->dir && request_.recursive) return open_.push_back({std::move(*view), {}});
    visitor.leave(*view);
  }
}

}  // namespace rallypoint::v2

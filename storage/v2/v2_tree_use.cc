// What the v2 tree counts against quotas. These are replicated rules of cluster version 5.
#include <algorithm>

#include "storage/v2/v2_node.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::v2 {
namespace {

/// About what a member needs in memory for a node, apart from its path and value.
constexpr size_t kCountedNodeBytes = 256;
/// Of a slash and the name of an in-order key.
constexpr size_t kInOrderNameBytes = 21;

SpaceUse use_of_sizes(size_t path_and_value_bytes) {
  return {.bytes = static_cast<int64_t>(kCountedNodeBytes + path_and_value_bytes), .keys = 1};
}

}  // namespace

SpaceUse Tree::use_of(const Node& node) {
  return use_of_sizes(node.path.size() + node.value.size());
}

void Tree::count(std::string_view path, const SpaceUse& change) {
  bytes_ += change.bytes;
  if (meter_) meter_(path, change);
}

void Tree::set_value(Node& node, Bytes value) {
  count(node.path, {.bytes = static_cast<int64_t>(value.size()) - static_cast<int64_t>(node.value.size())});
  node.value = std::move(value);
}

void Tree::visit_growth(const WriteRequest& request, const SpaceMeter& visit) const {
  if (request.method == WriteRequest::Method::kDelete) return;
  const std::string_view path = request.path;
  const Place place = find(path);
  const bool is_post = request.method == WriteRequest::Method::kPost;
  const size_t value_bytes = request.dir ? 0 : request.value.size();
  if (place.node == nullptr) {
    for (size_t end = place.missing.size(); end < path.size();
         end = std::min(path.find('/', end + 1), path.size()))
      visit(path.substr(0, end), use_of_sizes(end));
    visit(path, use_of_sizes(path.size() + (is_post ? 0 : value_bytes)));
  } else if (!is_post && !request.refresh) {
    visit(path,
          {.bytes = static_cast<int64_t>(value_bytes) - static_cast<int64_t>(place.node->value.size())});
  }
  if (is_post) visit(path, use_of_sizes(path.size() + kInOrderNameBytes + value_bytes));
}

}  // namespace rallypoint::v2

// Tree::walk(). It keeps its own stack, because a client chooses the depth of the tree.
#include <vector>

#include "storage/v2/v2_node.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::v2 {
namespace {

/// The children of one directory that are still to be visited.
struct WalkLevel {
  decltype(Node::children)::const_iterator next, end;
};

std::vector<WalkLevel> walk_levels_at(const Node& root, std::string_view path) {
  std::vector<WalkLevel> levels;
  for (const Node* directory = &root;;) {
    path.remove_prefix(1);
    const std::string_view name = path.substr(0, path.find('/'));
    path.remove_prefix(name.size());
    WalkLevel& level =
        levels.emplace_back(WalkLevel{directory->children.lower_bound(name), directory->children.end()});
    if (path.empty() || level.next == level.end || level.next->first != name) return levels;
    directory = (level.next++)->second.get();
  }
}

}  // namespace

void Tree::walk(std::string_view from, const std::function<Step(const Node&)>& visit) const {
  std::vector<WalkLevel> levels = walk_levels_at(*root_, from);
  while (!levels.empty()) {
    if (levels.back().next == levels.back().end) {
      levels.pop_back();
      continue;
    }
    const Node& node = *(levels.back().next++)->second;
    const Step step = visit(node);
    if (step == Step::kStop) return;
    if (step == Step::kNext && node.dir) levels.push_back({node.children.begin(), node.children.end()});
  }
}

}  // namespace rallypoint::v2

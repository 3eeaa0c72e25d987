// Listing: reads a directory of the v2 tree in slices, as it was when the listing was opened.
//
// The tree has no versions. So while listings are open, it saves the former state of every node that changes
// below their directories (FormerNodes). A listing merges these with the present children. A write saves a
// node once, however many listings are open.
//
// Pure and single-threaded. None of this is replicated state.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <vector>

#include "storage/v2/v2_node.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::v2 {

/// The node as an answer shows it, without children.
NodeView view_of(const Node& node, const Clock& now);

class FormerNodes {
 public:
  /// Beyond this the oldest saved nodes are dropped, and the listings that need them fail.
  static constexpr size_t kBytesMax = size_t{64} << 20;

  /// The write with this index is about to change or delete the node, or has just created it.
  void save(const Node& node, uint64_t index, bool is_new);

 private:
  friend class Listing;
  using Key = std::tuple<std::string, std::string, uint64_t>;  ///< directory, name, index of the change
  struct Former {
    std::optional<NodeView> view;  ///< nullopt = the node did not exist
    std::optional<Instant> deadline;
    size_t bytes = 0;
  };
  void trim();

  std::map<Key, Former> saved_;
  std::deque<std::map<Key, Former>::iterator> by_index_;
  size_t bytes_ = 0;
  uint64_t dropped_to_ = 0;           ///< a listing at a lower index can't continue
  std::multiset<uint64_t> indexes_;   ///< of the open listings
  std::multiset<std::string> paths_;  ///< of the open listings
};

class Listing {
 public:
  class Visitor {
   public:
    /// Called for each node before its children. Returns false to end the slice. The value is borrowed.
    virtual bool enter(const NodeView& node) = 0;
    /// Called for each node after its children.
    virtual void leave(const NodeView& node) = 0;

   protected:
    ~Visitor() = default;
  };

  /// The tree must stay in place while next() is called. It may be destroyed before the listing.
  Listing(const Tree& tree, const ReadRequest& request, const Clock& now);
  ~Listing();
  Listing(const Listing&) = delete;
  Listing& operator=(const Listing&) = delete;

  /// What Tree::read() answers, without the children.
  [[nodiscard]] const Outcome& head() const { return head_; }
  /// Visits up to `nodes_max` nodes below the head. Returns false at the end. Fails with Unavailable if too
  /// much has changed since the listing was opened.
  Result<bool> next(size_t nodes_max, Visitor& visitor);

 private:
  struct Directory {
    NodeView view;
    std::string last_name;  ///< of the child that was visited last
  };
  /// Continues in the innermost directory until it ends, a subdirectory begins, or `nodes_left` is 0.
  void visit_children(size_t& nodes_left, Visitor& visitor);

  const Tree& tree_;
  const std::shared_ptr<FormerNodes> former_;
  const ReadRequest request_;
  const Clock now_;
  const uint64_t index_;
  const Outcome head_;
  std::vector<Directory> open_;  ///< the innermost last
};

}  // namespace rallypoint::v2

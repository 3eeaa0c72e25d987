#include "storage/snapshot/etcd_database_writer.h"

#include <utility>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "storage/snapshot/etcd_pages.h"

namespace rallypoint::storage {
namespace {

constexpr size_t kWrittenPageBytes = 4096;
/// A leaf spans several pages. With one page per leaf, values above 2 KiB would leave half the file empty.
constexpr size_t kLeafBytesTarget = 8 * kWrittenPageBytes;
/// So many revisions fill most of a page.
constexpr size_t kChildrenPerBranch = 100;
/// bbolt panics when it rebalances the only child of a branch.
constexpr size_t kChildrenMin = 2;
/// Pages are collected up to this size for one write.
constexpr size_t kUnwrittenBytesMax = 64 << 10;

size_t pages_for(size_t bytes) {
  return (bytes + kWrittenPageBytes - 1) / kWrittenPageBytes;
}

void append_page_head(std::string& out, uint64_t id, uint16_t flags, size_t count, size_t pages) {
  append_little_endian<uint64_t>(out, id);
  append_little_endian<uint16_t>(out, flags);
  append_little_endian(out, static_cast<uint16_t>(count));
  append_little_endian(out, static_cast<uint32_t>(pages - 1));
}

std::string encode_bucket(uint64_t root) {
  std::string bucket;
  append_little_endian<uint64_t>(bucket, root);
  append_little_endian<uint64_t>(bucket, 0);
  return bucket;
}

/// As in bbolt, the head of an even transaction lies in page 0, and that of an odd one in page 1.
std::string encode_head_page(uint64_t transaction, uint64_t root, uint64_t freelist, uint64_t pages) {
  std::string page;
  append_page_head(page, transaction % 2, etcd_pages::kHead, 0, 1);
  append_little_endian(page, static_cast<uint32_t>(etcd_pages::kMagic));
  append_little_endian(page, static_cast<uint32_t>(etcd_pages::kVersion));
  append_little_endian<uint32_t>(page, kWrittenPageBytes);
  append_little_endian<uint32_t>(page, 0);
  page += encode_bucket(root);
  for (const uint64_t number : {freelist, pages, transaction}) append_little_endian<uint64_t>(page, number);
  append_little_endian<uint64_t>(page, etcd_pages::fnv1a(page.substr(etcd_pages::kPageHeadBytes)));
  page.resize(kWrittenPageBytes);
  return page;
}

}  // namespace

EtcdDatabaseWriter::EtcdDatabaseWriter(DumpFile& file)
    : file_(file), unwritten_(2 * kWrittenPageBytes, '\0') {}

Status EtcdDatabaseWriter::put(std::string_view bucket, std::string_view key, std::string_view value) {
  const auto found = buckets_.find(bucket);
  RALLY_CHECK(found != buckets_.end(), "bucket", bucket);
  return add_pair(found->second, key, value);
}

Status EtcdDatabaseWriter::add_pair(Tree& tree, std::string_view key, std::string_view value) {
  RALLY_CHECK(key > tree.last_key && key.size() <= kKeyBytesMax, "key_bytes", key.size());
  tree.last_key = key;
  const size_t before =
      etcd_pages::kPageHeadBytes + tree.sizes.size() * etcd_pages::kElementBytes + tree.pairs.size();
  const size_t after = before + etcd_pages::kElementBytes + key.size() + value.size();
  // A pair that fits into the leaf's last page costs nothing.
  if (!tree.sizes.empty() && after > kLeafBytesTarget && pages_for(after) > pages_for(before))
    RALLY_RETURN_IF_ERROR(close_leaf(tree));
  tree.sizes.push_back({static_cast<uint32_t>(key.size()), static_cast<uint32_t>(value.size())});
  tree.pairs.append(key).append(value);
  return Status::ok();
}

Status EtcdDatabaseWriter::close_leaf(Tree& tree) {
  size_t distance = tree.sizes.size() * etcd_pages::kElementBytes;  // from an element to its pair
  Child leaf{tree.sizes.empty() ? "" : tree.pairs.substr(0, tree.sizes.front().key),
             begin_page(etcd_pages::kLeaf, tree.sizes.size(), distance + tree.pairs.size())};
  for (const Tree::Sizes& sizes : tree.sizes) {
    for (const uint64_t number :
         {uint64_t{tree.element_flags}, uint64_t{distance}, uint64_t{sizes.key}, uint64_t{sizes.value}})
      append_little_endian(unwritten_, static_cast<uint32_t>(number));
    distance = distance + sizes.key + sizes.value - etcd_pages::kElementBytes;
  }
  unwritten_ += tree.pairs;
  tree.sizes.clear();
  tree.pairs.clear();
  RALLY_RETURN_IF_ERROR(end_page());
  return add_child(tree, 0, std::move(leaf));
}

Status EtcdDatabaseWriter::add_child(Tree& tree, size_t level, Child child) {
  if (level == tree.levels.size()) tree.levels.emplace_back();
  tree.levels[level].push_back(std::move(child));
  // Some children stay behind, so that the level's last branch has enough of them.
  if (tree.levels[level].size() < kChildrenPerBranch + kChildrenMin) return Status::ok();
  return close_branch(tree, level, kChildrenPerBranch);
}

Status EtcdDatabaseWriter::close_branch(Tree& tree, size_t level, size_t count) {
  std::vector<Child>& children = tree.levels[level];
  std::string keys;
  for (size_t i = 0; i < count; ++i) keys += children[i].first_key;
  size_t distance = count * etcd_pages::kElementBytes;
  Child branch{children.front().first_key, begin_page(etcd_pages::kBranch, count, distance + keys.size())};
  for (size_t i = 0; i < count; ++i) {
    append_little_endian(unwritten_, static_cast<uint32_t>(distance));
    append_little_endian(unwritten_, static_cast<uint32_t>(children[i].first_key.size()));
    append_little_endian<uint64_t>(unwritten_, children[i].page);
    distance = distance + children[i].first_key.size() - etcd_pages::kElementBytes;
  }
  unwritten_ += keys;
  children.erase(children.begin(), children.begin() + static_cast<ptrdiff_t>(count));
  RALLY_RETURN_IF_ERROR(end_page());
  return add_child(tree, level + 1, std::move(branch));
}

Result<uint64_t> EtcdDatabaseWriter::close_tree(Tree& tree) {
  RALLY_RETURN_IF_ERROR(close_leaf(tree));  // It is empty only if the whole tree is.
  for (size_t level = 0; tree.levels[level].size() > 1; ++level)
    RALLY_RETURN_IF_ERROR(close_branch(tree, level, tree.levels[level].size()));
  return tree.levels.back().front().page;
}

uint64_t EtcdDatabaseWriter::begin_page(uint16_t flags, size_t count, size_t content_bytes) {
  const uint64_t id = (file_.bytes() + unwritten_.size()) / kWrittenPageBytes;
  append_page_head(unwritten_, id, flags, count, pages_for(etcd_pages::kPageHeadBytes + content_bytes));
  return id;
}

Status EtcdDatabaseWriter::end_page() {
  unwritten_.resize(pages_for(unwritten_.size()) * kWrittenPageBytes);
  if (unwritten_.size() < kUnwrittenBytesMax) return Status::ok();
  Status written = file_.append(unwritten_);
  unwritten_.clear();
  return written;
}

Status EtcdDatabaseWriter::finish() {
  Tree names;
  names.element_flags = etcd_pages::kIsBucket;
  for (auto& [name, tree] : buckets_) {
    const auto root = close_tree(tree);
    if (!root.is_ok()) return root.status();
    RALLY_RETURN_IF_ERROR(add_pair(names, name, encode_bucket(*root)));
  }
  const auto root = close_tree(names);
  if (!root.is_ok()) return root.status();
  const uint64_t freelist = begin_page(etcd_pages::kFreelist, 0, 0);
  RALLY_RETURN_IF_ERROR(end_page());
  if (!unwritten_.empty()) RALLY_RETURN_IF_ERROR(file_.append(unwritten_));
  const uint64_t pages = freelist + 1;
  RALLY_RETURN_IF_ERROR(file_.overwrite(0, encode_head_page(kTransaction - 1, *root, freelist, pages) +
                                               encode_head_page(kTransaction, *root, freelist, pages)));
  return file_.sync();
}

}  // namespace rallypoint::storage

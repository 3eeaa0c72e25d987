#include "rendezvous/run/drains.h"

#include <algorithm>

#include "raft/base/yield.h"
#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {
namespace {

constexpr uint32_t kDrainsPerCallMax = 1000;
constexpr size_t kDrainTextBytesMax = 256;

std::string drain_key(std::string_view node) {
  return std::string(Drains::kTable).append(node);
}

Status validate_drained_names(const google::protobuf::RepeatedPtrField<std::string>& nodes) {
  if (nodes.empty() || nodes.size() > static_cast<int>(kDrainsPerCallMax))
    return Status::invalid_argument("nodes has " + std::to_string(nodes.size()) +
                                    " names; allowed are 1 to " + std::to_string(kDrainsPerCallMax));
  for (const std::string& node : nodes)
    if (node.empty() || node.size() > kDrainTextBytesMax || node.find('\0') != std::string::npos)
      return Status::invalid_argument("the name of a node has " + std::to_string(node.size()) +
                                      " bytes; allowed are 1 to 256, none of them zero");
  return Status::ok();
}

/// The name of the agent's host if it is a further one there, and otherwise its own name. "gpu_1" on the host
/// "gpu_1" does not belong to "gpu".
std::string_view host_name_of(const v1::Node& node) {
  const std::string_view name = node.name();
  const size_t end = name.find_last_not_of("0123456789");
  const bool has_number = end != std::string_view::npos && end + 1 < name.size() && name[end] == '_';
  return has_number && name.substr(0, end) == node.address() ? name.substr(0, end) : name;
}

}  // namespace

Status validate(const v1::SetDrainRequest& request) {
  if (request.reason().size() > kDrainTextBytesMax)
    return Status::invalid_argument("reason has " + std::to_string(request.reason().size()) +
                                    " bytes; allowed are 0 to 256");
  return validate_drained_names(request.nodes());
}

Status validate(const v1::ListDrainsRequest&) {
  return Status::ok();
}

Status validate(const v1::PreviewDrainRequest& request) {
  return validate_drained_names(request.nodes());
}

std::array<std::string_view, 3> drain_names_of(const v1::Member& node, ClusterVersion version) {
  if (version < since::kAgentTraits) return {node.node().name(), host_name_of(node.node())};
  return {node.node().name(), node.node().address(), node.traits().host()};
}

bool Drains::covers(const v1::Member& node, ClusterVersion version) const {
  return std::ranges::any_of(drain_names_of(node, version),
                             [this](std::string_view name) { return drains_.contains(name); });
}

bool Drains::erase(const std::string& node, storage::WriteBatch& rows, uint64_t& digest) {
  const auto found = drains_.find(node);
  if (found == drains_.end()) return false;
  digest -= row_hash(drain_key(node), found->second.SerializeAsString());
  rows.erase(drain_key(node));
  drains_.erase(found);
  return true;
}

void Drains::erase_all(storage::WriteBatch& rows, uint64_t& digest) {
  while (!drains_.empty()) {
    yield_point();
    erase(std::string(drains_.begin()->first), rows, digest);
  }
}

Result<v1::SetDrainResponse> Drains::set(const v1::SetDrainRequest& request, const Moment& moment,
                                         storage::WriteBatch& rows, uint64_t& digest) {
  const auto added =
      std::ranges::count_if(request.nodes(), [&](auto& node) { return !drains_.contains(node); });
  if (request.drained() && drains_.size() + static_cast<size_t>(added) > kDrainsMax)
    return Status::resource_exhausted(std::to_string(drains_.size()) + " nodes are drained, and at most " +
                                      std::to_string(kDrainsMax) + " may be; undrain those that are gone");
  v1::SetDrainResponse response;
  for (const std::string& node : request.nodes()) {
    const auto before = drains_.find(node);
    const bool was_drained = before != drains_.end();
    if (was_drained != request.drained()) response.add_changed(node);
    if (was_drained && request.drained() && request.reason().empty()) continue;
    v1::Drain row;
    row.set_node(node);
    row.set_reason(request.reason());
    row.set_wall_us(was_drained ? before->second.wall_us() : moment.wall_us);
    erase(node, rows, digest);
    if (!request.drained()) continue;
    digest += row_hash(drain_key(node), row.SerializeAsString());
    rows.put(drain_key(node), row.SerializeAsString());
    load(row);
  }
  return response;
}

v1::ListDrainsResponse Drains::list(const v1::ListDrainsRequest& request) const {
  const uint32_t limit =
      request.limit() == 0 ? kDrainsPerCallMax : std::min(request.limit(), kDrainsPerCallMax);
  v1::ListDrainsResponse response;
  auto next = drains_.upper_bound(request.after());
  for (uint32_t count = 0; next != drains_.end() && count < limit; ++next, ++count)
    *response.add_drains() = next->second;
  response.set_more(next != drains_.end());
  return response;
}

}  // namespace rallypoint::rendezvous

#include "rendezvous/store/store_ports.h"

#include <algorithm>

namespace rallypoint::rendezvous {
namespace {

/// Of one table. A member has one or two for a run.
constexpr size_t kAttachedPortsMax = 64;
/// The mark is kept as a port with this name, which no real one has.
constexpr const char* kWrittenMark = "";

/// Returns the port of the request if the same process has attached it.
const StoreTable::Port* find_own_port(const StoreTable& table, const v1::StoreRequest& request) {
  const auto it = table.ports().find(request.keys(0));
  return it != table.ports().end() && it->second.process == request.values(0) ? &it->second : nullptr;
}

bool is_used_by_others(const StoreTable& table, const std::string& name, Instant now) {
  return std::any_of(table.ports().begin(), table.ports().end(), [&](const auto& port) {
    return port.first != name && port.first != kWrittenMark && now - port.second.renewed < kPortTimeout;
  });
}

void erase_ports(StoreTable& table, storage::WriteBatch& rows) {
  while (!table.ports().empty()) table.erase_port(std::string(table.ports().begin()->first), rows);
}

void clear_unless_used_by_others(StoreTable& table, const std::string& name, Instant now,
                                 storage::WriteBatch& rows) {
  if (is_used_by_others(table, name, now)) return;
  if (is_written_by_port(table)) {
    if (table.kept() == 0) return table.erase_all(rows);
    table.erase_unkept(rows);
  }
  erase_ports(table, rows);
}

}  // namespace

void mark_written_by_port(StoreTable& table, storage::WriteBatch& rows) {
  // A port whose clients came before cluster version 3 is not attached until its next renewal. With the
  // mark, that renewal would remove their keys.
  if (table.ports().empty()) return;
  if (!is_written_by_port(table)) table.set_port(kWrittenMark, {}, rows);
}

bool is_written_by_port(const StoreTable& table) {
  return table.ports().contains(kWrittenMark);
}

void unmark_written_by_port(StoreTable& table, storage::WriteBatch& rows) {
  table.erase_port(kWrittenMark, rows);
}

void detach_silent_ports(StoreTable& table, Instant now, storage::WriteBatch& rows) {
  if (!is_used_by_others(table, kWrittenMark, now)) erase_ports(table, rows);
}

bool is_attached(const StoreTable& table, const v1::StoreRequest& request) {
  const StoreTable::Port* port = find_own_port(table, request);
  return port != nullptr && port->period == request.amount();
}

Status apply_port(StoreTable& table, const v1::StoreRequest& request, Instant now,
                  storage::WriteBatch& rows) {
  const std::string& name = request.keys(0);
  const StoreTable::Port* own = find_own_port(table, request);
  if (own != nullptr && own->period > request.amount()) return Status::ok();
  if (request.operation() == v1::STORE_DETACH) {
    if (own == nullptr) return Status::ok();
    clear_unless_used_by_others(table, name, now, rows);
    table.erase_port(name, rows);
    return Status::ok();
  }
  if (!is_attached(table, request)) clear_unless_used_by_others(table, name, now, rows);
  if (!table.ports().contains(name) && table.ports().size() >= kAttachedPortsMax)
    return Status::resource_exhausted("more than " + std::to_string(kAttachedPortsMax) +
                                      " TCPStore ports serve this run; use fewer");
  table.set_port(name, {request.values(0), request.amount(), now}, rows);
  return Status::ok();
}

}  // namespace rallypoint::rendezvous

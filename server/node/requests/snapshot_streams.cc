#include "server/node/requests/snapshot_streams.h"

#include <algorithm>
#include <string>
#include <utility>

namespace rallypoint::server {

void SnapshotStreams::add(const Call& call, const RaftPosition& at) {
  if (clients_.size() >= kClientsMax) {
    return replies_.fail(
        call,
        Status::resource_exhausted("rallypoint: " + std::to_string(kClientsMax) +
                                   " clients are saving a snapshot of this member; try again later"),
        at);
  }
  id_of_call_[call_key(call)] = next_id_;
  clients_[next_id_++] = {call, at.applied};
}

void SnapshotStreams::resume(const Call& call) {
  if (const auto it = id_of_call_.find(call_key(call)); it != id_of_call_.end())
    jobs_.push_back({it->second, SnapshotJob::What::kNext});
}

std::vector<Call> SnapshotStreams::calls() const {
  std::vector<Call> calls;
  calls.reserve(clients_.size());
  for (const auto& [key, client] : clients_) calls.push_back(client.call);
  return calls;
}

void SnapshotStreams::cancel(const Call& call) {
  if (const auto it = id_of_call_.find(call_key(call)); it != id_of_call_.end()) remove(it->second);
}

void SnapshotStreams::remove(uint64_t id) {
  const Client client = clients_.extract(id).mapped();
  id_of_call_.erase(call_key(client.call));
  const auto dump = dumps_.find(client.dump);
  if (dump == dumps_.end()) return;
  jobs_.push_back({id, SnapshotJob::What::kEnd});
  if (--dump->second.clients != 0) return;
  was_abandoned_ = !dump->second.is_written;
  dump->second.shared->abandon();
  dumps_.erase(dump);
}

std::vector<SnapshotJob> SnapshotStreams::take_jobs(Index applied) {
  for (const auto& [number, dump] : dumps_) dump.shared->set_applied(applied);
  for (auto& [id, client] : clients_) {
    if (client.dump != 0) continue;
    if (dumps_.empty() || dumps_.rbegin()->second.applied < client.needs) {
      if (dumps_.size() >= kDumpsMax || (!dumps_.empty() && !dumps_.rbegin()->second.is_written)) break;
      if (was_abandoned_ && !client.has_waited) break;
      dumps_[id].applied = applied;
    }
    auto& [number, dump] = *dumps_.rbegin();
    client.dump = number;
    ++dump.clients;
    jobs_.push_back({id, SnapshotJob::What::kStart, dump.shared});
  }
  return std::exchange(jobs_, {});
}

void SnapshotStreams::send(SnapshotPart&& part, const etcdserverpb::ResponseHeader& header, Instant now,
                           const RaftPosition& at) {
  const auto it = clients_.find(part.id);
  if (it == clients_.end()) return;
  Client& client = it->second;
  if (!part.status.is_ok()) {
    replies_.fail(client.call, std::move(part.status), at);
    return remove(part.id);
  }
  dumps_.at(client.dump).is_written = true;
  // Reading fast earns no time for later.
  const Duration earned =
      Duration::micros(static_cast<int64_t>(part.bytes.size()) * 1'000'000 / kBytesPerSecondMin);
  client.due = client.due.us == 0 ? now + kLagMax : std::min(client.due + earned, now + kLagMax);
  etcdserverpb::SnapshotResponse response;
  *response.mutable_header() = header;
  response.set_remaining_bytes(part.remaining_bytes);
  response.set_blob(std::move(part.bytes));
  response.set_version("3.6.0");
  replies_.add(client.call, Bytes(response.SerializeAsString()), part.is_last);
  if (part.is_last) remove(part.id);
}

void SnapshotStreams::expire(Instant now, const RaftPosition& at) {
  // While the snapshotter writes a dump it reads no parts, which is no client's fault.
  const bool others_wait = !dumps_.empty() && dumps_.rbegin()->second.is_written &&
                           (clients_.size() >= kClientsMax || clients_.rbegin()->second.dump == 0);
  for (auto it = clients_.begin(); it != clients_.end();) {
    auto& [id, client] = *it++;
    if (client.since.us == 0) client.since = now;
    client.has_waited = now - client.since >= kWaitAfterAbandoned;
    if (client.due.us == 0) continue;
    if (!others_wait) client.due = now + kLagMax;
    if (now < client.due) continue;
    replies_.fail(client.call,
                  Status::resource_exhausted("rallypoint: the snapshot was read at less than 1 MB/s while "
                                             "other clients waited; save it again"),
                  at);
    return remove(id);
  }
}

}  // namespace rallypoint::server

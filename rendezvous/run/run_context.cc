#include "rendezvous/run/run_context.h"

#include <cstdio>
#include <utility>

#include "raft/base/check.h"
#include "raft/base/reason.h"
#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {

void RunContext::begin_event(const Moment& moment) {
  RALLY_CHECK(!std::exchange(in_event_, true), "an event inside another one, run", row_.id());
  event_time_ = moment.now;
  row_.set_changed_wall_us(moment.wall_us);
}

void RunContext::wake(const NodeRecord& record) const {
  world_.touched->push_back(Roster::row_key(row_.id(), record.row.node().name()));
}

void RunContext::wake_run() const {
  world_.touched->push_back(row_key(row_.id()));
}

void RunContext::wake_all() const {
  wake_run();
  for (const auto& [name, record] : roster_)
    if (record.is_present() || record.row.has_challenger()) wake(record);
}

Status RunContext::closed_status() const {
  return Status::failed_precondition("run \"" + row_.id() + "\" was closed" +
                                     (row_.closed_by().empty() ? "" : " by " + row_.closed_by()) +
                                     (row_.cause().empty() ? "" : ": " + row_.cause()) +
                                     "; reopen it, or use another run id")
      .with_reason(Reason::kRunClosed);
}

std::string RunContext::row_key(std::string_view id) {
  return "rr" + std::string(id);
}

std::string seconds_text(int64_t us) {
  char text[32];
  std::snprintf(text, sizeof text, "%.1f s", static_cast<double>(us) / 1e6);
  return text;
}

bool has_unknown_fields(const google::protobuf::Message& message) {
  return !message.GetReflection()->GetUnknownFields(message).empty();
}

void put_hashed_row(std::string key, const google::protobuf::Message& row, ClusterVersion version,
                    uint64_t& hash, storage::WriteBatch& batch, uint64_t& digest) {
  std::string value = row.SerializeAsString();
  digest -= hash;
  digest += hash = row_hash(key, value, version);
  batch.put(std::move(key), std::move(value));
}

}  // namespace rallypoint::rendezvous

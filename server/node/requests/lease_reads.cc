#include "server/node/requests/lease_reads.h"

#include <memory>
#include <vector>

#include "server/coordination/lease_answers.h"
#include "server/state/access_rules.h"

namespace rallypoint::server {
namespace {

constexpr size_t kLeasesPerSlice = 256;
/// A lease with more is listed by a walk over all keys, which takes longer but has slices.
constexpr lease::Lessor::KeysSize kLeaseKeysInOneStepMax{4096, size_t{1} << 20};

/// Leaves out the leases that the caller may not use.
std::string encode_lease_list(const std::vector<int64_t>& ids, auth::Caller caller,
                              const StateMachine& machine) {
  const bool sees_all = machine.auth().policy().allows_everything(caller);
  const AccessRules rules(machine, caller);
  etcdserverpb::LeaseLeasesResponse response;
  for (const int64_t id : ids)
    if (sees_all || (machine.v3().lessor().exists(id) && rules.check_lease(id).is_ok()))
      response.add_leases()->set_id(id);
  return response.SerializeAsString();
}

std::string encode_lease_list_header(const ReadContext& context) {
  etcdserverpb::LeaseLeasesResponse response;
  fill_header(*response.mutable_header(), context.header, context.machine.v3().keyspace().revision());
  return response.SerializeAsString();
}

Bytes encode_time_to_live(int64_t lease, bool with_keys, const ReadContext& context) {
  const int64_t left_s =
      context.machine.v3().lessor().time_left_s(lease, context.clock.cluster_time).value_or(-1);
  return time_to_live_answer(context.machine, context.header, lease, left_s, with_keys);
}

/// Reads a snapshot of the engine. Slices run between batches, when the engine has everything that was
/// applied.
class LongLeaseList final : public LongRead {
 public:
  explicit LongLeaseList(auth::Caller caller) : caller_(caller) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    if (view_ == nullptr) {
      engine_ = context.machine.engine();
      view_ = engine_->snapshot();
      out.add(encode_lease_list_header(context));
    }
    const auto ids = lease::Lessor::stored_leases(*view_, next_id_, kLeasesPerSlice);
    if (!ids.is_ok()) return ids.status();
    out.add(encode_lease_list(*ids, caller_, context.machine));
    if (ids->size() < kLeasesPerSlice || ids->back() == INT64_MAX) return Progress::kDone;
    next_id_ = ids->back() + 1;
    return Progress::kIncomplete;
  }

 private:
  const auth::Caller caller_;
  std::shared_ptr<storage::Engine> engine_;  ///< must outlive view_
  std::unique_ptr<storage::EngineView> view_;
  int64_t next_id_ = INT64_MIN;
};

class LongLeaseKeys final : public LongReader {
 public:
  LongLeaseKeys(const etcdserverpb::LeaseTimeToLiveRequest& request, auth::Caller caller)
      : request_(request), caller_(caller) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    if (reader_ != nullptr) return LongReader::next(context, out);
    // Other keys may have been attached while the read waited.
    RALLY_RETURN_IF_ERROR(AccessRules(context.machine, caller_).check(request_));
    const auto size = context.machine.v3().lessor().keys_size(request_.id(), kLeaseKeysInOneStepMax.keys);
    const bool is_small =
        size.keys <= kLeaseKeysInOneStepMax.keys && size.bytes <= kLeaseKeysInOneStepMax.bytes;
    out.add(encode_time_to_live(request_.id(), is_small, context).to_string());
    if (is_small) return Progress::kDone;
    reader_ = context.machine.v3().keyspace().open_lease_keys(request_.id());
    return Progress::kIncomplete;
  }

 private:
  const etcdserverpb::LeaseTimeToLiveRequest request_;
  const auth::Caller caller_;
};

}  // namespace

void read_leases(const V3Read& read, const ReadContext& context, RequestQueues& queues) {
  const lease::Lessor& lessor = context.machine.v3().lessor();
  LongReads& long_reads = queues.long_reads;
  if (read.kind == V3Read::Kind::kLeaseLeases) {
    if (!long_reads.admit_at_once(read.call, lessor.size(), 0))
      return long_reads.add(read.call, std::make_unique<LongLeaseList>(read.call.caller), context.at);
    return queues.replies.add(read.call,
                              Bytes(encode_lease_list_header(context) +
                                    encode_lease_list(lessor.leases(), read.call.caller, context.machine)));
  }
  const auto& request = static_cast<const etcdserverpb::LeaseTimeToLiveRequest&>(*read.message);
  const auto size = request.keys() ? lessor.keys_size(request.id(), long_reads.limits().at_once_keys_max)
                                   : lease::Lessor::KeysSize();
  if (!long_reads.admit_at_once(read.call, size.keys, size.bytes))
    return long_reads.add(read.call, std::make_unique<LongLeaseKeys>(request, read.call.caller), context.at);
  queues.replies.add(read.call, encode_time_to_live(request.id(), request.keys(), context));
}

}  // namespace rallypoint::server

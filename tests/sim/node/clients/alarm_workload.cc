// An operator raises, lists and clears alarms, while clients put keys. No put may succeed during an alarm.
// Each episode has an alarm of its own. A refused put says nothing about it, because others may be raised.
#include "tests/sim/node/clients/model_workload.h"
#include "tests/sim/node/history.h"

namespace rallypoint::node_sim {
namespace {

/// The state says whether the alarm is raised.
class AlarmWorkload final : public ModelWorkload<bool> {
 public:
  explicit AlarmWorkload(World& world) : ModelWorkload(world, property::kAlarms, "alarm calls") {}

 private:
  static uint64_t member_of(const Episode& episode) { return 1000 + episode.number; }

  static Call write(server::V3WriteKind kind, const google::protobuf::Message& request) {
    Call call;
    call.text = request.ShortDebugString();
    call.make = [kind, bytes = Bytes(request.SerializeAsString())](server::Call caller) {
      return server::V3Write{caller, kind, bytes, Duration::seconds(3), {}};
    };
    return call;
  }

  /// Alarms are short, so that the other clients can write most of the time.
  Call draw(Episode& episode) override {
    if (world_.random.chance(1, 25)) return set_alarm(episode, true);
    if (world_.random.chance(1, 6)) return set_alarm(episode, false);
    return world_.random.chance(1, 2) ? list(episode) : put();
  }
  void leave(Episode& episode) override { send_until_known(episode, set_alarm(episode, false)); }
  std::vector<Call> last_calls(Episode& episode) override {
    return {list(episode), set_alarm(episode, false)};
  }

  static Call set_alarm(const Episode& episode, bool raises) {
    etcdserverpb::AlarmRequest request;
    request.set_action(raises ? etcdserverpb::AlarmRequest::ACTIVATE
                              : etcdserverpb::AlarmRequest::DEACTIVATE);
    request.set_alarm(episode.number % 3 == 2 ? etcdserverpb::CORRUPT : etcdserverpb::NOSPACE);
    request.set_memberid(member_of(episode));
    Call call = write(server::V3WriteKind::kAlarm, request);
    call.model = [raises](bool& is_raised) { return std::exchange(is_raised, raises) || raises ? "1" : "0"; };
    call.show = [](const server::Reply& reply) {
      return std::to_string(parse<etcdserverpb::AlarmResponse>(reply).alarms_size());
    };
    return call;
  }

  Call list(const Episode& episode) {
    Call call;
    call.text = "list";
    call.reads_only = true;
    call.make = [](server::Call caller) {
      return server::V3Read{caller, server::V3Read::Kind::kAlarms,
                            std::make_unique<etcdserverpb::AlarmRequest>(), true, Duration::seconds(3)};
    };
    call.model = [](bool& is_raised) { return is_raised ? "raised" : "clear"; };
    call.show = [this, &episode](const server::Reply& reply) {
      const auto response = parse<etcdserverpb::AlarmResponse>(reply);
      for (const auto& alarm : response.alarms())
        if (alarm.memberid() == member_of(episode)) return world_.counters.add("alarms listed"), "raised";
      return "clear";
    };
    return call;
  }

  Call put() {
    const uint64_t depth = world_.random.below(3);
    etcdserverpb::TxnRequest outer;
    etcdserverpb::TxnRequest& inner = depth == 2 ? *outer.add_success()->mutable_request_txn() : outer;
    etcdserverpb::PutRequest& request = *inner.add_success()->mutable_request_put();
    request.set_key("alarm");
    request.set_value("alarm-" + std::to_string(++values_));
    Call call =
        depth == 0 ? write(server::V3WriteKind::kPut, request) : write(server::V3WriteKind::kTxn, outer);
    call.reads_only = true;
    call.errors[Code::kResourceExhausted] = call.errors[Code::kDataLoss] = kResultNone;
    call.model = [](bool& is_raised) { return is_raised ? "refused" : "ok"; };
    return call;
  }

  uint64_t values_ = 0;
};

}  // namespace

std::unique_ptr<Workload> make_alarm_workload(World& world) {
  return std::make_unique<AlarmWorkload>(world);
}

}  // namespace rallypoint::node_sim

// A client fills the keyspace until its puts are refused, then deletes its keys, compacts, and begins again.
// A member must refuse a put if the values that it has applied already fill the quota. After healing, a full
// keyspace must raise the alarm NOSPACE, and the alarm must end by itself once there is room.
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/workload.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {
namespace {

class QuotaWorkload final : public Workload {
 public:
  explicit QuotaWorkload(World& world) : world_(world) {}

  void start() override {
    world_.scheduler.after(world_.between({}, Duration::millis(100)), [this] {
      if (world_.stopping) return;
      if (open_calls_ < kOpenCallsMax) is_full_&& world_.random.chance(1, 4) ? make_room() : put();
      start();
    });
  }

  void finish() override {
    repeat_until_alarm_is(true, &QuotaWorkload::put);
    repeat_until_alarm_is(false, &QuotaWorkload::make_room);
    world_.counters.add("quota alarms raised and ended");
  }

 private:
  static constexpr size_t kOpenCallsMax = 4;
  /// So many values fill the quota. One must be smaller than the 5 % below it at which the alarm ends.
  static constexpr int64_t kValuesMax = 25;

  void repeat_until_alarm_is(bool wanted, void (QuotaWorkload::*action)()) {
    const Instant end = world_.now() + Duration::seconds(60);
    do {
      NODE_REQUIRE(world_.now() < end, property::kQuota, wanted ? "no alarm is raised" : "the alarm stays");
      (this->*action)();
      world_.until("a call to a full cluster", Duration::seconds(20), [this] { return open_calls_ == 0; });
    } while (has_alarm() != wanted);
  }

  [[nodiscard]] bool has_alarm() const {
    for (size_t i = 0; i < world_.size(); ++i)
      if (world_.node(i).is_up() && world_.node(i).machine().v3().has_alarm(etcdserverpb::NOSPACE))
        return true;
    return false;
  }

  void write(size_t member, server::V3WriteKind kind, const google::protobuf::Message& request,
             const ClientPort::Handler& handler) {
    const auto make = [&](server::Call call) {
      return server::V3Write{call, kind, Bytes(request.SerializeAsString()), Duration::seconds(2), {}};
    };
    ++open_calls_;
    world_.port->call(member, make, [this, handler](const server::Reply* reply) {
      --open_calls_;
      handler(reply);
    });
  }

  void put() {
    etcdserverpb::PutRequest request;
    request.set_key("f" + std::to_string(++keys_));
    request.set_value(request.key() + std::string(world_.profile.quota_bytes / kValuesMax, '.'));
    const SimNode& member = world_.node(world_.port->pick_reachable());
    const int64_t applied = member.is_up() ? member.machine().v3().keyspace().revision() : 0;
    write(member.index(), server::V3WriteKind::kPut, request,
          [this, request, applied](const server::Reply* reply) {
            if (judge(reply) == Result3::kAnswer)
              return check_accepted(request, applied,
                                    parse<etcdserverpb::PutResponse>(*reply).header().revision());
            if (judge(reply) == Result3::kUnknown) return;
            world_.history->refused(request.value());
            if (std::get<Status>(reply->body).code() != Code::kResourceExhausted) return;
            is_full_ = true;
            world_.counters.add("puts refused for lack of space");
          });
  }

  /// `applied`: the member's revision before it got the put.
  void check_accepted(const etcdserverpb::PutRequest& request, int64_t applied, int64_t revision) const {
    world_.history->check_put(request.key(), request.value(), revision);
    int64_t values = 1;
    for (const mvccpb::KeyValue* pair : world_.history->range("f", "g", revision))
      if (pair->mod_revision() <= applied) ++values;
    NODE_REQUIRE(values < kValuesMax, property::kQuota, "value number", values, "was accepted at revision",
                 revision);
  }

  void make_room() {
    is_full_ = false;
    etcdserverpb::DeleteRangeRequest request;
    request.set_key("f");
    request.set_range_end("g");
    write(world_.port->pick_reachable(), server::V3WriteKind::kDeleteRange, request,
          [this](const server::Reply*) {
            etcdserverpb::CompactionRequest compaction;
            compaction.set_revision(world_.history->last());
            write(world_.port->pick_reachable(), server::V3WriteKind::kCompact, compaction,
                  [](const server::Reply*) {});
          });
  }

  World& world_;
  uint64_t keys_ = 0;
  size_t open_calls_ = 0;
  bool is_full_ = false;
};

}  // namespace

std::unique_ptr<Workload> make_quota_workload(World& world) {
  return std::make_unique<QuotaWorkload>(world);
}

}  // namespace rallypoint::node_sim

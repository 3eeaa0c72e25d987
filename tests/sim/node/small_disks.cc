#include "tests/sim/node/small_disks.h"

#include "rendezvous/methods.h"
#include "rendezvous/store.pb.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/network.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {
namespace {

using server::V3WriteKind;

/// The calls and waits that all scenarios use. A scenario must end with await_calls().
class DiskScript {
 public:
  explicit DiskScript(World& world) : world_(world) {}

 protected:
  static bool is_refused_for_space(const server::Reply* reply) {
    return judge(reply) == Result3::kRefused &&
           std::get<Status>(reply->body).code() == Code::kResourceExhausted;
  }

  /// Goes to any member, and does not wait.
  void call(const ClientPort::Make& make, const ClientPort::Handler& handler = nullptr) {
    ++open_calls_;
    world_.port->call(pick_member(), make, [this, handler](const server::Reply* reply) {
      --open_calls_;
      if (handler) handler(reply);
    });
  }

  void write(V3WriteKind kind, const google::protobuf::Message& request,
             const ClientPort::Handler& handler = nullptr) {
    call(
        [&](server::Call call) {
          return server::V3Write{call, kind, Bytes(request.SerializeAsString()), Duration::seconds(1), {}};
        },
        handler);
  }

  void put(const std::string& key, size_t value_bytes, int64_t lease = 0) {
    etcdserverpb::PutRequest request;
    request.set_key(key);
    request.set_value("d" + std::to_string(++puts_sent_) + std::string(value_bytes, '.'));
    request.set_lease(lease);
    write(V3WriteKind::kPut, request, [this, request](const server::Reply* reply) {
      if (judge(reply) == Result3::kRefused) world_.history->refused(request.value());
      if (is_refused_for_space(reply)) {
        ++puts_refused_;
        world_.counters.add("puts refused for lack of space");
      }
      if (judge(reply) != Result3::kAnswer) return;
      ++puts_done_;
      world_.history->check_put(request.key(), request.value(),
                                parse<etcdserverpb::PutResponse>(*reply).header().revision());
    });
  }

  void compact() {
    etcdserverpb::CompactionRequest request;
    request.set_revision(world_.history->last());
    write(V3WriteKind::kCompact, request);
  }

  void await_calls(size_t open_max = 0) {
    world_.until("the end of a call", Duration::seconds(20), [&] { return open_calls_ <= open_max; });
  }

  void pause(Duration time_max) { world_.run_for(world_.between({}, time_max)); }

  void restart(SimNode& node) {
    world_.counters.add("crashes");
    node.kill(world_.random.chance(1, 2));
    node.start_after(world_.between(Duration::millis(5), world_.profile.restart_max));
  }

  /// Clients avoid this member from now on.
  SimNode& stop_one_member() {
    absent_ = &world_.node(world_.random.below(world_.size()));
    absent_->kill(false);
    return *absent_;
  }

  static bool has_applied(const SimNode& node, int64_t revision) {
    return node.is_up() && node.machine().v3().keyspace().revision() >= revision;
  }

  void await_catching_up(const SimNode& node) {
    const int64_t revision = world_.history->last();
    world_.until("the follower catches up", Duration::seconds(20),
                 [&] { return has_applied(node, revision); });
  }

  World& world_;
  uint64_t puts_sent_ = 0, puts_done_ = 0, puts_refused_ = 0;
  SimNode* absent_ = nullptr;  ///< call() avoids this member.

 private:
  [[nodiscard]] size_t pick_member() const {
    const size_t index = world_.port->pick_reachable();
    return &world_.node(index) == absent_ ? (index + 1) % world_.size() : index;
  }

  size_t open_calls_ = 0;
};

/// The keys form groups. Each has a short prefix and a lease of its own.
class FullDisks final : public DiskScript {
 public:
  using DiskScript::DiskScript;

  void play() {
    for (int64_t group = 1; group <= groups_; ++group) grant_lease(group);
    fill();
    if (world_.random.chance(1, 3)) overwrite_v2_key();
    delete_all_at_once();
    delete_rest_in_parts();
    const uint64_t puts_before = puts_done_;
    repeat_until(
        "puts are still refused", [&] { return puts_done_ > puts_before; }, [&] { put("d", value_bytes_); });
    const int64_t revision = world_.history->last();
    for (const auto& node : *world_.nodes)
      repeat_until("a member still waits for room", [&] { return has_applied(*node, revision); }, [] {});
    repeat_until("a lease does not end", [&] { return leases() == 0; }, [] {});
  }

 private:
  static constexpr int64_t kLeaseSeconds = 3;

  static std::string prefix_of(int64_t group) { return {'d', static_cast<char>('a' + group)}; }
  [[nodiscard]] std::vector<const mvccpb::KeyValue*> keys() const {
    return world_.history->range("d", "e", world_.history->last());
  }

  [[nodiscard]] size_t leases() const {
    size_t count = 0;
    for (const auto& node : *world_.nodes)
      for (int64_t group = 1; group <= groups_; ++group)
        count += node->is_up() && node->machine().v3().lessor().exists(group);
    return count;
  }

  void grant_lease(int64_t group) {
    etcdserverpb::LeaseGrantRequest request;
    request.set_id(group);
    request.set_ttl(kLeaseSeconds);
    write(V3WriteKind::kLeaseGrant, request);
  }

  void renew_leases_if_due() {
    if (world_.now() < next_renewal_) return;
    next_renewal_ = world_.now() + Duration::millis(500);
    for (int64_t group = 1; group <= groups_; ++group)
      call([&](server::Call call) { return server::V3KeepAlive{call, group}; });
  }

  void put_new_key() {
    const auto group = static_cast<int64_t>(world_.random.between(1, groups_));
    put(prefix_of(group) + std::to_string(puts_sent_) + std::string(key_bytes_, '-'), value_bytes_,
        group <= leased_groups_ ? group : 0);
  }

  /// Nobody waits for the answer.
  void write_v2_key() {
    const v2::WriteRequest request{.path = "/d", .value = Bytes(std::string(v2_value_bytes_, '.'))};
    world_.port->call(
        world_.port->pick_reachable(), [&](server::Call call) { return server::V2Write{call, request}; },
        [](const server::Reply*) {});
  }

  void fill() {
    write_v2_key();
    const size_t writers = world_.random.between(2, 32);
    for (const Instant end = world_.now() + Duration::seconds(120); puts_refused_ < 50;
         await_calls(writers - 1)) {
      NODE_REQUIRE(world_.now() < end, property::kProgress, "the disks do not fill up");
      renew_leases_if_due();
      put_new_key();
      pause(Duration::millis(2));
    }
    world_.trace.say(NodeId(), "the disks are full with ", keys().size(), " keys");
    world_.counters.add("disks filled by clients");
  }

  /// This adds no data, so the alarm does not stop it.
  void overwrite_v2_key() {
    for (int i = 0; i < 200; ++i) {
      renew_leases_if_due();
      write_v2_key();
      pause(Duration::millis(5));
    }
  }

  void delete_range(const std::string& from, const std::string& to, const ClientPort::Handler& handler) {
    etcdserverpb::TxnRequest txn;
    etcdserverpb::DeleteRangeRequest& range = *txn.add_success()->mutable_request_delete_range();
    range.set_key(from);
    range.set_range_end(to);
    if (world_.random.chance(1, 2)) return write(V3WriteKind::kTxn, txn, handler);
    write(V3WriteKind::kDeleteRange, range, handler);
  }

  /// The leases that are not revoked expire meanwhile.
  void delete_all_at_once() {
    const auto count = [this](const server::Reply* reply) {
      if (is_refused_for_space(reply)) world_.counters.add("deletes refused on full disks");
      if (judge(reply) == Result3::kAnswer) world_.counters.add("deletes done on full disks");
    };
    const Duration gap_max = Duration::millis(int64_t{1} << world_.random.below(8));
    if (world_.random.chance(1, 4)) pause(Duration::seconds(kLeaseSeconds + 1));
    if (world_.random.chance(1, 2)) delete_range("d", "e", count);
    for (int64_t group = 1; group <= groups_; ++group) {
      etcdserverpb::LeaseRevokeRequest revocation;
      revocation.set_id(group);
      if (group > leased_groups_ || world_.random.chance(1, 3))
        delete_range(prefix_of(group), prefix_of(group + 1), count);
      else if (world_.random.chance(1, 2))
        write(V3WriteKind::kLeaseRevoke, revocation, count);
      put_new_key();
      pause(gap_max);
      if (world_.profile.crashes && world_.random.chance(1, groups_))
        restart(world_.node(world_.random.below(world_.size())));
    }
    await_calls();
    if (world_.random.chance(1, 3)) return;
    world_.run_for(Duration::seconds(kLeaseSeconds + 2));
    if (leased_groups_ != 0)
      world_.counters.add(leases() == 0 ? "all leases ended on full disks" : "leases late on full disks");
  }

  /// The operator follows the advice of the refusals.
  void delete_rest_in_parts() {
    size_t part = keys().size();
    const auto delete_part = [&] {
      const auto left = keys();
      if (left.empty()) return;
      part = std::clamp<size_t>(part, 1, left.size());
      world_.trace.say(NodeId(), "deletes ", part, " of ", left.size(), " keys");
      delete_range("d", part < left.size() ? left[part]->key() : "e", [&](const server::Reply* reply) {
        part = judge(reply) == Result3::kAnswer ? 2 * part : part / 2;
      });
    };
    repeat_until("keys cannot be deleted", [&] { return keys().empty(); }, delete_part);
  }

  /// A compaction follows each step.
  void repeat_until(const char* failure, const std::function<bool()>& is_done,
                    const std::function<void()>& step) {
    for (const Instant end = world_.now() + Duration::seconds(60); !is_done(); pause(Duration::millis(200))) {
      NODE_REQUIRE(world_.now() < end, property::kDisksFreed, failure);
      step();
      await_calls();
      compact();
      await_calls();
    }
  }

  const int64_t groups_ = static_cast<int64_t>(world_.random.between(2, 16));
  const int64_t leased_groups_ = static_cast<int64_t>(world_.random.between(0, groups_));
  const size_t key_bytes_ = world_.random.between(1000, 8000);
  const size_t value_bytes_ = world_.random.chance(1, 3) ? world_.random.below(16'000) : 0;
  const size_t v2_value_bytes_ = world_.random.between(10, 4000);
  Instant next_renewal_;
};

/// One member misses so many writes that it needs a snapshot.
class LaggingFollower final : public DiskScript {
 public:
  using DiskScript::DiskScript;

  void play_without_room() {
    // Two copies of the data fill a disk. A dump is such a copy from the start, so it needs less data.
    const uint64_t data_bytes =
        world_.profile.disk_bytes / (world_.profile.snapshot_kind == SnapshotKind::kFiles ? 3 : 6);
    SimNode& follower = leave_behind(data_bytes);
    follower.disk().leave_free(world_.random.between(data_bytes / 8, data_bytes));
    follower.start();
    for (int i = 0; i < 6; ++i) {
      replace_values(keys_ / 2, Duration::millis(30));
      if (world_.profile.crashes) restart(follower);
    }
    world_.counters.add("followers without room for a snapshot");
    follower.disk().repair();
    await_catching_up(follower);
  }

  void play_flipped_bit() {
    SimNode& follower = leave_behind(world_.random.between(100'000, 200'000));
    bool has_flipped = false;
    world_.on_send = [&](SimNode& sender, raft::Message& message) {
      auto* piece = std::get_if<raft::InstallSnapshot>(&message.body);
      if (has_flipped || piece == nullptr || !(piece->last || world_.random.chance(1, 3))) return;
      has_flipped = true;
      flip_bit(sender, *piece);
    };
    follower.start();
    replace_values(world_.random.below(keys_), Duration::millis(30));
    await_catching_up(follower);
    world_.on_send = nullptr;
    for (const auto& node : *world_.nodes)
      if (node->disk().is_damaged()) node->wipe();
  }

 private:
  static constexpr size_t kValueBytes = 3000;
  /// This covers several elections.
  static constexpr Duration kStallMax = Duration::seconds(5);

  SimNode& leave_behind(uint64_t data_bytes) {
    keys_ = data_bytes / kValueBytes;
    replace_values(5, {});
    SimNode& follower = stop_one_member();
    replace_values(keys_, {});
    world_.run_for(Duration::seconds(3));  // The others compact their logs.
    return follower;
  }

  void replace_values(uint64_t count, Duration pause_max) {
    Instant written_at = world_.now();
    for (const uint64_t end = puts_done_ + count; puts_done_ < end; pause(pause_max)) {
      const uint64_t number = puts_done_;
      put("d" + std::to_string(number % keys_), kValueBytes);
      if (puts_sent_ % 4 == 0) compact();
      await_calls();
      if (puts_done_ > number) written_at = world_.now();
      NODE_REQUIRE(world_.now() - written_at < kStallMax, property::kOthersGoOn, "no put has succeeded since",
                   written_at);
    }
  }

  void flip_bit(SimNode& leader, raft::InstallSnapshot& piece) {
    world_.trace.say(leader.id(), "has a flipped bit, at offset ", piece.offset, " of its transfer");
    if (world_.random.chance(1, 2)) {
      world_.counters.add("bits flipped on a disk");
      return leader.disk().damage_file("data/state/snapshot");
    }
    world_.counters.add("bits flipped in memory");
    piece.data = Bytes(with_flipped_bit(piece.data.to_string(), world_.random));
  }

  uint64_t keys_ = 0;
};

/// One follower stays alive, and has a client that waits for a key and one that renews a lease.
class SickFollower final : public DiskScript {
 public:
  using DiskScript::DiskScript;

  void play() {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(kLease);
    grant.set_ttl(60);
    write(V3WriteKind::kLeaseGrant, grant);
    write_for(Duration::seconds(2));
    do absent_ = &world_.node(world_.random.below(world_.size()));
    while (absent_->view().is_leader());
    const auto is_sent_away = wait_for_missing_key();
    world_.random.chance(1, 2) ? fill_disk() : slow_down_links();
    const int64_t revision = world_.history->last();
    write_for(Duration::seconds(5));
    if (absent_->is_up() && !has_applied(*absent_, world_.history->last() - kWritesOfThreeSeconds)) {
      world_.counters.add("followers that were not current");
      NODE_REQUIRE(*is_sent_away, property::kSentAway, "node", absent_->id(), "is sick since revision",
                   revision);
      renew();
    }
    world_.network->mend();
    absent_->disk().repair();
    await_catching_up(*absent_);
  }

 private:
  static constexpr int64_t kLease = 1;
  static constexpr Duration kWritePause = Duration::millis(100);
  static constexpr int64_t kWritesOfThreeSeconds = 30;

  void write_for(Duration time) {
    for (const Instant end = world_.now() + time; world_.now() < end; world_.run_for(kWritePause))
      put("d", 1000);
    await_calls();
  }

  std::shared_ptr<bool> wait_for_missing_key() {
    v1::StoreRequest request;
    request.set_run("sick");
    request.set_operation(v1::STORE_GET);
    request.add_keys("missing");
    auto has_ended = std::make_shared<bool>(false);
    const auto make = [&](server::Call call) {
      return server::RallyCall{.call = call,
                               .kind = rendezvous::Kind::kStoreCall,
                               .message = Bytes(request.SerializeAsString()),
                               .timeout = Duration::seconds(30),
                               .movable = true};
    };
    // A member without room refuses new calls by itself, so this one must be held before the fault.
    world_.port->call(absent_->index(), make, [has_ended](const server::Reply*) { *has_ended = true; });
    world_.run_for(kWritePause);
    return has_ended;
  }

  void fill_disk() {
    absent_->disk().leave_free(world_.profile.disk_bytes / 50);
    world_.run_for(kWritePause);
  }

  /// The delay grows, so the follower applies entries in each second and still falls behind.
  void slow_down_links() {
    for (int64_t step = 1; step <= 50; ++step) {
      world_.scheduler.after(
          Duration::micros(step * kWritePause.us), [&world = world_, to = absent_->index(), step] {
            for (size_t from = 0; from < world.size(); ++from)
              world.network->slow_down(from, to, /*urgent=*/false, Duration::millis(step * 300));
          });
    }
  }

  void renew() {
    std::optional<Result3> result;
    const auto make = [](server::Call call) { return server::V3KeepAlive{call, kLease, true}; };
    world_.port->call(absent_->index(), make, [&](const server::Reply* reply) { result = judge(reply); });
    const Instant asked = world_.now();
    world_.until("the end of a renewal", Duration::seconds(20), [&] { return result.has_value(); });
    NODE_REQUIRE(result == Result3::kAnswer && world_.now() - asked < Duration::seconds(1),
                 property::kSentAway, "node", absent_->id(), "has not renewed a lease in time");
  }
};

}  // namespace

Profile Profile::draw_small_disks(Random& random) {
  const auto millis = [&](uint64_t low, uint64_t high) {
    return Duration::millis(static_cast<int64_t>(random.between(low, high)));
  };
  Profile profile;
  profile.mode = Mode::kSmallDisks;
  if (random.chance(1, 2))
    profile.disk_scenario =
        random.chance(1, 2) ? DiskScenario::kFollowerWithoutRoom : DiskScenario::kFlippedBit;
  if (random.chance(1, 6)) profile.disk_scenario = DiskScenario::kSickFollower;
  profile.nodes = random.chance(1, 6) ? 5 : 3;
  if (profile.disk_scenario == DiskScenario::kFullDisks && random.chance(1, 6)) profile.nodes = 1;
  profile.disk_bytes = random.between(1 << 20, 2 << 20);
  // The keyspace writes its summaries in blocks of 64 KiB, and the budget's floor must hold two of them.
  if (profile.disk_scenario == DiskScenario::kFullDisks) profile.disk_bytes += 5 << 20;
  profile.measure_period = Duration::millis(10);  // as DiskWatcher on a disk with little room
  profile.snapshot_kind = random.chance(1, 5) ? SnapshotKind::kDump : SnapshotKind::kFiles;
  profile.snapshot_chunk_bytes = random.between(4000, 20'000);
  profile.segment_bytes = 16 << 10;
  profile.hop_min = Duration::micros(50);
  profile.hop_max = millis(1, 5);
  profile.client_hop = millis(1, 5);
  profile.disk_min = profile.turn_max = Duration::micros(100);
  profile.disk_max = random.chance(1, 4) ? millis(5, 30) : millis(1, 2);
  profile.heartbeat_ticks = 5;
  profile.election_ticks = static_cast<Ticks>(random.between(20, 40));
  profile.digest_period = profile.progress_every = Duration::seconds(3);
  profile.crashes = random.chance(1, 2);
  profile.kv_clients = profile.disk_scenario == DiskScenario::kSickFollower ? 0 : random.below(2);
  profile.watch_clients = profile.lease_clients = profile.agents = profile.adders = 0;
  profile.think_max = Duration::millis(300);
  return profile;
}

void play_disk_scenario(World& world) {
  world.counters.merge(
      Counters({"all leases ended on full disks", "bits flipped in memory", "bits flipped on a disk",
                "deletes done on full disks", "deletes refused on full disks", "disks filled by clients",
                "followers that were not current", "followers without room for a snapshot",
                "leases late on full disks", "stops for a damaged file"}));
  world.counters.add("faults");
  switch (world.profile.disk_scenario) {
    case DiskScenario::kFullDisks:
      return FullDisks(world).play();
    case DiskScenario::kFollowerWithoutRoom:
      return LaggingFollower(world).play_without_room();
    case DiskScenario::kFlippedBit:
      return LaggingFollower(world).play_flipped_bit();
    case DiskScenario::kSickFollower:
      return SickFollower(world).play();
  }
}

}  // namespace rallypoint::node_sim

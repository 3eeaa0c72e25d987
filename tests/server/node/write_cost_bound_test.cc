// The estimate of a write is an upper bound of its command in the log and its rows in the engine.
//
// Each seed makes a history of random writes of every RPC. Several writes are estimated on the same state, as
// WriteAdmission does it, and are then applied in one or more entries.
#include <gtest/gtest.h>

#include "raft/base/random.h"
#include "rendezvous/dispatch.h"
#include "server/state/write_cost.h"
#include "server/training/state/training_state.h"
#include "storage/auth/auth_command.pb.h"
#include "tests/server/state/support.h"
#include "tests/storage/auth/auth_changes.h"
#include "tests/support/request_variations.h"

namespace rallypoint::server::cost_bound_test {
namespace {

using rendezvous::Kind;
using variations::Descriptor;
using variations::Field;
using variations::Message;

/// Counts the keys and values of each batch. Only the last operation on a key reaches the disk.
class CountingEngine final : public storage::Engine {
 public:
  Status write(const storage::WriteBatch& batch) override {
    std::map<std::string_view, uint64_t> sizes;
    for (const auto& operation : batch.operations()) {
      const uint64_t size = operation.key.size() + operation.content().size();
      if (operation.kind == storage::WriteBatch::Operation::Kind::kEraseRange)
        bytes += size;
      else
        sizes[operation.key] = size;
    }
    for (const auto& [key, size] : sizes) (key.starts_with("Ks") ? summary_bytes : bytes) += size;
    return rows_.write(batch);
  }
  Result<std::optional<std::string>> get(std::string_view key) const override { return rows_.get(key); }
  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    return rows_.scan(from, to, visit);
  }
  std::unique_ptr<storage::EngineView> snapshot() const override { return rows_.snapshot(); }
  Status start_flush() override { return Status::ok(); }
  Status flush() override { return Status::ok(); }
  Result<std::optional<std::string>> get_persisted(std::string_view key) const override { return get(key); }
  Status verify_files(const std::function<bool(uint64_t)>&) const override { return Status::ok(); }

  uint64_t bytes = 0;
  /// A block of summaries is written when it is full. The earlier writes have paid for it.
  uint64_t summary_bytes = 0;

 private:
  storage::MemoryEngine rows_;
};

pb::Command v3_command(V3WriteKind kind, const Message& request) {
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_v3_write()->set_request(request.SerializeAsString());
  if (kind == V3WriteKind::kAuth || kind == V3WriteKind::kRunToken)
    command.mutable_v3_write()->set_secret(auth::test_secret());
  return command;
}

pb::Command rally_command(Kind kind, const Message& request) {
  pb::Command command;
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_rally_write()->set_request(request.SerializeAsString());
  return command;
}

pb::Command with_key(pb::Command command, const std::string& key) {
  const WriteKey write_key{.text = key, .answered_below = 1};
  if (command.has_v3_write()) write_key.put_into(*command.mutable_v3_write());
  if (command.has_rally_write()) write_key.put_into(*command.mutable_rally_write());
  return command;
}

pb::Command store_command(v1::StoreOperation operation, const std::string& key,
                          const std::vector<std::string>& values = {}) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(operation);
  if (!key.empty()) request.add_keys(key);
  for (const std::string& value : values) request.add_values(value);
  return rally_command(Kind::kStoreCall, request);
}

/// A state machine that measures its writes.
class MeasuredState {
 public:
  struct Sizes {
    uint64_t estimated = 0, real = 0;
    size_t succeeded = 0;
  };

  explicit MeasuredState(ClusterVersion version = kNewestClusterVersion) {
    apply({registration(NodeId(1), 5)}, version);
  }
  [[nodiscard]] const StateMachine& machine() const { return *machine_; }
  [[nodiscard]] uint64_t summary_bytes() const { return engine_->summary_bytes; }
  void pass(Duration time) { now_ = now_ + time; }

  /// Estimates all commands before it applies the first one. A free one counts as the most that it may take.
  Sizes write(std::vector<pb::Command> commands, size_t commands_per_entry = SIZE_MAX) {
    // The work at deadlines belongs to no command. The second entry shows what each batch takes anyway.
    apply({});
    const uint64_t batch_bytes = apply({}).real;
    Sizes sizes;
    UnappliedWrites unapplied;
    PaidRows paid;
    std::vector<std::vector<Bytes>> entries;
    for (pb::Command& command : commands) {
      if (entries.empty() || entries.back().size() == commands_per_entry)
        entries.emplace_back(), paid.clear();
      command.set_node(1);
      command.set_incarnation(1);
      command.set_sequence(++sequence_);
      command.set_low_water(sequence_);
      const Bytes& bytes = entries.back().emplace_back(command.SerializeAsString());
      const WriteCost cost = WriteCosts(*machine_, UINT64_MAX, &unapplied).of_command(bytes.view(), paid);
      EXPECT_LE(cost.rare_bytes, cost.bytes);
      unapplied.add(cost.unapplied);
      paid.insert(cost.rewritten_rows);
      sizes.estimated += cost.bytes != 0 ? cost.bytes : WriteCosts::kFreeBytesMax;
      sizes.real += bytes.size();
    }
    for (const std::vector<Bytes>& entry : entries) {
      const Sizes applied = apply(entry);
      sizes.real += applied.real - std::min(applied.real, batch_bytes);
      sizes.succeeded += applied.succeeded;
    }
    return sizes;
  }

 private:
  Sizes apply(const std::vector<Bytes>& commands, ClusterVersion raise_to = ClusterVersion::k1) {
    const uint64_t before = engine_->bytes;
    Effects effects;
    const raft::Entry entry{Term(1), machine_->applied().index + 1, raft::EntryKind::kCommand,
                            encode_entry({now_, 1'700'000'000'000'000'000}, commands, raise_to)};
    EXPECT_EQ(machine_->apply(entry, effects), Status::ok());
    EXPECT_EQ(machine_->write_batch(), Status::ok());
    const rendezvous::Overloads is_ok{
        [](const v2::Outcome& outcome) { return std::holds_alternative<v2::EventPtr>(outcome); },
        [](const auto& outcome) { return outcome.status.is_ok(); }};
    Sizes sizes{.real = engine_->bytes - before};
    for (const Effects::Answer& answer : effects.answers)
      sizes.succeeded += std::visit(is_ok, answer.outcome);
    return sizes;
  }

  std::shared_ptr<CountingEngine> engine_ = std::make_shared<CountingEngine>();
  std::unique_ptr<StateMachine> machine_ = open_machine(engine_);
  uint64_t sequence_ = 0;
  Instant now_{1'000'000};
};

/// One operation of an RPC that writes.
struct WriteType {
  std::string name;
  const Descriptor* request = nullptr;  ///< null for the v2 API
  size_t operation = 0;                 ///< its place in variations::typical_requests()
  std::optional<V3WriteKind> v3_kind = {};
  Kind kind = Kind::kNone;
};

/// Null after the last kind. A new kind without a case is a compiler warning.
const Descriptor* request_of(V3WriteKind kind) {
  switch (kind) {
    case V3WriteKind::kPut:
      return etcdserverpb::PutRequest::descriptor();
    case V3WriteKind::kDeleteRange:
      return etcdserverpb::DeleteRangeRequest::descriptor();
    case V3WriteKind::kTxn:
      return etcdserverpb::TxnRequest::descriptor();
    case V3WriteKind::kCompact:
      return etcdserverpb::CompactionRequest::descriptor();
    case V3WriteKind::kLeaseGrant:
      return etcdserverpb::LeaseGrantRequest::descriptor();
    case V3WriteKind::kLeaseRevoke:
      return etcdserverpb::LeaseRevokeRequest::descriptor();
    case V3WriteKind::kAlarm:
      return etcdserverpb::AlarmRequest::descriptor();
    case V3WriteKind::kDowngrade:
      return etcdserverpb::DowngradeRequest::descriptor();
    case V3WriteKind::kAuth:
      return pb::AuthChange::descriptor();
    case V3WriteKind::kRunToken:
      return v1::TokenRequest::descriptor();
  }
  return nullptr;
}

std::vector<WriteType> all_write_types() {
  std::vector<WriteType> types;
  const auto add = [&](WriteType type) {
    const size_t operations = variations::typical_requests(*type.request, {}).size();
    for (; type.operation < operations; ++type.operation) {
      type.name = std::string(type.request->name()) + " " + std::to_string(type.operation);
      types.push_back(type);
    }
  };
  for (uint8_t number = 0; request_of(V3WriteKind{number}) != nullptr; ++number)
    add({.request = request_of(V3WriteKind{number}), .v3_kind = V3WriteKind{number}});
  rendezvous::for_each_method([&]<class Row>(Row) {
    if constexpr (Row::kRow.logged != rendezvous::Logged::kNever)
      add({.request = Row::Request::descriptor(), .kind = Row::kRow.kind});
  });
  for (size_t method = 0; method < 3; ++method)
    types.push_back({.name = "V2Write " + std::to_string(method), .operation = method});
  return types;
}

/// Makes the writes of one seed. They share a few names, so that they meet each other's rows.
class RandomWrites {
 public:
  RandomWrites(uint64_t seed, const StateMachine& machine) : random_(seed), machine_(machine) {}

  pb::Command make(const WriteType& type) {
    if (type.request == nullptr) return make_v2(type.operation);
    const variations::Request request = variations::new_message(*type.request);
    request->CopyFrom(typical(type));
    vary(*request);
    if (type.kind == Kind::kStoreCall) vary_store_call(static_cast<v1::StoreRequest&>(*request));
    pb::AuthCommand changes;
    if (type.v3_kind == V3WriteKind::kAuth) changes.add_changes()->CopyFrom(*request);
    pb::Command command = !type.v3_kind
                              ? rally_command(type.kind, *request)
                              : v3_command(*type.v3_kind, changes.changes().empty() ? *request : changes);
    if (!type.v3_kind && rendezvous::method_of(type.kind).path.empty())
      command.set_caller(static_cast<uint64_t>(auth::Caller::kMember));
    if (random_.chance(1, 3)) return command;
    // The calls of a session can reach the log in any order.
    const std::string sequence = std::to_string(++keys_ ^ 7);
    return with_key(std::move(command),
                    (random_.chance(1, 2) ? "session/" : std::string(100, 'i')) + sequence);
  }

  /// Starts a round if the run allows it. Without this, most calls for a run would fail.
  std::vector<pb::Command> start_round() {
    v1::ReopenRequest reopen;
    reopen.set_run(run_);
    std::vector<pb::Command> commands = {rally_command(Kind::kReopen, reopen)};
    for (const char node : {'a', 'b'}) {
      v1::JoinRequest join;
      variations::fill(join, facts());
      join.set_run(run_);
      join.set_agrees_on_saves(true);
      join.mutable_node()->set_name(name(node, kNodeBytesMax));
      join.mutable_node()->set_data(text(64 << 10));
      commands.push_back(rally_command(Kind::kJoin, join));
    }
    v1::SaveRequest save;
    save.set_run(run_);
    if (random_.chance(1, 2)) commands.push_back(rally_command(Kind::kSave, save));
    return commands;
  }

  /// Disarms an alarm, which would refuse the later writes.
  static std::vector<pb::Command> undo(const WriteType& type) {
    etcdserverpb::AlarmRequest disarm;
    disarm.set_action(etcdserverpb::AlarmRequest::DEACTIVATE);
    if (type.v3_kind != V3WriteKind::kAlarm) return {};
    return {v3_command(V3WriteKind::kAlarm, disarm)};
  }

 private:
  static constexpr size_t kNodeBytesMax = 256, kNameBytesMax = 4000;

  [[nodiscard]] variations::Facts facts() const {
    const rendezvous::Run* run = rally_of(machine_).runs().find(run_);
    if (run == nullptr) return {};
    return {.round = run->row().last_round(), .attempt = run->row().attempt(), .inquiry = 1};
  }
  const Message& typical(const WriteType& type) {
    const variations::Facts now = facts();
    auto& requests = typical_[{type.request, now.round, now.attempt}];
    if (requests.empty()) requests = variations::typical_requests(*type.request, now);
    return *requests[type.operation];
  }
  [[nodiscard]] std::string name(char letter, size_t bytes_max) const {
    return std::string(has_long_names_ ? bytes_max : 1, letter);
  }
  std::string text(size_t bytes_max) { return std::string(random_.chance(1, 3) ? bytes_max : 1, '1'); }
  char letter() { return random_.chance(2, 3) ? 'a' : 'b'; }

  /// Returns nothing for a field that keeps its typical value.
  std::optional<std::string> text_for(const Field& field) {
    const std::string_view id = field.name();
    const bool is_node = id == "node" || id == "nodes" || field.full_name() == "rallypoint.v1.Node.name";
    if (id == "run" || id == "job") return run_;
    if (is_node) return name(letter(), kNodeBytesMax);
    if (id == "key" || id == "keys" || id == "name" || id == "party" || id == "user" || id == "role")
      return name(letter(), kNameBytesMax);
    if (id == "range_end") return random_.chance(1, 2) ? "z" : "";
    if (id == "value" || id == "values" || id == "data") return text(random_.chance(1, 2) ? 60'000 : 9000);
    // Texts for people, and fields that this test does not know. Some are too long, and the call is refused.
    if (id.ends_with("job_key") || id == "version" || !random_.chance(1, 4)) return std::nullopt;
    return std::string(random_.chance(1, 2) ? 256 : 4096, 't');
  }

  void vary(Message& message) {
    const auto& access = *message.GetReflection();
    for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
      const Field& field = *message.GetDescriptor()->field(i);
      const int count = field.is_repeated() ? access.FieldSize(message, &field) : 1;
      if (field.real_containing_oneof() != nullptr && !access.HasField(message, &field)) continue;
      if (field.message_type() != nullptr && !field.is_repeated()) {
        if (access.HasField(message, &field)) vary(*access.MutableMessage(&message, &field));
      } else if (field.message_type() != nullptr) {
        for (int n = 0; n < count; ++n) vary(*access.MutableRepeatedMessage(&message, &field, n));
        if (count > 1) keep_some(message, field);
      } else if (field.cpp_type() == Field::CPPTYPE_STRING) {
        const int wanted = field.name() == "nodes" && random_.chance(1, 2) ? 50 : count;
        if (field.is_repeated()) access.ClearField(&message, &field);
        for (int n = 0; n < wanted; ++n)
          if (const auto value = text_for(field)) variations::set_value(message, field, *value);
      } else if (field.cpp_type() == Field::CPPTYPE_BOOL && !field.is_repeated()) {
        if (random_.chance(1, field.name() == "prev_kv" ? 2 : 5))
          access.SetBool(&message, &field, !access.GetBool(message, &field));
      } else if (field.name() == "term") {
        variations::set_value(message, field, "1");
      } else if ((field.name() == "lease" || field.name() == "rank") && !field.is_repeated()) {
        variations::set_value(message, field, random_.chance(1, 4) ? "1" : "0");
      }
    }
  }
  /// A transaction is refused if it writes a key twice, so it keeps a random part of its operations.
  void keep_some(Message& message, const Field& field) {
    const auto& access = *message.GetReflection();
    for (int n = access.FieldSize(message, &field) - 1; n >= 0; --n) {
      if (random_.chance(1, 2)) continue;
      access.SwapElements(&message, &field, n, access.FieldSize(message, &field) - 1);
      access.RemoveLast(&message, &field);
    }
  }

  void vary_store_call(v1::StoreRequest& call) {
    if (random_.chance(2, 3)) call.set_attempt(0);
    if (rendezvous::is_port_operation(call.operation())) {
      call.set_keys(0, std::string(500, letter()));
      call.set_values(0, std::string(500, 'p'));
      return;
    }
    if (call.operation() == v1::STORE_COMPARE_SET && random_.chance(1, 2)) call.set_values(0, "");
    // As many keys or values as the operation takes.
    v1::StoreRequest longer = call;
    for (int n = random_.chance(1, 4) ? 40 : 0; n > 0; --n) {
      if (!call.values().empty()) longer.add_values("");
      if (call.keys().empty() || call.operation() == v1::STORE_QUEUE_PUSH) continue;
      longer.add_keys(call.values().empty() ? call.keys(0) : call.keys(0) + std::to_string(n));
    }
    if (rendezvous::validate(longer).is_ok()) call = longer;
  }

  pb::Command make_v2(size_t method) {
    v2::WriteRequest request{.method = static_cast<v2::WriteRequest::Method>(method)};
    request.path = "/" + name(letter(), kNameBytesMax);
    for (uint64_t depth = random_.chance(1, 4) ? 20 : random_.below(2); depth > 0; --depth)
      request.path += "/d";
    request.recursive = random_.chance(1, 2);
    request.refresh = request.method == v2::WriteRequest::Method::kPut && random_.chance(1, 3);
    if (request.refresh || random_.chance(1, 4)) request.ttl_s = 1000;
    if (!request.refresh && request.method != v2::WriteRequest::Method::kDelete)
      request.value = Bytes(text(60'000));
    pb::Command command;
    to_proto(request, *command.mutable_v2_write());
    return command;
  }

  Random random_;
  const StateMachine& machine_;
  const bool has_long_names_ = random_.chance(1, 2);
  const std::string run_ = name('r', 256);
  uint64_t keys_ = 7;
  std::map<std::tuple<const Descriptor*, uint64_t, uint64_t>, std::vector<variations::Request>> typical_;
};

/// Writes a random history, and adds the requests that have succeeded at least once.
void check_history(uint64_t seed, const std::vector<WriteType>& types, std::set<std::string>& succeeded) {
  constexpr int kSteps = 400;
  Random random(seed + 1000);
  const auto newest = static_cast<uint32_t>(kNewestClusterVersion);
  MeasuredState state(static_cast<ClusterVersion>(seed % 2 == 0 ? newest : 1 + seed / 2 % newest));
  RandomWrites writes(seed, state.machine());
  uint64_t spare_bytes = 0;
  const auto check = [&](std::vector<pb::Command> commands, const std::string& names) {
    const MeasuredState::Sizes sizes = state.write(std::move(commands), 1 + random.below(4));
    EXPECT_GE(sizes.estimated, sizes.real) << "seed " << seed << ": " << names;
    if (names.starts_with("Put") || names.starts_with("Txn") || names.starts_with("DeleteRange"))
      spare_bytes += sizes.estimated - sizes.real;
    return sizes.succeeded != 0;
  };
  for (int step = 0; step < kSteps; ++step) {
    if (step % 16 == 0) check(writes.start_round(), "a round");
    state.pass(Duration::millis(static_cast<int64_t>(random.below(200))));
    const size_t first = random.below(types.size());
    std::vector<pb::Command> commands;
    std::string names;
    // Neighbours in the list mostly have the same subject.
    for (uint64_t count = random.chance(2, 3) ? 1 : random.between(2, 6), i = 0; i < count; ++i) {
      const WriteType& type = types[(first + (i == 0 ? 0 : random.below(4))) % types.size()];
      // The change of the version is no part of the write that asks for it, so that ends the history.
      if (type.v3_kind == V3WriteKind::kDowngrade && (count != 1 || step < kSteps * 3 / 4)) continue;
      commands.push_back(writes.make(type));
      for (pb::Command& command : RandomWrites::undo(type)) commands.push_back(std::move(command));
      names += type.name + "; ";
    }
    const bool is_alone = std::ranges::count(names, ';') == 1 && names.starts_with(types[first].name);
    if (check(std::move(commands), names) && is_alone)
      succeeded.emplace(types[first].name.substr(0, types[first].name.find(' ')));
  }
  EXPECT_GE(spare_bytes, state.summary_bytes()) << "seed " << seed;
}

TEST(WriteCostBound, TheEstimateCoversTheBatchOfEveryWrite) {
  const char* const scale = std::getenv("RALLY_SIM_SCALE");
  const auto seeds = static_cast<uint64_t>(40 * std::max(1.0, scale != nullptr ? std::atof(scale) : 1));
  const std::vector<WriteType> types = all_write_types();
  std::set<std::string> succeeded, failed;
  for (uint64_t seed = 0; seed < seeds; ++seed) check_history(seed, types, succeeded);
  for (const WriteType& type : types)
    if (const std::string name = type.name.substr(0, type.name.find(' ')); !succeeded.contains(name))
      failed.insert(name);
  EXPECT_EQ(failed, std::set<std::string>()) << "these requests need values with which they succeed";
}

void expect_close(const MeasuredState::Sizes& sizes, uint64_t factor_max) {
  EXPECT_GE(sizes.estimated, sizes.real);
  EXPECT_LE(sizes.estimated, factor_max * sizes.real);
}

TEST(WriteCostBound, EachOfSixteenPopsCostsAnotherItem) {
  MeasuredState state;
  std::vector<pb::Command> pops;
  for (size_t number = 0; number < 16; ++number) {
    state.write({store_command(v1::STORE_QUEUE_PUSH, "q", {std::string(number * 10'000, 'v')})});
    pops.push_back(with_key(store_command(v1::STORE_QUEUE_POP, "q"), "pop" + std::to_string(number)));
  }
  expect_close(state.write(pops, 4), 2);
}

TEST(WriteCostBound, EachItemOfAPushCostsTheNameOfItsQueue) {
  const std::vector<std::string> items(1000);
  expect_close(MeasuredState().write({store_command(v1::STORE_QUEUE_PUSH, std::string(8000, 'q'), items)}),
               3);
}

TEST(WriteCostBound, ALateCallOfASessionCostsTheNewestAnswerAgain) {
  MeasuredState state;
  state.write({store_command(v1::STORE_QUEUE_PUSH, "q", {std::string(100'000, 'v')})});
  state.write({with_key(store_command(v1::STORE_QUEUE_POP, "q"), "session/2")});
  expect_close(state.write({with_key(store_command(v1::STORE_DELETE, "k"), "session/1")}), 2);
  EXPECT_LT(state.write({with_key(store_command(v1::STORE_DELETE, "k"), "session/3")}).estimated, 4096U);
}

TEST(WriteCostBound, FreeingALargeStoreCostsLittle) {
  MeasuredState state;
  const std::string value(1 << 20, 'v');
  state.write(
      {store_command(v1::STORE_QUEUE_PUSH, "q", {value, value}), store_command(v1::STORE_SET, "k", {value})});
  for (const pb::Command& command :
       {store_command(v1::STORE_QUEUE_POP, "q"), with_key(store_command(v1::STORE_DELETE, "k"), "a"),
        with_key(store_command(v1::STORE_CLEAR, ""), "b")}) {
    const WriteCost cost = WriteCosts(state.machine(), UINT64_MAX).of_command(command.SerializeAsString());
    EXPECT_LT(cost.bytes, 16U << 10);
    EXPECT_FALSE(cost.adds_rows);
  }
}

TEST(WriteCostBound, ACompactionIsFreeOnlyIfItIsSmall) {
  const MeasuredState state;
  const WriteCosts costs(state.machine(), UINT64_MAX);
  etcdserverpb::CompactionRequest request;
  EXPECT_EQ(costs.of_v3(V3WriteKind::kCompact, request.SerializeAsString(), "session/1").bytes, 0U);
  request.GetReflection()->MutableUnknownFields(&request)->AddLengthDelimited(1000,
                                                                              std::string(100'000, 'x'));
  EXPECT_GT(costs.of_v3(V3WriteKind::kCompact, request.SerializeAsString()).bytes, 100'000U);
}

TEST(WriteCostBound, ARunTokenIsFreeAndSmall) {
  MeasuredState state;
  auth::AuthChanges changes;
  changes.add_account("root").enable();
  ASSERT_EQ(state.write({v3_command(V3WriteKind::kAuth, changes.command)}).succeeded, 1U);
  v1::TokenRequest request;
  request.set_run(std::string(256, 'r'));
  pb::Command command = v3_command(V3WriteKind::kRunToken, request);
  command.set_caller(static_cast<uint64_t>(state.machine().auth().policy().users.at("root")->login));
  const MeasuredState::Sizes sizes = state.write({command});
  EXPECT_EQ(sizes.succeeded, 1U);
  EXPECT_EQ(sizes.estimated, WriteCosts::kFreeBytesMax);
  EXPECT_LE(sizes.real, WriteCosts::kFreeBytesMax);
}

TEST(WriteCostBound, UnappliedPutsThatKeepTheirValuesDoNotMultiply) {
  etcdserverpb::TxnRequest txn;
  for (const char* key : {"a", "b", "c"}) {
    txn.add_success()->mutable_request_put()->set_key(key);
    txn.mutable_success()->rbegin()->mutable_request_put()->set_ignore_value(true);
  }
  const std::vector<pb::Command> commands(20, v3_command(V3WriteKind::kTxn, txn));
  EXPECT_LT(MeasuredState().write(commands).estimated, commands.size() * 2048);
}

TEST(WriteCostBound, ARenewalTakesOneShortRow) {
  constexpr int64_t kLeases = 100;
  MeasuredState state;
  pb::Command renewals;
  for (int64_t id = 1; id <= kLeases; ++id) {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(id);
    grant.set_ttl(100);
    state.write({v3_command(V3WriteKind::kLeaseGrant, grant)});
    renewals.mutable_lease_renewals()->add_ids(id);
  }
  state.pass(Duration::seconds(50));
  EXPECT_LE(state.write({renewals}).real, kLeases * WriteCosts::kRowBytes);
}

TEST(UnappliedWrites, AWriteCountsUntilItIsAppliedOrLeavesTheLog) {
  const UnappliedBytes::Subject subject{UnappliedBytes::Kind::kService, "job"};
  UnappliedWrites writes;
  for (const uint64_t index : {1, 2, 3}) {
    writes.add({{subject, 100 / index}});
    writes.set_index(Index(index));
  }
  writes.add({{subject, 1000}});
  EXPECT_EQ(writes.of(subject).bytes, 1183U);
  EXPECT_EQ(writes.of({UnappliedBytes::Kind::kService, "other"}).writes, 0U);
  writes.forget_unlogged();
  writes.forget_from(Index(3));
  writes.forget_applied(Index(1));
  EXPECT_EQ(writes.of(subject).writes, 1U);
  EXPECT_EQ(writes.of(subject).bytes_max, 50U);
}

}  // namespace
}  // namespace rallypoint::server::cost_bound_test

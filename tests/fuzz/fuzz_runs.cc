// Runs and rounds out of log entries: the first byte says whether what follows is taken as it is, or made into requests of a
// few nodes of two runs. Whatever comes, every answer is one, no promise of a run is broken, what the rows hold is the state,
// and two replicas agree.
#include "raft/base/check.h"
#include "rendezvous/run/run_book.h"
#include "tests/fuzz/targets.h"
#include "tests/support/memory_engine.h"
#include "tests/fuzz/choose.h"

namespace rallypoint::fuzz::runs_target {

using namespace rallypoint::rendezvous;

namespace {

constexpr std::string_view kNodes[] = {"a", "b", "c", "d"};

/// Nearly right: runs and nodes that there are, numbers that fit.
template <class Request>
std::string make(Choose& choose) {
  Request request;
  choose.fill(request);
  const auto* type = request.GetDescriptor();
  const auto* reflection = request.GetReflection();
  if (choose.often()) request.set_run(choose.often() ? "job" : "other");
  const std::string name(kNodes[choose.below(std::size(kNodes))]);
  const uint64_t incarnation = 1 + choose.below(2);
  if (const auto* field = type->FindFieldByName("node"); field != nullptr && choose.often()) {
    if (field->message_type() != nullptr) {
      auto* node = static_cast<v1::Node*>(reflection->MutableMessage(&request, field));
      node->set_name(name);
      node->set_incarnation(incarnation);
      node->set_local_world_size(1 + static_cast<uint32_t>(choose.below(3)));
    } else {
      reflection->SetString(&request, field, name);
    }
  }
  if (const auto* field = type->FindFieldByName("incarnation"); field != nullptr) reflection->SetUInt64(&request, field, incarnation);
  for (const char* key : {"job_key", "command_key"})
    if (const auto* field = type->FindFieldByName(key); field != nullptr && choose.often()) reflection->ClearField(&request, field);
  if (const auto* field = type->FindFieldByName("nodes"); field != nullptr && !field->is_repeated()) reflection->SetUInt32(&request, field, static_cast<uint32_t>(choose.below(4)));
  for (const char* round : {"after_round", "round"})
    if (const auto* field = type->FindFieldByName(round); field != nullptr) reflection->SetUInt64(&request, field, choose.below(6));
  if (const auto* field = type->FindFieldByName("save"); field != nullptr) reflection->SetUInt32(&request, field, 1 + static_cast<uint32_t>(choose.below(2)));
  if (const auto* field = type->FindFieldByName("agrees_on_saves"); field != nullptr) reflection->SetBool(&request, field, choose.often());
  if (const auto* field = type->FindFieldByName("config"); field != nullptr && choose.often()) {
    auto* config = static_cast<v1::RunConfig*>(reflection->MutableMessage(&request, field));
    config->Clear();
    config->set_min_nodes(1 + static_cast<uint32_t>(choose.below(3)));
    config->set_max_nodes(config->min_nodes() + static_cast<uint32_t>(choose.below(3)));
    config->set_last_call_ms(static_cast<int64_t>(choose.below(3)) * 1000);
    config->set_join_timeout_ms(1000 + static_cast<int64_t>(choose.below(3)) * 5000);
    config->set_cool_down_ms(static_cast<int64_t>(choose.below(2)) * 3000);
    config->set_flap_failures(1 + static_cast<uint32_t>(choose.below(2)));
    config->set_backoff_ms(static_cast<int64_t>(choose.below(2)) * 500);
  }
  return request.SerializeAsString();
}

std::pair<Kind, std::string> next(Choose& choose, uint64_t term) {
  switch (choose.below(25)) {
    case 0: return {Kind::kLeave, make<v1::LeaveRequest>(choose)};
    case 1: return {Kind::kClose, make<v1::CloseRequest>(choose)};
    case 2: case 3: return {Kind::kReopen, make<v1::ReopenRequest>(choose)};
    case 4: return {Kind::kConfigure, make<v1::ConfigureRequest>(choose)};
    case 5: return {Kind::kFail, make<v1::FailRequest>(choose)};
    case 6: return {Kind::kPromise, make<v1::PromiseRequest>(choose)};
    case 7: return {Kind::kHealth, make<v1::HealthRequest>(choose)};
    case 8: return {Kind::kWatch, make<v1::WatchRequest>(choose)};
    case 9: return {Kind::kDescribe, make<v1::DescribeRequest>(choose)};
    case 14: return {Kind::kNotice, make<v1::NoticeRequest>(choose)};
    case 15: return {Kind::kSave, make<v1::SaveRequest>(choose)};
    case 16: case 17: {
      v1::AgreeRequest agree;
      agree.ParseFromString(make<v1::AgreeRequest>(choose));
      if (choose.often()) agree.clear_refusal(), agree.set_calls(choose.byte()), agree.set_save_ms(5000);
      return {Kind::kAgree, agree.SerializeAsString()};
    }
    case 18: return {Kind::kConfirm, make<v1::ConfirmRequest>(choose)};
    case 22: return {Kind::kHold, make<v1::HoldRequest>(choose)};
    case 23: return {Kind::kResume, make<v1::ResumeRequest>(choose)};
    case 24: return {Kind::kCanSave, make<v1::CanSaveRequest>(choose)};
    case 19: {
      v1::SetDrainRequest drain;
      drain.set_drained(choose.below(2) == 0);
      drain.add_nodes(std::string(kNodes[choose.below(std::size(kNodes))]));
      return {Kind::kSetDrain, drain.SerializeAsString()};
    }
    case 10: {
      v1::Lost lost;
      lost.ParseFromString(make<v1::Lost>(choose));
      if (choose.often()) lost.set_term(term);
      return {Kind::kLost, lost.SerializeAsString()};
    }
    default: return {Kind::kJoin, make<v1::JoinRequest>(choose)};
  }
}

Answer take(RunBook& book, Kind kind, const std::string& bytes, const Moment& moment) {
  Touched touched;
  if (book.next_deadline() && *book.next_deadline() <= moment.now) book.advance(moment, touched);
  RALLY_CHECK(!book.next_deadline() || *book.next_deadline() > moment.now, "a deadline stays due", book.next_deadline()->us);
  const uint64_t digest = book.digest();
  (void)book.ask(kind, bytes);
  RALLY_CHECK(book.digest() == digest, "asking changed something", digest);
  Answer answer = book.apply(kind, bytes, moment, touched);
  RALLY_CHECK(answer.what != Answer::What::kLog, "in the log already", static_cast<int>(kind));
  RALLY_CHECK(answer.what != Answer::What::kWait || !answer.keys.empty(), "nothing wakes it", static_cast<int>(kind));
  book.check_invariants();
  return answer;
}

/// A node that comes back for the next round each time: after nine of them the run forgets those who stayed away.
std::string come_back(const RunBook& book) {
  const Run* run = book.find("job");
  v1::JoinRequest request;
  request.set_run("job");
  request.mutable_node()->set_name("always");
  request.mutable_node()->set_incarnation(1);
  request.mutable_node()->set_local_world_size(1);
  request.mutable_config()->set_min_nodes(1);
  request.set_after_round(run == nullptr ? 0 : run->row().last_round());
  return request.SerializeAsString();
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  RunBook one, other;
  storage::MemoryEngine engine;
  Moment moment{Instant{1'000'000}, 1, 1};
  if (size % 4 != 0) moment.version = kNewestClusterVersion;
  for (RunBook* book : {&one, &other}) {
    book->set_version(moment.version);
    RALLY_CHECK(book->load(engine).is_ok(), "an empty state is refused, size", size);
  }
  if (size > 1 && data[0] == 0) {
    take(one, static_cast<Kind>(100 + data[1] % 19), std::string(reinterpret_cast<const char*>(data), size).substr(2), moment);
    return 0;
  }
  Choose choose(data, size);
  const auto take_both = [&](Kind kind, const std::string& bytes) {
    const Answer answer = take(one, kind, bytes, moment), again = take(other, kind, bytes, moment);
    RALLY_CHECK(answer.what == again.what && answer.status == again.status && answer.response == again.response, "two answers to", bytes);
    RALLY_CHECK(one.digest() == other.digest(), "the replicas part at", bytes);
  };
  for (int i = 0; choose.more() && i < 80; ++i) {
    if (choose.below(3) == 0) moment.now = moment.now + Duration::millis(100 * static_cast<int64_t>(choose.byte()));
    const auto [kind, bytes] = next(choose, moment.term);
    take_both(kind, bytes);
    if (choose.seldom())
      for (int round = 0; round < 9; ++round) take_both(Kind::kJoin, come_back(one));
    if (choose.seldom()) {
      storage::WriteBatch unused;
      other.collect_changes(unused);
    }
  }
  storage::WriteBatch batch;
  one.collect_changes(batch);
  RALLY_CHECK(engine.write(batch).is_ok(), "write", batch.operations().size());
  RunBook loaded;
  loaded.set_version(moment.version);
  const Status status = loaded.load(engine);
  RALLY_CHECK(status.is_ok(), "status", status);
  RALLY_CHECK(loaded.digest() == one.digest() && loaded.next_deadline() == one.next_deadline(), "the rows hold another state", one.digest());
  loaded.check_invariants();
  return 0;
}

const Target kTarget("runs", test_input);

}  // namespace rallypoint::fuzz::runs_target

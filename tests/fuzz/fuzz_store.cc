// The worker store's decoder of log entries: the first byte says whether what follows is taken as it is, or made into requests
// that are nearly right. Whatever comes, every answer is one; what the rows hold is the state; and two replicas agree.
#include "raft/base/check.h"
#include "rendezvous/store/store_request.h"
#include "rendezvous/store/worker_store.h"
#include "tests/fuzz/targets.h"
#include "tests/support/memory_engine.h"
#include "tests/fuzz/choose.h"

namespace rallypoint::fuzz::store_target {

using namespace rallypoint::rendezvous;

namespace {

void take(WorkerStore& store, const std::string& bytes, Touched& touched) {
  const uint64_t digest = store.digest();
  const Answer asked = store.ask(Kind::kStoreCall, bytes);
  RALLY_CHECK(store.digest() == digest, "asking changed something", digest);
  const Answer answer = store.apply(Kind::kStoreCall, bytes, {}, touched);
  RALLY_CHECK(answer.what != Answer::What::kLog, "in the log already", bytes.size());
  v1::StoreRequest request;
  const bool question = request.ParseFromString(bytes) && !must_log(request);
  if (question && asked.what == Answer::What::kDone && asked.status.is_ok()) RALLY_CHECK(store.digest() == digest, "a question, yet it changed something", digest);
  v1::StoreResponse response;
  if (answer.what == Answer::What::kDone && answer.status.is_ok()) RALLY_CHECK(response.ParseFromString(answer.response), "bytes", answer.response.size());
  if (answer.what == Answer::What::kWait) RALLY_CHECK(answer.keys.size() == 2, "keys", answer.keys.size());
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  WorkerStore::Limits limits;
  limits.table = {.entries_max = 50, .bytes_max = 5000};
  limits.runs_max = 4;
  WorkerStore one(limits), other(limits);
  storage::MemoryEngine engine;
  Touched touched;
  Choose choose(data, size);
  if (size > 0 && data[0] == 0) {
    take(one, std::string(reinterpret_cast<const char*>(data), size).substr(1), touched);
    return 0;
  }
  const auto write = [&] {
    storage::WriteBatch batch, unused;
    one.collect_changes(batch);
    other.collect_changes(unused);
    RALLY_CHECK(engine.write(batch).is_ok(), "rows", batch.operations().size());
  };
  for (int i = 0; choose.more() && i < 60; ++i) {
    if (choose.seldom()) {
      const std::string run = choose.seldom() ? "r" : "";
      const uint64_t attempt = choose.below(4);
      const bool begins = choose.often();
      for (WorkerStore* store : {&one, &other}) begins ? store->begin_attempt(run, attempt, touched) : store->end_attempt(run, attempt, touched);
      continue;
    }
    v1::StoreRequest request;
    choose.fill(request);
    if (!choose.seldom()) request.set_run("r");
    const std::string bytes = request.SerializeAsString();
    for (WorkerStore* store : {&one, &other}) take(*store, bytes, touched);
    RALLY_CHECK(one.digest() == other.digest(), "the replicas part at", i);
    write();
  }
  write();
  WorkerStore again(limits);
  const Status loaded = again.load(engine);
  RALLY_CHECK(loaded.is_ok(), "status", loaded);
  RALLY_CHECK(again.digest() == one.digest() && again.bytes() == one.bytes() && again.runs() == one.runs(), "the rows hold another state", one.digest());
  return 0;
}

const Target kTarget("store", test_input);

}  // namespace rallypoint::fuzz::store_target

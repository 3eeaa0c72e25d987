// Random operations against an obvious twin: one map of everything, searched from end to end. A failure prints the seed;
// RALLY_SEED=... runs that one alone.
#include <cstdlib>
#include <deque>
#include <map>

#include "raft/base/random.h"
#include "tests/rendezvous/store/store_support.h"

namespace rallypoint::rendezvous {
namespace {

struct StoreTwin {
  std::map<std::string, std::string> keys;
  std::map<std::string, std::deque<std::string>> queues;

  bool exists(const std::string& key) const { return keys.contains(key) || (queues.contains(key) && !queues.at(key).empty()); }
  std::string call(const v1::StoreRequest& r) {
    const std::string k = r.keys_size() > 0 ? r.keys(0) : "";
    const auto number = [&]() -> long long { return keys.contains(k) ? std::atoll(keys[k].c_str()) : 0; };
    const auto count = [](size_t n) { return n == 0 ? std::string("-") : "#" + std::to_string(n); };
    switch (r.operation()) {
      case v1::STORE_SET:
        for (int i = 0; i < r.keys_size(); ++i) keys[r.keys(i)] = r.values(i);
        return "-";
      case v1::STORE_GET: {
        std::string text;
        for (const std::string& key : r.keys()) {
          if (!keys.contains(key)) return "wait";
          text += keys[key] + ",";
        }
        return text + "found";
      }
      case v1::STORE_WAIT:
      case v1::STORE_CHECK:
        for (const std::string& key : r.keys())
          if (!exists(key)) return r.operation() == v1::STORE_WAIT ? "wait" : "-";
        return "found";
      case v1::STORE_ADD: {
        const long long sum = number() + r.amount();
        keys[k] = std::to_string(sum);
        return keys[k] + (sum != 0 ? ",#" + keys[k] : "");
      }
      case v1::STORE_COMPARE_SET: {
        const bool wins = keys.contains(k) ? keys[k] == r.values(0) : r.values(0).empty();
        if (!wins) return keys.contains(k) ? keys[k] : r.values(0);
        keys[k] = r.values(1);
        return r.values(1) + ",found";
      }
      case v1::STORE_DELETE: return keys.erase(k) > 0 ? "found" : "-";
      case v1::STORE_APPEND: keys[k] += r.values(0); return "-";
      case v1::STORE_COUNT: return count(keys.size());
      case v1::STORE_QUEUE_PUSH:
        for (const std::string& item : r.values()) queues[k].push_back(item);
        return count(queues[k].size());
      case v1::STORE_QUEUE_POP: {
        if (queues[k].empty()) return r.no_wait() ? "-" : "wait";
        const std::string item = queues[k].front(), text = item + "," + count(queues[k].size()) + ",found";
        queues[k].pop_front();
        return text;
      }
      case v1::STORE_QUEUE_LENGTH: return count(queues[k].size());
      case v1::STORE_LIST: {
        std::string text;
        for (const auto& [key, value] : keys) text += (text.empty() ? "" : ",") + key;
        return text.empty() ? "-" : text;
      }
      case v1::STORE_CLEAR: {
        const std::string text = count(keys.size());
        keys.clear(), queues.clear();
        return text;
      }
      default: ADD_FAILURE() << "not in the model"; return "";
    }
  }
};

void run(uint64_t seed) {
  SCOPED_TRACE("RALLY_SEED=" + std::to_string(seed));
  Random random(seed);
  StoreFixture f;
  std::map<std::pair<std::string, uint64_t>, StoreTwin> twins;
  std::map<std::string, uint64_t> attempts;
  const std::vector<std::string> names{"r", "rr", "s"};
  const auto pick = [&] { return "k" + std::to_string(random.below(6)); };
  for (int step = 0; step < 400; ++step) {
    const std::string run = names[random.below(names.size())];
    if (random.below(25) == 0) {
      f.restart();
    } else if (random.below(20) == 0) {
      if (random.below(2) == 0) {
        f.store.begin_attempt(run, attempts[run] = step + 1, f.touched);
        twins[{run, attempts[run]}] = {};
      } else {
        f.store.end_attempt(run, attempts[run], f.touched);
        attempts[run] = 0;
      }
      continue;
    }
    // Numbers stay numbers, so that the twin's reading of them is not asked for: k0 to k2 hold them.
    const auto operation = static_cast<v1::StoreOperation>(1 + random.below(14));
    v1::StoreRequest request = store_request(operation);
    request.set_run(run);
    request.set_attempt(random.below(2) == 0 ? 0 : attempts[run]);
    if (random.below(12) == 0) request.set_attempt(100'000);
    const auto value = [&](const std::string& key) { return key < "k3" ? std::to_string(random.below(3)) : std::string(random.below(4), 'a'); };
    const bool many = operation == v1::STORE_SET || operation == v1::STORE_GET || operation == v1::STORE_WAIT || operation == v1::STORE_CHECK;
    const bool none = operation == v1::STORE_COUNT || operation == v1::STORE_LIST || operation == v1::STORE_CLEAR;
    for (uint64_t keys = none ? 0 : many ? 1 + random.below(3) : 1; keys > 0; --keys) request.add_keys(pick());
    if (operation == v1::STORE_ADD) request.set_keys(0, "k" + std::to_string(random.below(3))), request.set_amount(static_cast<int64_t>(random.below(5)) - 2);
    if (operation == v1::STORE_APPEND) request.set_keys(0, "k" + std::to_string(3 + random.below(3)));
    if (operation == v1::STORE_SET)
      for (const std::string& key : request.keys()) request.add_values(value(key));
    if (operation == v1::STORE_APPEND || operation == v1::STORE_QUEUE_PUSH) request.add_values(value(request.keys(0)));
    if (operation == v1::STORE_COMPARE_SET) request.add_values(random.below(3) == 0 ? "" : value(request.keys(0))), request.add_values(value(request.keys(0)));
    request.set_no_wait(operation == v1::STORE_QUEUE_POP && random.below(2) == 0);
    const bool over = request.attempt() != 0 && request.attempt() != attempts[run];
    const std::string wanted = over ? "FailedPrecondition" : twins[{run, request.attempt()}].call(request);
    ASSERT_EQ(f.call(request), wanted) << "step " << step << ": " << request.ShortDebugString();
  }
}

TEST(WorkerStoreModel, AnswersAsTheObviousTwin) {
  if (const char* seed = std::getenv("RALLY_SEED")) return run(std::strtoull(seed, nullptr, 10));
  for (uint64_t seed = 1; seed <= 200 && !::testing::Test::HasFailure(); ++seed) run(seed);
}

}  // namespace
}  // namespace rallypoint::rendezvous

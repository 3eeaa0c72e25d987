// A worker store with its engine, as the state machine drives it; requests in short form.
#pragma once

#include <gtest/gtest.h>

#include <string>
#include <utility>
#include <vector>

#include "rendezvous/store/store_request.h"
#include "rendezvous/store/worker_store.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::rendezvous {

inline v1::StoreRequest store_request(v1::StoreOperation operation, const std::vector<std::string>& keys = {},
                                      const std::vector<std::string>& values = {}, int64_t amount = 0) {
  v1::StoreRequest request;
  request.set_run("job");
  request.set_operation(operation);
  for (const std::string& key : keys) request.add_keys(key);
  for (const std::string& value : values) request.add_values(value);
  request.set_amount(amount);
  return request;
}

/// An answer as text: "3", "found", "a,b" or "-" (nothing); "wait"; or the error's code.
inline std::string text_of(const Answer& answer) {
  if (answer.what == Answer::What::kWait) return "wait";
  if (answer.what == Answer::What::kLog) return "log";
  if (!answer.status.is_ok()) return code_name(answer.status.code());
  v1::StoreResponse response;
  EXPECT_TRUE(response.ParseFromString(answer.response));
  std::vector<std::string> parts(response.values().begin(), response.values().end());
  if (response.number() != 0) parts.push_back("#" + std::to_string(response.number()));
  if (response.found()) parts.push_back("found");
  std::string text;
  for (size_t i = 0; i < parts.size(); ++i) text += (i == 0 ? "" : ",") + parts[i];
  return parts.empty() ? "-" : text;
}

class StoreFixture {
 public:
  explicit StoreFixture(const WorkerStore::Limits& limits = {}) : limits(limits), store(limits) {}

  Answer apply(const v1::StoreRequest& request) {
    touched.clear();
    return store.apply(Kind::kStoreCall, request.SerializeAsString(), moment, touched);
  }
  Answer ask(const v1::StoreRequest& request) const { return store.ask(Kind::kStoreCall, request.SerializeAsString()); }
  /// As a member would: what must go through the log does, a question that needs it, too.
  std::string call(const v1::StoreRequest& request) {
    if (must_log(request)) return text_of(apply(request));
    const Answer answer = ask(request);
    return answer.what == Answer::What::kLog ? text_of(apply(request)) : text_of(answer);
  }
  std::string call(v1::StoreOperation operation, const std::vector<std::string>& keys = {}, const std::vector<std::string>& values = {},
                   int64_t amount = 0) {
    return call(store_request(operation, keys, values, amount));
  }
  /// What a restart makes of it.
  void restart() {
    storage::WriteBatch batch;
    store.collect_changes(batch);
    EXPECT_TRUE(engine.write(batch).is_ok());
    const uint64_t digest = store.digest(), bytes = store.bytes();
    const size_t runs = store.runs();
    WorkerStore loaded(limits);
    loaded.set_version(moment.version);
    const Status status = loaded.load(engine);
    ASSERT_TRUE(status.is_ok()) << status;
    EXPECT_EQ(loaded.digest(), digest);
    EXPECT_EQ(loaded.bytes(), bytes);
    EXPECT_EQ(loaded.runs(), runs);
    store = std::move(loaded);
  }
  void change_version(ClusterVersion version) {
    restart();
    moment.version = version;
    store.set_version(version);
    ASSERT_TRUE(store.load(engine).is_ok());
  }
  [[nodiscard]] size_t rows() const {
    size_t count = 0;
    EXPECT_TRUE(engine.scan("", "", [&](auto, auto) { return ++count, true; }).is_ok());
    return count;
  }

  WorkerStore::Limits limits;
  WorkerStore store;
  storage::MemoryEngine engine;
  Touched touched;
  Moment moment;
};

}  // namespace rallypoint::rendezvous

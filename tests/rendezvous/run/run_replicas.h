// Three replicas of the runs that apply the same log: one writes its rows now and then, one after every
// entry, and one is loaded anew from its rows at random moments. Answers, digests and deadlines must be
// equal.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "rendezvous/run/run_book.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::rendezvous {

class Replicas {
 public:
  [[nodiscard]] const RunBook& book() const { return *replicas_[0].book; }

  /// Adds to `touched` what calls may wait for.
  Answer apply(Kind kind, const std::string& request, const Moment& moment, std::set<std::string>& touched) {
    std::map<std::string, v1::Run> before;
    for (const auto& [id, entry] : book().runs()) before[id] = entry.run->row();
    Answer answer = on_all(
        [&](RunBook& book, Touched& keys) { return book.apply(kind, request, moment, keys); }, touched);
    if (version_ >= ClusterVersion::k3)
      for (const auto& [id, row] : before) check_step(kind, row, book().find(id)->row(), touched);
    return answer;
  }
  void advance(const Moment& moment, std::set<std::string>& touched) {
    on_all([&](RunBook& book, Touched& keys) { return book.advance(moment, keys), Answer::done({}); },
           touched);
  }
  void forget(const std::string& run) {
    std::set<std::string> touched;
    on_all([&](RunBook& book, Touched& keys) { return book.forget(run, keys), Answer::done({}); }, touched);
  }
  void write() { replicas_[0].write(); }
  void load_anew() {
    Replica& replica = replicas_[2];
    replica.write();
    replica.book = std::make_unique<RunBook>();
    replica.book->set_version(version_);
    ASSERT_TRUE(replica.book->load(replica.engine).is_ok());
  }
  void change_version(ClusterVersion version) {
    version_ = version;
    for (Replica& replica : replicas_) {
      replica.write();
      replica.book->set_version(version);
      ASSERT_TRUE(replica.book->load(replica.engine).is_ok());
    }
  }

 private:
  struct Replica {
    std::unique_ptr<RunBook> book = std::make_unique<RunBook>();
    storage::MemoryEngine engine;
    void write() {
      storage::WriteBatch batch;
      book->collect_changes(batch);
      ASSERT_TRUE(engine.write(batch).is_ok());
    }
  };

  /// What no request may do to a run, from cluster version 3 on.
  static void check_step(Kind kind, const v1::Run& before, const v1::Run& after,
                         const std::set<std::string>& touched) {
    const bool same_round_runs = before.attempt() != 0 && before.attempt() == after.attempt();
    EXPECT_FALSE(same_round_runs && kind != Kind::kConfigure &&
                 before.config().SerializeAsString() != after.config().SerializeAsString());
    const bool was_final = before.cause_final_us() == 0 && !before.ended_culprit().empty();
    EXPECT_FALSE(was_final && before.ended_round() == after.ended_round() &&
                 before.ended_culprit() != after.ended_culprit());
    const bool became_final = before.cause_final_us() != 0 && after.cause_final_us() == 0;
    EXPECT_FALSE(became_final && !touched.contains(Run::row_key(after.id())))
        << "the blamed agent is not woken";
  }

  Answer on_all(const std::function<Answer(RunBook&, Touched&)>& change, std::set<std::string>& touched) {
    std::optional<Answer> first;
    for (Replica& replica : replicas_) {
      Touched keys;
      Answer answer = change(*replica.book, keys);
      if (!first) {
        touched.insert(keys.begin(), keys.end());
        first = answer;
      }
      EXPECT_EQ(first->what, answer.what);
      EXPECT_EQ(first->status, answer.status);
      EXPECT_EQ(first->response, answer.response);
    }
    replicas_[1].write();
    for (const Replica& replica : replicas_) {
      EXPECT_EQ(book().digest(), replica.book->digest());
      EXPECT_EQ(book().next_deadline(), replica.book->next_deadline());
    }
    book().check_invariants();
    return *first;
  }

  Replica replicas_[3];
  ClusterVersion version_ = ClusterVersion::k1;
};

}  // namespace rallypoint::rendezvous

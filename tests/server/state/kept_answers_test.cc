#include "server/state/kept_answers.h"

#include <optional>
#include <random>
#include <set>

#include "server/state/rows.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

constexpr uint64_t kHash = 7;

mvcc::Outcome answer_of(const std::string& text) {
  return {{}, text};
}

/// The answers that a member keeps, and its writes: each is executed if it has to be.
class Keeper {
 public:
  explicit Keeper(const KeptAnswers::Settings& settings = {}, ClusterVersion version = ClusterVersion::k2)
      : settings(settings), kept(std::make_unique<KeptAnswers>(settings)) {
    kept->set_version(version, now);
  }
  /// Nothing: it was executed, with the key as the answer.
  std::optional<mvcc::Outcome> write(const WriteKey& key) {
    kept->expire(now);
    if (const mvcc::Outcome* known = kept->find(key, kHash, now)) return *known;
    kept->keep(key, kHash, answer_of(std::string(key.text)), now);
    return std::nullopt;
  }
  bool executes(const WriteKey& key) { return !write(key); }
  Code code_of(const WriteKey& key) { return write(key).value_or(mvcc::Outcome()).status.code(); }

  void save() {
    storage::WriteBatch batch;
    kept->collect_changes(batch);
    EXPECT_TRUE(engine.write(batch).is_ok());
  }
  void restart(ClusterVersion version = ClusterVersion::k2) {
    save();
    kept = std::make_unique<KeptAnswers>(settings);
    kept->set_version(version, {});
    EXPECT_TRUE(kept->load(engine).is_ok());
  }

  const KeptAnswers::Settings settings;
  Instant now{1'000'000'000'000};
  storage::MemoryEngine engine;
  std::unique_ptr<KeptAnswers> kept;
};

WriteKey again(std::string_view key, uint64_t answered_below, Duration first_sent) {
  return {key, answered_below, first_sent};
}

constexpr uint64_t kAnn = 16, kBob = 18;

TEST(KeptAnswers, FromVersion5OnTheOwnerWhoHoldsTheMostLosesItsOwn) {
  using Settings = KeptAnswers::Settings;
  for (const ClusterVersion version : {ClusterVersion::k4, ClusterVersion::k5})
    for (const Settings& settings : {Settings{.answers_max = 10}, Settings{.bytes_max = 8000}})
      for (const uint64_t answered_below : {0U, 1U})
        for (const size_t flood_bytes : {1U, 300U}) {
          Keeper keeper(settings, version);
          const std::string own = std::string(300, 'a') + "/1";
          ASSERT_TRUE(keeper.executes({own, answered_below, {}, kAnn}));
          for (int i = 0; i < 100; ++i) {
            const std::string key = std::string(flood_bytes, 'b') + std::to_string(i) + "/1";
            ASSERT_TRUE(keeper.executes({key, answered_below, {}, kBob}));
            if (i == 50) keeper.restart(version);
          }
          EXPECT_LT(keeper.kept->size(), 50U);
          const auto answer = keeper.write({own, answered_below, {}, kAnn});
          EXPECT_EQ(answer && answer->response == own, version == ClusterVersion::k5);
        }
}

TEST(KeptAnswers, TheRunTokensOfAUserShareItsPart) {
  for (const uint64_t answered_below : {0U, 1U}) {
    Keeper keeper({.answers_max = 10}, ClusterVersion::k5);
    for (const char* key : {"a/1", "b/1"}) ASSERT_TRUE(keeper.executes({key, answered_below, {}, kAnn}));
    for (uint64_t token = 100; token < 200; ++token) {
      ASSERT_TRUE(keeper.executes({std::to_string(token) + "/1", answered_below, {}, token, kBob}));
      keeper.restart(ClusterVersion::k5);
    }
    for (const char* key : {"a/1", "b/1"}) EXPECT_TRUE(keeper.kept->has(key, kAnn));
  }
}

TEST(KeptAnswers, TheLostAnswersOfOneOwnerDoNotStopTheRetriesOfAnother) {
  Keeper keeper({.answers_max = 10}, ClusterVersion::k5);
  ASSERT_TRUE(keeper.executes({"ann/1", 1, {}, kAnn}));
  ASSERT_TRUE(keeper.executes({"bob/1", 1, {}, kBob}));
  keeper.now = keeper.now + Duration::seconds(60);
  for (int i = 0; i < 20; ++i) ASSERT_TRUE(keeper.executes({std::to_string(i) + "/1", 1, {}, kBob}));
  EXPECT_TRUE(keeper.executes({"new/1", 1, Duration::seconds(1), kAnn}));
  EXPECT_EQ(keeper.code_of({"0/1", 1, Duration::seconds(1), kBob}), Code::kDeadlineExceeded);
  EXPECT_EQ(keeper.code_of({"0/1", 1, Duration::seconds(1), /*owner=*/100, kAnn}), Code::kDeadlineExceeded);
}

TEST(KeptAnswers, FromVersion5OnNobodyEndsAnotherOwnersSession) {
  Keeper keeper({}, ClusterVersion::k4);
  EXPECT_TRUE(keeper.executes({"old/9", 9, {}, kBob}));
  EXPECT_EQ(keeper.code_of({"old/1", 1, {}, kAnn}), Code::kDeadlineExceeded);
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}, kAnn}));
  keeper.kept->set_version(ClusterVersion::k5, keeper.now);
  EXPECT_TRUE(keeper.executes({"old/1", 1, {}, kAnn}));
  EXPECT_TRUE(keeper.executes({"s/1000", 1000, {}, kBob}));
  EXPECT_TRUE(keeper.executes({"s/2", 0, {}, kBob}));
  EXPECT_TRUE(keeper.executes({"s/2", 1, {}, kAnn}));
  keeper.restart(ClusterVersion::k5);
  for (const WriteKey& key : {WriteKey{"s/1", 1, {}, kAnn}, {"s/2", 1, {}, kAnn}, {"s/1000", 1000, {}, kBob}})
    EXPECT_EQ(keeper.write(key).value_or(mvcc::Outcome()).response, key.text);
  EXPECT_EQ(keeper.code_of({"s/999", 999, {}, kBob}), Code::kDeadlineExceeded);
  EXPECT_FALSE(keeper.kept->has("s/1", kBob));
}

TEST(KeptAnswers, NobodyForgesTheSeparateSessionOfAnotherOwner) {
  Keeper keeper({}, ClusterVersion::k4);
  const std::string forged = std::to_string(kAnn) + "\ns/900";
  EXPECT_TRUE(keeper.executes({forged, 900, {}, kBob}));
  keeper.kept->set_version(ClusterVersion::k5, keeper.now);
  EXPECT_EQ(keeper.code_of({forged, 900, {}, kBob}), Code::kInvalidArgument);
  EXPECT_TRUE(keeper.executes({"s/2", 2, {}, kAnn}));
  EXPECT_FALSE(keeper.executes({"s/2", 2, {}, kAnn}));
}

TEST(KeptAnswers, AWriteThatIsSentAgainWithAnotherTokenIsNotExecuted) {
  Keeper keeper({}, ClusterVersion::k5);
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}, kAnn}));
  EXPECT_EQ(keeper.code_of({"s/1", 1, Duration::seconds(1), kBob}), Code::kInvalidArgument);
  EXPECT_TRUE(keeper.executes({"s/2", 2, {}, kBob}));
}

TEST(KeptAnswers, ADowngradeEndsTheSessionsThatOlderReleasesCannotFind) {
  Keeper keeper({}, ClusterVersion::k5);
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}, kAnn}));
  EXPECT_TRUE(keeper.executes({"s/7", 7, {}, kBob}));
  keeper.kept->set_version(ClusterVersion::k4, keeper.now);
  keeper.restart(ClusterVersion::k4);
  EXPECT_EQ(keeper.kept->sessions(), 1U);
  EXPECT_EQ(keeper.code_of({"s/7", 7, Duration::seconds(1), kBob}), Code::kDeadlineExceeded);
}

TEST(KeptAnswers, ARepeatedWriteGetsTheFirstAnswer) {
  Keeper keeper;
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}}));
  const auto answer = keeper.write(again("s/1", 1, Duration::seconds(1)));
  ASSERT_TRUE(answer);
  EXPECT_EQ(answer->response, "s/1");
  EXPECT_EQ(keeper.kept->find({"s/1", 1, {}}, kHash + 1, keeper.now)->status.code(), Code::kInvalidArgument);
}

TEST(KeptAnswers, AnAnswerGoesWhenItsClientWaitsForItNoLonger) {
  Keeper keeper;
  for (const char* key : {"s/1", "s/2", "s/3"}) EXPECT_TRUE(keeper.executes({key, 1, {}}));
  EXPECT_EQ(keeper.kept->size(), 3u);
  EXPECT_TRUE(keeper.executes({"s/4", 3, {}}));
  EXPECT_EQ(keeper.kept->size(), 2u) << "3 and 4";
  EXPECT_EQ(keeper.code_of({"s/2", 1, {}}), Code::kDeadlineExceeded)
      << "a late copy of a call that was answered";
  EXPECT_EQ(keeper.write({"s/3", 1, {}})->response, "s/3");
  keeper.restart();
  EXPECT_EQ(keeper.code_of({"s/2", 1, {}}), Code::kDeadlineExceeded);
  EXPECT_EQ(keeper.write({"s/3", 1, {}})->response, "s/3");
}

TEST(KeptAnswers, ASessionWithManyOpenWritesLosesItsOwnAnswersOnly) {
  KeptAnswers::Settings settings;
  settings.session_answers_max = 10;
  settings.answers_max = 100;
  Keeper keeper(settings);
  EXPECT_TRUE(keeper.executes({"modest/1", 1, {}}));
  EXPECT_TRUE(keeper.executes({"of the user's choice", 0, {}}));
  for (int i = 1; i <= 1000; ++i) EXPECT_TRUE(keeper.executes({"greedy/" + std::to_string(i), 1, {}}));
  EXPECT_EQ(keeper.kept->size(), 12u);
  EXPECT_EQ(keeper.write({"modest/1", 1, {}})->response, "modest/1");
  EXPECT_EQ(keeper.write({"of the user's choice", 0, {}})->response, "of the user's choice");
  EXPECT_EQ(keeper.code_of({"greedy/990", 1, {}}), Code::kDeadlineExceeded)
      << "its answer is lost: nobody may execute it again";
  EXPECT_EQ(keeper.write({"greedy/991", 1, {}})->response, "greedy/991");
}

TEST(KeptAnswers, TheSessionsThatWereUsedLongestAgoGoFirst) {
  KeptAnswers::Settings settings;
  settings.answers_max = 3;
  Keeper keeper(settings);
  for (const char* key : {"a/1", "b/1", "c/1", "a/2", "d/1"}) {
    keeper.now = keeper.now + Duration::seconds(60);
    EXPECT_TRUE(keeper.executes({key, 1, {}}));
  }
  EXPECT_EQ(keeper.kept->sessions(), 2u);
  EXPECT_EQ(keeper.write({"a/1", 1, {}})->response, "a/1");
  const Duration minute = Duration::seconds(60);
  EXPECT_EQ(keeper.code_of(again("b/1", 1, Duration::seconds(190))), Code::kDeadlineExceeded);
  EXPECT_TRUE(keeper.executes(again("e/1", 1, minute))) << "the newest answer that is lost is older";
}

TEST(KeptAnswers, LargeAnswersGoAloneWhenThereIsNoRoom) {
  KeptAnswers::Settings settings;
  settings.bytes_max = 20'000;
  Keeper keeper(settings);
  const auto take = [&](const std::string& key, size_t bytes) {
    ASSERT_EQ(keeper.kept->find({key, 1, {}}, kHash, keeper.now), nullptr);
    keeper.kept->keep({key, 1, {}}, kHash, answer_of(std::string(bytes, 'v')), keeper.now);
  };
  take("waits/2", 10);
  take("modest/1", 10);
  for (int i = 1; i <= 20; ++i) take("greedy/" + std::to_string(i), 5000);
  for (const bool restarted : {false, true}) {
    if (restarted) keeper.restart();
    EXPECT_EQ(keeper.kept->size(), 22U);
    EXPECT_EQ(keeper.write({"modest/1", 1, {}})->response.size(), 10U);
    EXPECT_EQ(keeper.write({"greedy/20", 1, {}})->response.size(), 5000U);
    EXPECT_EQ(keeper.code_of({"greedy/1", 1, {}}), Code::kDeadlineExceeded) << "it is not executed again";
  }
  EXPECT_TRUE(keeper.executes({"waits/1", 1, {}})) << "it is new, though it was begun earlier";
}

TEST(KeptAnswers, AWriteIsNotExecutedIfTheAnswerToAnEarlierTryMayBeLost) {
  Keeper keeper;
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}}));
  EXPECT_TRUE(keeper.executes({"plain", 0, {}}));
  keeper.now = keeper.now + Duration::seconds(601);
  EXPECT_EQ(keeper.code_of(again("s/1", 1, Duration::seconds(601))), Code::kDeadlineExceeded);
  EXPECT_EQ(keeper.kept->size(), 0u);
  EXPECT_EQ(keeper.code_of(again("other/1", 1, Duration::seconds(700))), Code::kDeadlineExceeded);
  EXPECT_TRUE(keeper.executes(again("other/2", 1, Duration::seconds(300))))
      << "all answers of that time are kept";
  EXPECT_TRUE(keeper.executes({"s/2", 2, {}})) << "it was not sent before";
  EXPECT_TRUE(keeper.executes({"plain", 0, {}})) << "a key of the user's choice: as ever";
  keeper.restart();
  EXPECT_EQ(keeper.code_of(again("other/3", 1, Duration::seconds(700))), Code::kDeadlineExceeded);
}

TEST(KeptAnswers, AKeyThatLooksLikeNoPlaceInASessionIsLikeAnyOther) {
  Keeper keeper;
  for (const char* key : {"s", "/1", "s/", "s/0", "s/01", "s/-1", "s/1x", "s/99999999999999999999999"}) {
    EXPECT_TRUE(keeper.executes({key, 1, {}})) << key;
    EXPECT_EQ(keeper.write({key, 9, {}})->response, key);
  }
  EXPECT_EQ(keeper.kept->sessions(), 0u);
  EXPECT_TRUE(keeper.executes({"s/1/2", 1, {}}));
  EXPECT_EQ(keeper.code_of({"s/1", ~uint64_t{0}, Duration::micros(int64_t{1} << 53)}),
            Code::kDeadlineExceeded)
      << "sent 285 years ago";
  EXPECT_TRUE(keeper.executes({"s/1", ~uint64_t{0}, {}})) << "a mark above the write itself does no harm";
  EXPECT_EQ(keeper.write({"s/1", ~uint64_t{0}, {}})->response, "s/1");
}

TEST(KeptAnswers, AtVersion1ThereAreNoSessions) {
  KeptAnswers::Settings settings;
  settings.answers_max = 3;
  Keeper with(settings, ClusterVersion::k1), without(settings, ClusterVersion::k1);
  for (uint64_t i = 1; i <= 5; ++i) {
    const std::string key = "s/" + std::to_string(i);
    EXPECT_TRUE(with.executes(again(key, i, Duration::seconds(5))));
    EXPECT_TRUE(without.executes({key, 0, {}}));
  }
  EXPECT_EQ(with.kept->digest(), without.kept->digest());
  EXPECT_TRUE(with.executes(again("s/1", 1, Duration::seconds(5))));
  with.save();
  EXPECT_FALSE(with.engine.get(rows::kDroppedAnswers)->has_value());
}

TEST(KeptAnswers, WhatWasKeptBeforeTheVersionWasRaisedIsFoundAfterwards) {
  Keeper keeper({}, ClusterVersion::k1);
  EXPECT_TRUE(keeper.executes({"s/1", 1, {}}));
  keeper.now = keeper.now + Duration::seconds(60);
  keeper.kept->set_version(ClusterVersion::k2, keeper.now);
  EXPECT_EQ(keeper.write(again("s/1", 1, Duration::seconds(60)))->response, "s/1");
  EXPECT_TRUE(keeper.executes(again("s/2", 1, Duration::seconds(60)))) << "the list was never full";
  keeper.restart();
  keeper.now = keeper.now + Duration::seconds(541);
  EXPECT_EQ(keeper.code_of(again("s/1", 1, Duration::seconds(601))), Code::kDeadlineExceeded)
      << "its answer has just gone";
}

TEST(KeptAnswers, WhenTheVersionIsLoweredTheRowsAreThoseOfTheOldRelease) {
  KeptAnswers::Settings settings;
  settings.answers_max = 4;
  Keeper keeper(settings);
  for (const char* key : {"plain 1", "s/1", "t/1", "plain 2", "s/2", "t/2"})
    EXPECT_TRUE(keeper.executes({key, uint64_t{key[0] != 'p'}, {}}));
  keeper.save();
  keeper.kept->set_version(ClusterVersion::k1, keeper.now);
  keeper.save();
  std::vector<std::string> keys;
  ASSERT_TRUE(keeper.engine
                  .scan("", "",
                        [&](auto, auto value) {
                          pb::KeptAnswer row;
                          EXPECT_TRUE(row.ParseFromArray(value.data(), static_cast<int>(value.size())));
                          EXPECT_EQ(row.session_floor() + row.session_used(), 0u);
                          keys.push_back(row.key());
                          return true;
                        })
                  .is_ok());
  EXPECT_EQ(keys, (std::vector<std::string>{"t/1", "plain 2", "s/2", "t/2"}))
      << "in order, as many as it may keep";
  const uint64_t digest = keeper.kept->digest();
  keeper.restart(ClusterVersion::k1);
  EXPECT_EQ(keeper.kept->digest(), digest);
  EXPECT_EQ(keeper.write({"s/2", 1, {}})->response, "s/2");
}

TEST(KeptAnswers, UnderLoadARepeatedWriteIsExecutedTwiceAtVersion1Only) {
  for (const ClusterVersion version : {ClusterVersion::k1, ClusterVersion::k2}) {
    StateSettings settings;
    settings.v3.answers.answers_max = 20;
    settings.v3.answers.session_answers_max = 10;
    auto machine = StateMachine::open(std::make_shared<storage::MemoryEngine>(), {}, settings);
    ASSERT_TRUE(machine.is_ok()) << machine.status();
    Effects effects;
    ASSERT_TRUE((*machine)->apply(entry_at(1, {registration(NodeId(1), 9)}), effects).is_ok());
    ASSERT_TRUE((*machine)
                    ->apply({Term(1), Index(2), raft::EntryKind::kCommand,
                             encode_entry({Instant{1}, 0}, {}, version)},
                            effects)
                    .is_ok());
    /// How many revisions it makes.
    const auto put = [&](const std::string& key, uint64_t first_sent_us) {
      const int64_t before = (*machine)->v3().keyspace().revision();
      const uint64_t index = (*machine)->applied().index.value() + 1;
      etcdserverpb::PutRequest request;
      request.set_key("k");
      pb::Command command;
      command.set_node(1);
      command.set_incarnation(1);
      command.set_sequence(index);
      command.mutable_v3_write()->set_request(request.SerializeAsString());
      WriteKey{key, 1, Duration::micros(static_cast<int64_t>(first_sent_us))}.put_into(
          *command.mutable_v3_write());
      EXPECT_TRUE((*machine)
                      ->apply(entry_at(index, {Bytes(command.SerializeAsString())},
                                       static_cast<int64_t>(index) * 1000),
                              effects)
                      .is_ok());
      return (*machine)->v3().keyspace().revision() - before;
    };
    EXPECT_EQ(put("one/1", 0), 1);
    for (int i = 1; i <= 100; ++i) EXPECT_EQ(put("other/" + std::to_string(i), 0), 1);
    EXPECT_EQ(put("one/1", 100'000), version == ClusterVersion::k1 ? 1 : 0);
  }
}

/// Clients that send writes again, late, out of order or never, against the promise: each is executed once at
/// most, and an answer is the first one's or says that the outcome is unknown.
class Clients {
 public:
  Clients(uint64_t seed, bool has_late_copies)
      : random_(seed), has_late_copies_(has_late_copies), keeper_(settings()), twin_(keeper_.settings) {}

  void run() {
    for (int step = 0; step < 3000 && !testing::Test::HasFailure(); ++step) {
      pass(Duration::millis(below(below(200) == 0 ? 700'000 : 300)));
      if (below(3) == 0 || open_.empty())
        begin();
      else if (const size_t i = below(open_.size()); below(6) == 0)
        end(i);
      else
        send(open_[i]);
      if (has_late_copies_ && !copies_.empty() && below(4) == 0) arrive(copies_[below(copies_.size())]);
      if (below(100) == 0) twin_.restart();
      ASSERT_EQ(keeper_.kept->digest(), twin_.kept->digest())
          << "a member that was restarted has another state";
      ASSERT_LE(keeper_.kept->size(), keeper_.settings.answers_max);
    }
  }
  size_t executed() const { return executed_.size(); }
  size_t answered = 0, unknown = 0;

 private:
  struct Write {
    size_t client = 0;
    uint64_t sequence = 0;
    std::optional<Instant> first_sent;
  };
  struct Copy {
    std::string key;
    uint64_t answered_below = 0;
    Duration first_sent;
    Instant sent;
  };

  KeptAnswers::Settings settings() {
    KeptAnswers::Settings settings;
    settings.session_answers_max = 1 + below(6);
    // A copy of a first try is not recognised when its session is gone.
    settings.answers_max = has_late_copies_ ? 1000 : 2 + settings.session_answers_max + below(20);
    return settings;
  }
  size_t below(size_t end) { return std::uniform_int_distribution<size_t>(0, end - 1)(random_); }
  void pass(Duration time) { keeper_.now = twin_.now = keeper_.now + time; }

  void begin() {
    const size_t client = below(8);
    open_.push_back({client, ++sequences_[client], std::nullopt});
    send(open_.back());
  }
  void end(size_t i) { open_.erase(open_.begin() + static_cast<ptrdiff_t>(i)); }
  void send(Write& write) {
    uint64_t lowest = write.sequence;
    for (const Write& other : open_)
      if (other.client == write.client) lowest = std::min(lowest, other.sequence);
    Copy copy{std::to_string(write.client) + "/" + std::to_string(write.sequence), lowest, {}, keeper_.now};
    // The client's clock is wrong by up to a percent.
    if (write.first_sent)
      copy.first_sent = Duration::micros(
          (keeper_.now - *write.first_sent).us / 1000 * (995 + static_cast<int64_t>(below(10))) + 1000);
    else
      write.first_sent = keeper_.now;
    copies_.push_back(copy);
    if (copies_.size() > 50) copies_.erase(copies_.begin());
    if (below(4) == 0) return;  // it does not arrive, or later
    pass(Duration::millis(below(2000)));
    arrive(copy);
  }
  void arrive(const Copy& copy) {
    if (keeper_.now - copy.sent > Duration::seconds(25)) return;  // a member gives a request up by then
    const WriteKey key{copy.key, copy.answered_below, copy.first_sent};
    const auto answer = keeper_.write(key);
    const auto same = twin_.write(key);
    ASSERT_EQ(answer.has_value(), same.has_value());
    if (!answer) {
      ASSERT_TRUE(executed_.insert(copy.key).second) << copy.key << " was executed twice";
    } else if (answer->status.is_ok()) {
      ASSERT_EQ(answer->response, copy.key);
      ++answered;
    } else {
      ASSERT_EQ(answer->status.code(), Code::kDeadlineExceeded);
      ++unknown;
    }
  }

  std::mt19937_64 random_;
  const bool has_late_copies_;
  Keeper keeper_, twin_;
  uint64_t sequences_[8] = {};
  std::vector<Write> open_;
  std::vector<Copy> copies_;
  std::set<std::string> executed_;
};

TEST(KeptAnswers, NoWriteIsExecutedTwice) {
  size_t answered = 0, unknown = 0;
  for (uint64_t seed = 1; seed <= 60 && !HasFailure(); ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    Clients clients(seed, seed % 2 == 0);
    clients.run();
    EXPECT_GT(clients.executed(), 300u);
    answered += clients.answered;
    unknown += clients.unknown;
  }
  EXPECT_GT(answered, 1000u);
  EXPECT_GT(unknown, 1000u);
}

}  // namespace
}  // namespace rallypoint::server

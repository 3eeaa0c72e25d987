// Compares the AuthStore with lists of grants that are checked key by key.
#include <gtest/gtest.h>

#include <algorithm>
#include <vector>

#include "raft/base/random.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_store.h"
#include "tests/storage/auth/auth_changes.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::auth {
namespace {

using namespace std::string_literals;

struct AuthModel {
  using Range = std::pair<std::string, std::string>;

  static std::vector<std::string> bounds() { return {"\0"s, "a", "a\0"s, "b", "c", "d", "\xff"}; }
  static Range draw_range(Random& random) {
    const auto bound = [&] { return bounds()[random.below(bounds().size())]; };
    return {bound(), random.chance(1, 4) ? "" : bound()};
  }
  static bool contains(const Range& range, const std::string& key) {
    if (range.second.empty()) return key == range.first;
    return key >= range.first && (range.second == "\0"s || key < range.second);
  }

  /// Adds a random change to `changes`, applies it here, and returns whether it is valid.
  bool change(Random& random, AuthChanges& changes) {
    const std::string user = "u" + std::to_string(random.below(2));
    const std::string role = "r" + std::to_string(random.below(3));
    const Range range = draw_range(random);
    const auto access = static_cast<Access>(random.below(3));
    const uint64_t kind = random.below(40);
    if (kind < 1) return changes.delete_user(user), users.erase(user) != 0;
    if (kind < 2) {
      for (auto& [name, held] : users) held.erase(role);
      return changes.delete_role(role), roles.erase(role) != 0;
    }
    if (kind < 6) return changes.add_user(user), users.try_emplace(user).second;
    if (kind < 10) return changes.add_role(role), roles.try_emplace(role).second;
    if (kind < 12) return changes.change_password(user), users.contains(user);
    if (kind < 14) return changes.revoke_role(user, role), users[user].erase(role) != 0;
    if (kind < 24) return changes.revoke(role, range.first, range.second), roles[role].erase(range) != 0;
    if (!roles.contains(role) || !users.contains(user)) return changes.grant_role(user, role), false;
    if (kind < 30) return changes.grant_role(user, role), users[user].insert(role), true;
    changes.grant(role, access, range.first, range.second);
    roles[role][range] = access;
    return contains(range, range.first);
  }

  [[nodiscard]] bool allows_key(const std::string& user, Access wanted, const std::string& key) const {
    for (const std::string& role : users.at(user))
      for (const auto& [range, access] : roles.at(role))
        if (contains(range, key) && (access == wanted || access == Access::kReadWrite)) return true;
    return false;
  }

  /// The bounds and their successors stand for all keys.
  [[nodiscard]] bool allows(const std::string& user, Access wanted, const Range& range) const {
    for (const std::string& bound : bounds())
      for (const std::string& key : {bound, bound + '\0'})
        if ((key == range.first || contains(range, key)) && !allows_key(user, wanted, key)) return false;
    return true;
  }

  std::map<std::string, std::set<std::string>> users;
  std::map<std::string, std::map<Range, Access>> roles;
};

/// Returns how many of the sampled ranges were allowed.
int expect_same_rights(const AuthModel& model, const Policy& policy, Random& random) {
  EXPECT_EQ(policy.principals.size(), 2 * (model.users.size() + 1));
  int allowed = 0;
  for (const auto& [name, roles] : model.users) {
    const User& user = *policy.users.at(name);
    for (const Access access : {Access::kRead, Access::kWrite}) {
      const AuthModel::Range range = AuthModel::draw_range(random);
      const bool expected = model.allows(name, access, range);
      allowed += expected ? 1 : 0;
      for (const Caller caller : {user.id, user.login})
        EXPECT_EQ(policy.check_range(caller, access, range.first, range.second).is_ok(), expected);
      EXPECT_EQ(policy.rights_of(user)->read.covers_all({range.first, range.second}),
                model.allows_key(name, Access::kRead, range.first) &&
                    model.allows_key(name, Access::kRead, range.second));
    }
  }
  return allowed;
}

TEST(AuthStore, AgreesWithTheModelAlsoAfterFailedCommandsAndRestarts) {
  int allowed = 0;
  for (uint64_t seed = 1; seed <= 10 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    storage::MemoryEngine engine;
    AuthStore store;
    AuthModel model;
    ASSERT_EQ(store.apply(AuthChanges().add_account("root").enable().command, test_secret()), Status::ok());
    for (int step = 0; step < 500; ++step) {
      AuthChanges changes;
      AuthModel next = model;
      bool is_valid = next.change(random, changes);
      while (is_valid && random.chance(1, 3)) is_valid = next.change(random, changes);
      const Policy published = store.policy();
      ASSERT_EQ(store.apply(changes.command, test_secret()).is_ok(), is_valid)
          << changes.command.DebugString();
      expect_same_rights(model, published, random);
      if (is_valid) model = next;
      allowed += expect_same_rights(model, store.policy(), random);

      if (!random.chance(1, 10)) continue;
      const uint64_t digest_before_writing = store.digest();
      storage::WriteBatch batch;
      store.collect_changes(batch);
      ASSERT_EQ(engine.write(batch), Status::ok());
      const AuthStore stopped = std::exchange(store, {});
      ASSERT_EQ(store.load(engine), Status::ok());
      ASSERT_EQ(store.digest(), stopped.digest());
      ASSERT_EQ(store.digest(), digest_before_writing);
      ASSERT_EQ(store.policy().row_bytes, stopped.policy().row_bytes);
      ASSERT_EQ(store.policy().holders.size(), stopped.policy().holders.size());
      for (const auto& [id, principal] : stopped.policy().principals)
        ASSERT_EQ(store.policy().signing_key(id), stopped.policy().signing_key(id));
    }
  }
  EXPECT_GT(allowed, 1000);
}

TEST(AuthStore, ManyChangesOfARoleWriteItsRowOnceAndLeaveItsHoldersAlone) {
  AuthStore store;
  ASSERT_EQ(store.apply(AuthChanges().add_account("ann").add_user("bob").grant_role("bob", "ann").command,
                        test_secret()),
            Status::ok());
  storage::WriteBatch batch;
  store.collect_changes(batch);
  const Policy before = store.policy();
  authpb::Role row;
  row.set_name("ann");
  for (int i = 100; i < 200; ++i) {
    const auto command =
        AuthChanges()
            .grant("ann", static_cast<Access>(i % 3), std::to_string(i), i % 2 == 0 ? "" : "z")
            .command;
    ASSERT_EQ(store.apply(command, test_secret()), Status::ok());
    *row.add_keypermission() = command.changes(0).role_grant_permission().perm();
  }
  batch.clear();
  store.collect_changes(batch);
  std::vector<std::string> rows;
  for (const auto& operation : batch.operations())
    if (operation.key != kMetaRow) rows.push_back(operation.value);
  EXPECT_EQ(rows, std::vector{row.SerializeAsString()});

  const Policy& after = store.policy();
  const User& ann = *after.find_user("ann");
  EXPECT_TRUE(after.users.is_copy_of(before.users));
  EXPECT_FALSE(after.has_same_rights(ann, before, ann));
  EXPECT_EQ(after.rights_of(ann), after.rights_of(*after.find_user("bob")));
}

TEST(SharedTree, TwoCopiesAreComparedOnlyByTheEntriesThatWerePutSince) {
  SharedSet<int> before;
  for (int i = 0; i < 1000; ++i) before.put(2 * i);
  SharedSet<int> after = before;
  for (const int i : {1, 500, 777}) after.put(i);
  after.erase(40);
  std::set<int> added, removed;
  EXPECT_TRUE(after.all_unshared(before, [&](int i) { return added.insert(i).second; }));
  EXPECT_TRUE(before.all_unshared(after, [&](int i) { return removed.insert(i).second; }));
  EXPECT_EQ(added, (std::set{1, 500, 777}));
  EXPECT_EQ(removed, (std::set{40, 500}));
}

}  // namespace
}  // namespace rallypoint::auth

#include "raft/receipts.h"

#include <algorithm>

#include "raft/base/server_bug.h"

namespace rallypoint::raft::receipts {
namespace {

void keep_receipt(CoreState& state, const Receipt& receipt) {
  const auto known =
      std::ranges::find(state.receipts, receipt.member.id, [](const Receipt& any) { return any.member.id; });
  if (known == state.receipts.end())
    state.receipts.push_back(receipt);
  else if (known->entry.index < receipt.entry.index)
    *known = receipt;
}

void forget_former_members(CoreState& state) {
  std::erase_if(state.receipts, [&](const Receipt& receipt) {
    return find_member(state.membership(), receipt.member.id) == nullptr;
  });
}

}  // namespace

void issue(CoreState& state) {
  const auto note = [&](Member member, Index stored) {
    const Index index = std::min(stored, state.log.commit());
    if (const auto term = state.log.term_at(index); term.has_value() && !index.is_zero())
      keep_receipt(state, {member, {*term, index}});
  };
  note({state.config.id, state.config.directory}, state.log.durable());
  for (const Progress& follower : state.leading->followers)
    note({follower.id, follower.directory}, follower.match);
  forget_former_members(state);
}

void take(CoreState& state, const std::vector<Receipt>& receipts) {
  const Member self{state.config.id, state.config.directory};
  for (const Receipt& receipt : receipts) {
    keep_receipt(state, receipt);
    const bool is_held = receipt.entry.index <= state.log.base().index || state.log.matches(receipt.entry);
    if (receipt.member != self || is_held || RALLY_SERVER_BUG(kRollbackIgnored)) continue;
    state.is_older_copy = state.output.is_older_copy = true;
    state.become_follower(state.term, NodeId());
  }
  forget_former_members(state);
}

bool prove_rollback(const CoreState& state, Member member, EntryId last) {
  return std::ranges::any_of(state.receipts, [&](const Receipt& receipt) {
    return receipt.member == member && last < receipt.entry;
  });
}

}  // namespace rallypoint::raft::receipts

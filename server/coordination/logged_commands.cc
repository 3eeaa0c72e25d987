#include "server/coordination/logged_commands.h"

#include <google/protobuf/io/coded_stream.h>

#include <algorithm>
#include <string_view>

#include "server/state/command.pb.h"
#include "server/state/entry.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {
namespace {

/// Reads only the first fields: parsing the command would copy its body.
CommandId command_id_of(std::string_view command) {
  google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(command.data()),
                                               static_cast<int>(command.size()));
  const auto read = [&](uint32_t field, uint64_t& value) {
    return input.ReadTag() == field << 3 && input.ReadVarint64(&value);
  };
  CommandId id;
  const bool has_id = read(pb::Command::kNodeFieldNumber, id.node) &&
                      read(pb::Command::kIncarnationFieldNumber, id.incarnation) &&
                      read(pb::Command::kSequenceFieldNumber, id.sequence);
  return has_id ? id : CommandId{};
}

}  // namespace

bool LoggedCommands::contains(const CommandId& id, const raft::Core& core, Index applied) {
  if (term_ != core.soft_state().term) {
    term_ = core.soft_state().term;
    forget_applied(std::exchange(read_to_, {}));
  }
  // Entries of earlier terms at the end of the log may still be replaced.
  const Index last = core.last_index();
  if (last < core.first_index() || core.entry(last).term != term_) return false;
  for (Index index = std::max({read_to_ + 1, applied + 1, core.first_index()}); index <= last; ++index) {
    const raft::Entry& entry = core.entry(index);
    if (entry.term != term_ || entry.kind != raft::EntryKind::kCommand) continue;
    const auto decoded = decode_entry(entry.payload);
    if (!decoded.is_ok()) continue;  // the state machine reports it
    for (const std::string_view command : decoded->commands)
      if (const auto [it, is_new] = ids_.insert(command_id_of(command)); is_new)
        in_order_.emplace_back(index, *it);
  }
  read_to_ = last;
  return ids_.contains(id);
}

void LoggedCommands::remove_repeated(std::vector<Bytes>& forwarded, const raft::Core& core,
                                     const StateMachine& machine) {
  std::set<CommandId> seen;
  std::erase_if(forwarded, [&](const Bytes& command) {
    const CommandId id = command_id_of(command.view());
    if (id.incarnation == 0) return false;
    if (!seen.insert(id).second) return true;
    if (CommandId& newest = newest_forwarded_[id.node]; newest < id) {
      newest = id;
      return false;
    }
    return machine.sessions().was_applied(NodeId(id.node), id.incarnation, id.sequence) ||
           contains(id, core, machine.applied().index);
  });
}

void LoggedCommands::forget_applied(Index applied) {
  for (; !in_order_.empty() && in_order_.front().first <= applied; in_order_.pop_front())
    ids_.erase(in_order_.front().second);
}

}  // namespace rallypoint::server

#include "server/lifecycle/passwords/stored_users.h"

#include "server/lifecycle/recovery/member_mirror.h"
#include "server/lifecycle/recovery/refounding.h"

namespace rallypoint::server {

bool holds_client_data(const StateMachine& machine) {
  const RallyState& rally = machine.rally();
  return machine.v3().keyspace().revision() > 1 || machine.v3().lessor().size() != 0 ||
         machine.tree().index() > v2::Tree::kFirstIndex || rally.runs().size() != 0 ||
         rally.jobs().size() != 0 || rally.store().runs() != 0;
}

Result<StoredUsers> read_stored_users(const std::string& data_dir) {
  StoredUsers users;
  RALLY_RETURN_IF_ERROR(look_at_member(data_dir, [&](Bootstrapped& member) {
    RALLY_RETURN_IF_ERROR(apply_whole_log(*member.machine, member.restored.entries));
    users = {member.machine->auth().policy(), holds_client_data(*member.machine)};
    return Status::ok();
  }));
  return users;
}

}  // namespace rallypoint::server

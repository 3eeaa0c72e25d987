#include "server/lifecycle/passwords/stored_users.h"

#include "server/lifecycle/recovery/member_mirror.h"
#include "server/lifecycle/recovery/refounding.h"

namespace rallypoint::server {

Result<StoredUsers> read_stored_users(const std::string& data_dir) {
  StoredUsers users;
  RALLY_RETURN_IF_ERROR(look_at_member(data_dir, [&](Bootstrapped& member) {
    RALLY_RETURN_IF_ERROR(apply_whole_log(*member.machine, member.restored.entries));
    users = {member.machine->auth().policy(), member.machine->has_client_data()};
    return Status::ok();
  }));
  return users;
}

}  // namespace rallypoint::server

#include "server/lifecycle/passwords/root_password_reset.h"

#include <filesystem>
#include <string>

#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/crypto.h"
#include "server/common/obs/logging.h"
#include "server/lifecycle/passwords/password_files.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {
namespace {

/// The other members may be started later.
constexpr Duration kResetTimeout = Duration::seconds(600);

}  // namespace

Status RootPasswordReset::submit_if_requested(const Options& options, Backend& backend, AuditLog* audit_log) {
  audit_log_ = audit_log;
  const std::string path = options.data_dir + "/new-root-password";
  std::error_code error;
  if (!std::filesystem::exists(path, error)) return Status::ok();
  const Result<std::string> password = read_password_file(path).meant;
  if (!password.is_ok()) return password.status();
  // A file that stayed would undo later password changes at every start.
  if (!std::filesystem::remove(path, error))
    return Status::failed_precondition("can't delete " + path + ": " + error.message());

  pb::AuthCommand command;
  command.set_is_from_file(true);
  auto& change = *command.add_changes()->mutable_user_change_password();
  change.set_name(std::string(auth::kRoot));
  change.set_hashedpassword(crypto::bcrypt_hash(*password, static_cast<int>(options.bcrypt_cost)));
  V3Write write{{this, 1, auth::Caller::kMember},
                V3WriteKind::kAuth,
                Bytes(command.SerializeAsString()),
                kResetTimeout,
                {}};
  write.secret = crypto::random_bytes(auth::kSecretBytes);
  std::vector<Request> requests;
  requests.emplace_back(std::move(write));
  backend.submit(std::move(requests));
  return Status::ok();
}

void RootPasswordReset::deliver(std::vector<Reply>&& replies) {
  audit_password_file(audit_log_, "new-root-password", auth::kRoot, status_of(replies.front()));
  if (const auto* status = std::get_if<Status>(&replies.front().body))
    return log_error("can't reset the root password", {{"error", *status}});
  log_warning("the root password was reset from the file new-root-password");
}

}  // namespace rallypoint::server

#include "server/startup/root_password_reset.h"

#include <filesystem>
#include <fstream>
#include <string>

#include "server/auth/crypto.h"
#include "server/auth/password_worker.h"
#include "server/obs/logging.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {
namespace {

/// The other members may be started later.
constexpr Duration kResetTimeout = Duration::seconds(600);

Result<std::string> hash_password_in(const std::string& path, int cost) {
  constexpr std::string_view kUtf8Mark = "\xEF\xBB\xBF";
  std::ifstream file(path);
  if (!file) return Status::failed_precondition("the user of this process can't read it");
  std::string password;
  std::getline(file, password);
  if (password.starts_with(kUtf8Mark)) password.erase(0, kUtf8Mark.size());
  if (password.ends_with('\r')) password.pop_back();
  RALLY_RETURN_IF_ERROR(validate_password(password));
  return crypto::bcrypt_hash(password, cost);
}

}  // namespace

Status RootPasswordReset::submit_if_requested(const Options& options, Backend& backend) {
  const std::string path = options.data_dir + "/new-root-password";
  std::error_code error;
  if (!std::filesystem::exists(path, error)) return Status::ok();
  const Result<std::string> hash = hash_password_in(path, static_cast<int>(options.bcrypt_cost));
  if (!hash.is_ok()) return Status::invalid_argument(path + ": " + hash.status().message());
  // A file that stayed would undo later password changes at every start.
  if (!std::filesystem::remove(path, error))
    return Status::failed_precondition("can't delete " + path + ": " + error.message());

  pb::AuthCommand command;
  auto& change = *command.add_changes()->mutable_user_change_password();
  change.set_name(std::string(auth::kRoot));
  change.set_hashedpassword(*hash);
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
  if (const auto* status = std::get_if<Status>(&replies.front().body))
    return log_error("can't reset the root password", {{"error", *status}});
  log_warning("the root password was reset from the file new-root-password");
}

}  // namespace rallypoint::server

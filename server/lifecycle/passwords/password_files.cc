#include "server/lifecycle/passwords/password_files.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <utility>

#include "raft/base/saved_text.h"
#include "server/clients/auth/authenticator.h"
#include "server/clients/auth/crypto.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/file_options.h"
#include "server/common/obs/logging.h"
#include "storage/auth/auth_command.pb.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kMetricsUser = "metrics";
/// A longer file is refused.
constexpr size_t kPasswordFileBytesMax = 64 << 10;
constexpr std::chrono::milliseconds kViewPollPeriod{10};
constexpr std::chrono::milliseconds kPasswordFilePeriod{1000};
constexpr std::chrono::milliseconds kUserRetryPeriod{100};
/// A failure is logged only after so many attempts, because the members of a new cluster race to add the same
/// user.
constexpr int kSilentUserAttemptsMax = 30;

/// /metrics shows a job only to those who may read it. This is granted once, so that an operator can revoke
/// it.
void grant_metrics_role(const auth::Policy& policy, pb::AuthCommand& command) {
  const std::string name(kMetricsUser);
  if (!policy.roles.contains(name)) {
    command.add_changes()->mutable_role_add()->set_name(name);
    auto& grant = *command.add_changes()->mutable_role_grant_permission();
    grant.set_name(name);
    grant.mutable_perm()->set_permtype(authpb::Permission::READ);
    grant.mutable_perm()->set_key(std::string(auth::kJobsPrefix));
    std::string end(auth::kJobsPrefix);
    ++end.back();
    grant.mutable_perm()->set_range_end(end);
  }
  auto& grant = *command.add_changes()->mutable_user_grant_role();
  grant.set_user(name);
  grant.set_role(name);
}

void add_enable(pb::AuthCommand& command) {
  auto& grant = *command.add_changes()->mutable_user_grant_role();
  grant.set_user(std::string(auth::kRoot));
  grant.set_role(std::string(auth::kRoot));
  command.add_changes()->mutable_enable();
}

/// Adds what is missing for this user. It takes the time of up to two password hashes.
void add_user_changes(const UserFromFile& wanted, const auth::Policy& policy, int bcrypt_cost,
                      pb::AuthCommand& command) {
  const auth::User* user = policy.find_user(wanted.name);
  if (user == nullptr) {
    auto& add = *command.add_changes()->mutable_user_add();
    add.set_name(wanted.name);
    add.set_hashedpassword(crypto::bcrypt_hash(wanted.password, bcrypt_cost));
    if (wanted.name == kMetricsUser) grant_metrics_role(policy, command);
  } else if (user->password_hash.empty() || !crypto::bcrypt_matches(wanted.password, user->password_hash)) {
    if (policy.enabled)
      log_warning("this member's file replaces the password of the cluster; all members need the same file",
                  {{"option", wanted.option}});
    auto& change = *command.add_changes()->mutable_user_change_password();
    change.set_name(wanted.name);
    change.set_hashedpassword(crypto::bcrypt_hash(wanted.password, bcrypt_cost));
  }
  if (wanted.name == auth::kRoot && !policy.enabled) add_enable(command);
}

}  // namespace

PasswordInFile read_password_file(const std::string& path) {
  std::string text(kPasswordFileBytesMax + 1, '\0');
  const int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
  const ssize_t size = file < 0 ? -1 : ::read(file, text.data(), text.size());
  const int error = errno;
  if (file >= 0) ::close(file);
  if (size < 0) return {Status::invalid_argument("can't read " + path + ": " + std::strerror(error)), ""};
  text.resize(static_cast<size_t>(size));
  if (text.size() > kPasswordFileBytesMax)
    return {Status::invalid_argument(path + " is larger than 64KiB"), ""};
  PasswordInFile found{saved_text::find_password(text), saved_text::literal_first_line(text)};
  const Status status = found.meant.is_ok() ? validate_password(*found.meant) : found.meant.status();
  if (!status.is_ok()) found.meant = Status::invalid_argument(path + ": " + status.message());
  if (!validate_password(found.literal).is_ok() || (status.is_ok() && found.literal == *found.meant))
    found.literal.clear();
  return found;
}

Result<PasswordChoice> choose_password(const UserFromFile& user, const auth::Policy& policy,
                                       bool has_client_data) {
  const auth::User* current = policy.find_user(user.name);
  const auto is_current = [&](const std::string& password) {
    return current != nullptr && !password.empty() && !current->password_hash.empty() &&
           crypto::bcrypt_matches(password, current->password_hash);
  };
  const auto& [meant, literal] = user.file;
  if (user.path.empty() && policy.enabled)
    return PasswordChoice{
        "",
        is_current(*meant)
            ? ""
            : user.option +
                  " is not the password of root, and never changes it; use 'rallypoint user passwd root'"};
  if (user.path.empty() && (has_client_data || current != nullptr))
    return Status::failed_precondition(
        user.option +
        " asks for authentication, but the cluster already has data without it. To enable it now, give the "
        "password with --root-password-file. To serve everybody, remove the variable");
  if (is_current(literal))
    return PasswordChoice{literal, user.option + ": the password of " + user.name +
                                       " stays the whole first line of " + user.path +
                                       ", although that is a comment or has spaces around it. To change it, "
                                       "leave only the password in the file"};
  if (!meant.is_ok()) return Status::invalid_argument(user.option + ": " + meant.status().message());
  return PasswordChoice{
      *meant, literal.empty() ? ""
                              : user.option + ": the password is read without the comments and spaces in " +
                                    user.path + "; other programs may need a file with only the password"};
}

void audit_password_file(AuditLog* log, std::string action, std::string_view user, const Status& result) {
  if (log == nullptr) return;
  AuditRecord record;
  record.action = std::move(action);
  record.result = result.code() == Code::kOutcomeUnknown ? "Unknown" : code_name(result.code());
  record.add_object("name", user);
  log->add(record);
}

Result<std::vector<UserFromFile>> read_users_from_files(const Options& options) {
  std::vector<UserFromFile> users;
  for (const auto& [name, path] : {std::pair{auth::kRoot, options.root_password_file},
                                   std::pair{kMetricsUser, options.metrics_password_file}}) {
    if (path.empty()) continue;
    const std::string option = "--" + std::string(name) + "-password-file";
    PasswordInFile file = read_password_file(path);
    // Only the cluster can tell whether an earlier release has made the first line its password.
    if (!file.meant.is_ok() && (file.literal.empty() || !may_have_cluster(options)))
      return Status::invalid_argument(option + ": " + file.meant.status().message());
    users.push_back({std::string(name), option, path, std::move(file), "", false, {}, {}});
  }
  if (const std::string& variable = options.root_password_variable; !variable.empty()) {
    if (const Status status = validate_password(options.founding_root_password); !status.is_ok())
      return Status::invalid_argument(variable + ": " + status.message());
    users.push_back(
        {std::string(auth::kRoot), variable, "", {options.founding_root_password, ""}, "", false, {}, {}});
  }
  for (UserFromFile& user : users) user.is_of_new_member = !has_member_data(options.data_dir);
  return users;
}

void PasswordFiles::start() {
  if (!users_.empty()) thread_ = std::thread([this] { run(); });
}

void PasswordFiles::stop() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  changed_.notify_all();
  if (thread_.joinable()) thread_.join();
}

void PasswordFiles::run() {
  for (int failures = 0;;) {
    read_files();
    warn_of_replaced_passwords();
    // Without a leader the member says itself what it waits for.
    if (has_work() && backend_.cluster_id() != 0 && backend_.cluster_view().has_leader()) {
      const Status status = update_cluster();
      failures = status.is_ok() ? 0 : failures + 1;
      if (failures == kSilentUserAttemptsMax)
        log_error("can't set the users of the password files, will go on trying", {{"error", status}});
    }
    const bool hurries = has_work() && failures < kSilentUserAttemptsMax;
    std::unique_lock lock(mutex_);
    if (changed_.wait_for(lock, hurries ? kUserRetryPeriod : kPasswordFilePeriod,
                          [this] { return is_stopping_; }))
      return;
  }
}

/// A file is often empty for a moment while it is written. The last good password stays in force.
void PasswordFiles::read_files() {
  for (UserFromFile& user : users_) {
    if (user.path.empty()) continue;
    PasswordInFile file = read_password_file(user.path);
    const Status error = file.is_same_as(user.file) ? Status::ok() : file.meant.status();
    if (std::exchange(user.read_error, error) != error && !error.is_ok())
      log_warning("the password stays as it is", {{"option", user.option}, {"error", error}});
    if (!error.is_ok() || file.is_same_as(user.file)) continue;
    user.file = std::move(file);
    user.is_set = false;
  }
}

void PasswordFiles::warn_of_replaced_passwords() {
  const std::shared_ptr<const auth::Policy> policy = backend_.auth_policy();
  for (UserFromFile& user : users_) {
    if (user.path.empty()) continue;
    const auth::User* current = user.is_set && policy != nullptr ? policy->find_user(user.name) : nullptr;
    if (current == nullptr ||
        std::exchange(user.checked_hash, current->password_hash) == current->password_hash)
      continue;
    if (current->password_hash.empty() || !crypto::bcrypt_matches(user.password, current->password_hash))
      log_warning(
          "the password in this member's file is not valid any more, because another member or a client has "
          "replaced it; all members need the same file, or the next restart replaces it again",
          {{"option", user.option}, {"path", user.path}});
  }
}

/// A member without the option may have disabled authentication. This member serves nobody until it is on
/// again.
bool PasswordFiles::has_work() const {
  const std::shared_ptr<const auth::Policy> policy = backend_.auth_policy();
  const bool is_enabled = policy != nullptr && policy->enabled;
  return std::ranges::any_of(users_, [&](const UserFromFile& user) {
    return !user.is_set || (user.name == auth::kRoot && !is_enabled);
  });
}

Result<bool> PasswordFiles::cluster_has_client_data() {
  const uint64_t serial = backend_.cluster_view().serial;
  for (;;) {
    if (const ClusterView view = backend_.cluster_view(); view.serial != serial) return view.has_client_data;
    std::unique_lock lock(mutex_);
    if (changed_.wait_for(lock, kViewPollPeriod, [this] { return is_stopping_; }))
      return Status(Code::kCancelled, "the member stops");
  }
}

Status PasswordFiles::update_cluster() {
  RALLY_RETURN_IF_ERROR(ask(policy_barrier(next_call(), {})));
  // The policy is read later than this, so data that came after another member's `auth enable` does not
  // count.
  const bool has_variable =
      std::ranges::any_of(users_, [](const UserFromFile& user) { return user.path.empty(); });
  const Result<bool> has_data = has_variable ? cluster_has_client_data() : false;
  RALLY_RETURN_IF_ERROR(has_data.status());
  const std::shared_ptr<const auth::Policy> published = backend_.auth_policy();
  const auth::Policy policy = published != nullptr ? *published : auth::Policy();
  pb::AuthCommand command;
  command.set_is_from_file(true);
  std::vector<const UserFromFile*> changed;
  std::vector<std::string> warnings;
  for (UserFromFile& user : users_) {
    if (user.is_set && policy.enabled) continue;
    // A member without the variable has disabled authentication. Root keeps its password.
    if (user.is_set && user.path.empty() && policy.find_user(user.name) != nullptr) {
      add_enable(command);
      changed.push_back(&user);
      continue;
    }
    const Result<PasswordChoice> choice = choose_password(user, policy, *has_data);
    // The others may just have made a new member a voter. If it stopped, they could lose their quorum.
    if (!choice.is_ok() && user.is_of_new_member && backend_.cluster_view().members.size() > 1)
      return choice.status();
    if (!choice.is_ok()) stop_member_(choice.status());
    if (!choice->warning.empty()) warnings.push_back(choice->warning);
    user.password = choice->password;
    const int changes_before = command.changes_size();
    if (!user.password.empty()) add_user_changes(user, policy, bcrypt_cost_, command);
    if (command.changes_size() != changes_before) changed.push_back(&user);
  }
  if (!command.changes().empty()) {
    V3Write write{next_call(), V3WriteKind::kAuth, Bytes(command.SerializeAsString()), {}, {}};
    write.secret = crypto::random_bytes(auth::kSecretBytes);
    Status status = ask(std::move(write));
    for (const UserFromFile* user : changed)
      audit_password_file(audit_log_, user->option, user->name, status);
    if (!status.is_ok()) return status;
    log_info("the users were set from their password files");
  }
  for (const std::string& warning : warnings) log_warning(warning);
  for (UserFromFile& user : users_) user.is_set = true;
  return Status::ok();
}

Status PasswordFiles::ask(Request request) {
  std::vector<Request> batch;
  batch.push_back(std::move(request));
  backend_.submit(std::move(batch));
  std::unique_lock lock(mutex_);
  changed_.wait(lock, [this] { return is_stopping_ || answer_.has_value(); });
  return std::exchange(answer_, std::nullopt).value_or(Status(Code::kCancelled, "the member stops"));
}

void PasswordFiles::deliver(std::vector<Reply>&& replies) {
  const std::lock_guard lock(mutex_);
  answer_ = status_of(replies.front());
  changed_.notify_all();
}

}  // namespace rallypoint::server

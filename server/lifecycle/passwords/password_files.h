// PasswordFiles makes the cluster's users agree with --root-password-file and --metrics-password-file. It
// creates the users, sets their passwords and enables authentication, all in one ordinary command of the log.
//
// It sets a password at the start and when its file changes, and at no other time. So members whose files
// differ for a while, as during the update of a Kubernetes Secret, do not undo each other's changes again and
// again. Both members log a warning: the one that replaces the password, and the one whose file is outdated.
//
// A ROOT_PASSWORD variable is used in the same way, but only while the cluster has neither data nor root.
//
// It has a thread of its own, because bcrypt is slow. Owned by main(); it must live until the node has
// stopped.
#pragma once

#include <condition_variable>
#include <mutex>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "server/clients/api/audit_log.h"
#include "server/common/config/options.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

struct PasswordInFile {
  Result<std::string> meant = std::string();  ///< without comments and spaces, or why there is none
  std::string literal;                        ///< the first line as it is, if that is another valid password

  [[nodiscard]] bool is_same_as(const PasswordInFile& other) const {
    return literal == other.literal && meant.status() == other.meant.status() &&
           (!meant.is_ok() || *meant == *other.meant);
  }
};

PasswordInFile read_password_file(const std::string& path);

/// Records that a member has changed a user by its file. `log` may be null.
void audit_password_file(AuditLog* log, std::string action, std::string_view user, const Status& result);

struct UserFromFile {
  std::string name;
  std::string option;  ///< or the variable
  std::string path;    ///< empty for a variable
  PasswordInFile file;
  std::string password;  ///< the reading of `file` that is in force, once `is_set`
  bool is_set = false;   ///< the cluster has had this password since the start
  Status read_error;
  std::string checked_hash;       ///< the cluster's hash that was last compared with the password
  bool is_of_new_member = false;  ///< the member had no data at its start
};

/// The users that the options ask for. An error names the option.
Result<std::vector<UserFromFile>> read_users_from_files(const Options& options);

struct PasswordChoice {
  std::string password;  ///< empty = the user stays as it is
  std::string warning;
};
/// Decides which password the user gets in a cluster with this state. An error says why the member can't
/// serve.
Result<PasswordChoice> choose_password(const UserFromFile& user, const auth::Policy& policy,
                                       bool has_client_data);

class PasswordFiles final : private ReplySink {
 public:
  /// `stop_member` ends the process.
  PasswordFiles(std::vector<UserFromFile> users, int bcrypt_cost, Backend& backend, AuditLog* audit_log,
                void (*stop_member)(const Status&))
      : users_(std::move(users)),
        bcrypt_cost_(bcrypt_cost),
        backend_(backend),
        audit_log_(audit_log),
        stop_member_(stop_member) {}
  ~PasswordFiles() override { stop(); }

  /// Does nothing without users.
  void start();
  void stop();

 private:
  void run();
  void read_files();
  void warn_of_replaced_passwords();
  [[nodiscard]] bool has_work() const;
  Status update_cluster();
  /// Waits for a picture of the cluster that is newer than the call.
  Result<bool> cluster_has_client_data();
  /// Submits the request, which must have next_call(), and waits for its reply.
  Status ask(Request request);
  Call next_call() { return {this, 1, auth::Caller::kMember}; }
  void deliver(std::vector<Reply>&& replies) override;

  std::vector<UserFromFile> users_;
  const int bcrypt_cost_;
  Backend& backend_;
  AuditLog* const audit_log_;
  void (*const stop_member_)(const Status&);
  std::mutex mutex_;
  std::condition_variable changed_;
  bool is_stopping_ = false;      ///< guarded by mutex_
  std::optional<Status> answer_;  ///< guarded by mutex_
  std::thread thread_;
};

}  // namespace rallypoint::server

#include "server/lifecycle/startup/config_check.h"

#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <filesystem>

#include "server/clients/auth/jwt.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/file_options.h"
#include "server/common/obs/logging.h"
#include "server/common/tls/certificate_checks.h"
#include "server/lifecycle/passwords/password_files.h"
#include "server/lifecycle/passwords/stored_users.h"
#include "server/lifecycle/startup/data_check.h"

namespace rallypoint::server {
namespace {

class ConfigCheck : public ConfigFindings {
 public:
  ConfigCheck(const Options& options, std::vector<std::string> known_warnings)
      : ConfigFindings{.warnings = std::move(known_warnings)}, options_(options) {}

  void check_data_directory() {
    const std::string& directory = options_.data_dir;
    if (const Status status = check_writable("data-dir", directory, Entry::kDirectory); !status.is_ok())
      return add(status);
    check_data_of_start(options_, *this);
  }

  void check_files() {
    for (const std::string& output : options_.log_outputs)
      if (!is_standard_log_output(output)) add(check_writable("log-outputs", output, Entry::kFile));
    if (!options_.audit_log.empty()) add(check_writable("audit-log", options_.audit_log, Entry::kFile));
    if (options_.auth_token != "simple") {
      const Result<JwtKey> key = JwtKey::load(options_.auth_token);
      add(key.status());
      if (key.is_ok() && !key->weakness().empty()) warnings.push_back(key->weakness());
    }
    add(read_join_secret(options_, warnings).status());
    const Status size = read_wanted_size(options_).status();
    if (!size.is_ok() && has_member_data(options_.data_dir))
      warnings.push_back(size.message());  // Only an empty member needs the size to serve.
    else
      add(size);
  }

  void check_passwords() {
    const Result<std::vector<UserFromFile>> users = read_users_from_files(options_);
    if (!users.is_ok()) return add(users.status());
    std::optional<Result<StoredUsers>> stored;
    for (const UserFromFile& user : *users) {
      if (!user.path.empty() && user.file.literal.empty()) continue;  // The data makes no difference.
      if (!stored)
        stored = has_member_data(options_.data_dir) ? read_stored_users(options_.data_dir) : StoredUsers();
      if (!stored->is_ok())
        return warnings.push_back(user.option + " may still stop the start, because the users in " +
                                  options_.data_dir + " can't be read now: " + stored->status().message());
      const Result<PasswordChoice> choice =
          choose_password(user, (*stored)->policy, (*stored)->has_client_data);
      if (!choice.is_ok() && user.is_of_new_member)
        warnings.push_back(choice.status().message() +
                           "; this works only if the cluster has that line as its password");
      else
        add(choice.status());
      if (choice.is_ok() && !choice->warning.empty()) warnings.push_back(choice->warning);
    }
  }

  void check_ports() {
    const auto covers = [](const Url& one, const Url& other) {
      return one.host == other.host || (one.host == "0.0.0.0" && other.host.find(':') == std::string::npos);
    };
    for (const Url& client : options_.listen_client_urls)
      for (const Url& peer : options_.listen_peer_urls)
        if (client.is_unix() == peer.is_unix() && client.port == peer.port &&
            (peer.port != 0 || peer.is_unix()) && (covers(client, peer) || covers(peer, client)))
          errors.push_back("--listen-client-urls " + client.to_string() + " and --listen-peer-urls " +
                           peer.to_string() + " use the same port; give each its own");
  }

  /// A member with data starts without these two.
  void check_backup_paths() {
    if (!options_.backup_dir.empty())
      if (const Status status = check_writable("backup-dir", options_.backup_dir, Entry::kDirectory);
          !status.is_ok())
        warnings.push_back(status.message());
    if (!options_.restore_from.empty() && has_member_data(options_.data_dir) &&
        ::access(options_.restore_from.c_str(), R_OK) != 0)
      warnings.push_back("--restore-from: can't read " + options_.restore_from + ": " + std::strerror(errno) +
                         "; this member has data, so it does not need the file now");
  }

  void check_tls() {
    Options options = options_;
    if (options.client_tls.is_automatic && options.tcpstore_psk_file.empty())
      options.listen_tcpstore_urls.clear();
    options.client_tls.is_automatic = options.peer_tls.is_automatic =
        false;  // They would write certificates.
    const Result<MemberTls> tls = load_member_tls(options);
    if (!tls.is_ok()) return add(tls.status());
    for (const CertificateValidity& certificate : certificates_in_use(*tls)) {
      const std::string subject = "the certificate of the " + certificate.use;
      if (certificate.expires_in_seconds <= 0)
        errors.push_back(subject + " has expired; renew it");
      else if (certificate.starts_in_seconds > 0)
        errors.push_back(subject + " is not valid yet; check the clock");
      else if (auto warning = renewal_warning(certificate))
        warnings.push_back(std::move(*warning));
    }
    for (std::string& mismatch : certificate_mismatches(options, *tls))
      warnings.push_back(std::move(mismatch));
    if (auto warning = open_peer_port_warning(*tls)) warnings.push_back(std::move(*warning));
  }

 private:
  /// A start creates the missing parents of a directory, but not those of a file.
  enum class Entry : uint8_t { kFile, kDirectory };

  static Status check_writable(const std::string& option, const std::string& given, Entry entry) {
    std::error_code ignored;
    std::filesystem::path path = std::filesystem::absolute(given, ignored);
    const auto is_missing = [&] {
      return !std::filesystem::exists(path, ignored) && path.has_relative_path();
    };
    const bool must_be_directory = entry == Entry::kDirectory || is_missing();
    if (is_missing()) path = path.parent_path();
    while (entry == Entry::kDirectory && is_missing()) path = path.parent_path();
    int error = ::access(path.c_str(), W_OK) != 0 ? errno : 0;
    if (error == 0 && std::filesystem::is_directory(path, ignored) != must_be_directory)
      error = must_be_directory ? ENOTDIR : EISDIR;
    if (error == 0) return Status::ok();
    return Status::invalid_argument("--" + option + ": can't write " + given + " (" + path.string() + ": " +
                                    std::strerror(error) + "); correct the path or its permissions");
  }

  const Options& options_;
};

}  // namespace

int run_config_check(const Options& options, std::vector<std::string> warnings, std::ostream& out) {
  (void)init_logging("error", {}, options.name);  // The loaders would log what is printed below.
  ConfigCheck check(options, std::move(warnings));
  check.check_data_directory();
  check.check_files();
  check.check_passwords();
  check.check_ports();
  check.check_backup_paths();
  check.check_tls();
  for (const std::string& note : check.notes) out << "note: " << note << '\n';
  for (const std::string& warning : check.warnings) out << "warning: " << warning << '\n';
  for (const std::string& error : check.errors) out << "error: " << error << '\n';
  if (check.errors.empty())
    out << "The configuration of member " << options.name << " with the data directory " << options.data_dir
        << " is valid.\n";
  return check.errors.empty() ? 0 : 1;
}

}  // namespace rallypoint::server

#include "client/net/tls_context.h"

#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <filesystem>
#include <utility>

#include "client/net/tls_config.h"

namespace rallypoint::net {
namespace {

/// A load can fail for a passing reason, such as a lack of descriptors, so it is repeated after this time.
constexpr std::chrono::seconds kReloadRetryInterval{10};

std::atomic<uint64_t> revoked_connections = 0;

auto file_paths(auto& settings) {
  return std::array{&settings.cert_file, &settings.key_file, &settings.ca_file, &settings.crl_file,
                    &settings.psk_file};
}

/// The result changes when a file is written or replaced, also behind a symbolic link as in Kubernetes.
std::vector<int64_t> stamp_files(const TlsSettings& settings) {
  std::vector<int64_t> stamps;
  for (const std::string* path : file_paths(settings)) {
    struct stat file{};
    if (path->empty() || ::stat(path->c_str(), &file) != 0 || !S_ISREG(file.st_mode)) continue;
    stamps.insert(stamps.end(), {static_cast<int64_t>(file.st_ino), file.st_size, file.st_ctim.tv_sec,
                                 file.st_ctim.tv_nsec});
  }
  return stamps;
}

}  // namespace

Result<std::shared_ptr<TlsContext>> TlsContext::create(TlsRole role, TlsSettings settings,
                                                       OnReload on_reload) {
  if (settings.cert_file.empty() && !settings.key_file.empty())
    return Status::invalid_argument("a key file was given without a certificate file");
  if (!settings.psk.empty() && (settings.psk.size() < 32 || settings.psk.size() > 256))
    return Status::invalid_argument("a pre-shared key must have 32 to 256 bytes");
  const bool has_shared_key = !settings.psk_file.empty() || !settings.psk.empty();
  if (role == TlsRole::kServer && settings.cert_file.empty() != has_shared_key)
    return Status::invalid_argument("a TLS server needs either a certificate or a pre-shared key");
  if (settings.key_file.empty()) settings.key_file = settings.cert_file;
  for (std::string* path : file_paths(settings)) {
    std::error_code error;  // The program may change its directory before a reload.
    if (const auto absolute = std::filesystem::absolute(*path, error); !error && !path->empty())
      *path = absolute;
  }
  OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, nullptr);  // Other threads may use connections during exit().
  std::shared_ptr<TlsContext> context(new TlsContext(role, std::move(settings), std::move(on_reload)));
  context->file_stamps_ = stamp_files(context->settings_);
  RALLY_RETURN_IF_ERROR(context->load());
  return context;
}

Status TlsContext::load() {
  // The parts are independent: a key that does not match must not delay a revocation.
  TlsMaterial material = config_ ? config_->material() : TlsMaterial();
  Status status;
  const auto take = [&status](auto loaded, auto& part) {
    if (loaded.is_ok())
      part = std::move(*loaded);
    else if (status.is_ok())
      status = loaded.status();
  };
  if (!settings_.cert_file.empty())
    take(read_key_pair(settings_.cert_file, settings_.key_file), material.own);
  if (!settings_.ca_file.empty()) take(read_certificates(settings_.ca_file), material.authorities);
  if (!settings_.crl_file.empty()) take(read_revocation_lists(settings_.crl_file), material.revoked);
  if (!settings_.psk_file.empty()) take(read_shared_key(settings_.psk_file), material.shared_key);
  if (!settings_.psk.empty()) material.shared_key = settings_.psk;
  if (!config_) RALLY_RETURN_IF_ERROR(status);
  auto config = std::make_shared<TlsConfig>(role_, settings_, material);
  if (const Status refusal = config->initialize(); !refusal.is_ok()) {
    if (!config_) return refusal;
    // OpenSSL can refuse a pair that was read without an error, for example because its key is too short.
    status = refusal;
    material.own = config_->material().own;
    config = std::make_shared<TlsConfig>(role_, settings_, std::move(material));
    RALLY_RETURN_IF_ERROR(config->initialize());
  }
  const bool had_lists = config_ && !config_->material().revoked.empty();
  const bool has_same_lists =
      had_lists &&
      std::ranges::equal(config_->material().revoked, config->material().revoked,
                         [](const auto& a, const auto& b) { return X509_CRL_match(a.get(), b.get()) == 0; });
  config_ = std::move(config);
  if (!has_same_lists) mark_revoked_chains();
  return status;
}

void TlsContext::mark_revoked_chains() {
  for (const auto& weak : open_chains_)
    if (const auto chain = weak.lock(); chain && !chain->is_revoked && config_->revokes_any(chain->ids)) {
      chain->is_revoked = true;
      ++revoked_connections;
    }
}

std::shared_ptr<const RevocableChain> TlsContext::watch_revocation(std::string ids) {
  auto chain = std::make_shared<RevocableChain>();
  chain->ids = std::move(ids);
  const std::lock_guard lock(mutex_);
  chain->is_revoked = config_->revokes_any(chain->ids);  // The lists may have changed during the handshake.
  if (open_chains_.size() == open_chains_.capacity()) {
    std::erase_if(open_chains_, [](const auto& weak) { return weak.expired(); });
    open_chains_.reserve(2 * open_chains_.size());
  }
  open_chains_.push_back(chain);
  return chain;
}

void TlsContext::refresh_revocations() {
  const std::vector<int64_t> stamps = stamp_files({.crl_file = settings_.crl_file});
  {
    const std::lock_guard lock(mutex_);
    if (std::exchange(revocation_stamps_, stamps) == stamps && last_load_.is_ok()) return;
  }
  refresh();
}

std::shared_ptr<TlsConfig> TlsContext::refresh() {
  const std::lock_guard lock(mutex_);
  std::vector<int64_t> stamps = stamp_files(settings_);
  const bool changed = stamps != file_stamps_;
  const auto now = std::chrono::steady_clock::now();
  if (!changed && (last_load_.is_ok() || now < retry_at_)) return config_;
  file_stamps_ = std::move(stamps);
  retry_at_ = now + kReloadRetryInterval;
  const Status previous = std::exchange(last_load_, load());
  if (on_reload_ && (changed || last_load_ != previous)) on_reload_(last_load_);
  return config_;
}

Status TlsContext::check_validity() {
  const std::shared_ptr<TlsConfig> config = refresh();
  const Certificates& chain = config->material().own.chain;
  const std::string problem = chain.empty() ? "" : validity_problem(*chain[0]);
  if (problem.empty()) return Status::ok();
  return Status::invalid_argument("the certificate in " + settings_.cert_file + " " + problem);
}

uint64_t revoked_connection_count() {
  return revoked_connections;
}

void ignore_system_openssl_config() {
  OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT, nullptr);
}

}  // namespace rallypoint::net

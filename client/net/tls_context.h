// TlsContext holds the certificates and rules of one kind of connections. Every TLS connection of members and
// clients is made from one, so all have the same checks.
//
// Each new connection looks whether the files have changed, and loads them again if so. A file that can't be
// used is reported, and its previous content stays in use. Open connections are affected only by
// revocations: after a reload, those with a revoked certificate fail.
//
// It is thread safe. Creating one takes milliseconds, so connections should share it.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "client/net/tls_settings.h"
#include "raft/base/status.h"

namespace rallypoint::net {

class TlsConfig;

enum class TlsRole : uint8_t { kClient, kServer };

/// The other side's certificates, as far as revocation lists name them. A connection owns it.
struct RevocableChain {
  std::string ids;
  std::atomic<bool> is_revoked = false;  ///< It never becomes false again.
};

class TlsContext {
 public:
  /// Receives the result of a reload, on the thread that did it. It must not use the context.
  using OnReload = std::function<void(const Status&)>;

  /// Loads the files. InvalidArgument names the file and the cause.
  static Result<std::shared_ptr<TlsContext>> create(TlsRole role, TlsSettings settings,
                                                    OnReload on_reload = {});

  /// Reloads the files if they have changed, and returns the configuration for a new connection.
  std::shared_ptr<TlsConfig> refresh();
  /// Like refresh(), but only a change of the revocation list counts. Other files may be half replaced.
  void refresh_revocations();
  /// Marks the result as revoked as soon as a loaded list names one of the certificates.
  std::shared_ptr<const RevocableChain> watch_revocation(std::string ids);
  [[nodiscard]] const TlsSettings& settings() const { return settings_; }
  /// Fails if this side's certificate has expired or is not valid yet.
  Status check_validity();

 private:
  TlsContext(TlsRole role, TlsSettings settings, OnReload on_reload)
      : role_(role), settings_(std::move(settings)), on_reload_(std::move(on_reload)) {}
  Status load();
  void mark_revoked_chains();

  const TlsRole role_;
  const TlsSettings settings_;
  const OnReload on_reload_;

  std::mutex mutex_;  ///< It guards the fields below.
  std::shared_ptr<TlsConfig> config_;
  std::vector<int64_t> file_stamps_;        ///< They were taken before the last load.
  std::vector<int64_t> revocation_stamps_;  ///< They were taken before the last refresh_revocations().
  std::vector<std::weak_ptr<RevocableChain>> open_chains_;  ///< Expired ones are removed before it grows.
  Status last_load_;
  std::chrono::steady_clock::time_point retry_at_;  ///< It matters only after a failed load.
};

/// Grows after a reload has marked a chain of this process as revoked. So nobody has to poll each chain.
uint64_t revoked_connection_count();

/// A program or library with a static OpenSSL calls this before it uses OpenSSL. The machine's openssl.cnf
/// belongs to another build, and may name modules that this one can't load.
void ignore_system_openssl_config();

}  // namespace rallypoint::net

// TlsContext holds the certificates and rules of one kind of connections. Every TLS connection of members and
// clients is made from one, so all have the same checks.
//
// Each new connection looks whether the files have changed, and loads them again if so. A file that can't be
// used is reported, and its previous content stays in use. Open connections are not affected.
//
// It is thread safe. Creating one takes milliseconds, so connections should share it.
#pragma once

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

class TlsContext {
 public:
  /// Receives the result of a reload, on the thread that did it. It must not use the context.
  using OnReload = std::function<void(const Status&)>;

  /// Loads the files. InvalidArgument names the file and the cause.
  static Result<std::shared_ptr<TlsContext>> create(TlsRole role, TlsSettings settings,
                                                    OnReload on_reload = {});

  /// Reloads the files if they have changed, and returns the configuration for a new connection.
  std::shared_ptr<TlsConfig> refresh();
  /// Fails if this side's certificate has expired or is not valid yet.
  Status check_validity();

 private:
  TlsContext(TlsRole role, TlsSettings settings, OnReload on_reload)
      : role_(role), settings_(std::move(settings)), on_reload_(std::move(on_reload)) {}
  Status load();

  const TlsRole role_;
  const TlsSettings settings_;
  const OnReload on_reload_;

  std::mutex mutex_;  ///< It guards the fields below.
  std::shared_ptr<TlsConfig> config_;
  std::vector<int64_t> file_stamps_;  ///< They were taken before the last load.
  Status last_load_;
  std::chrono::steady_clock::time_point retry_at_;  ///< It matters only after a failed load.
};

/// A program or library with a static OpenSSL calls this before it uses OpenSSL. The machine's openssl.cnf
/// belongs to another build, and may name modules that this one can't load.
void ignore_system_openssl_config();

}  // namespace rallypoint::net

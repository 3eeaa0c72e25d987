#include "server/common/tls/member_tls.h"

#include <algorithm>

#include "server/common/config/options.h"
#include "server/common/obs/logging.h"
#include "server/common/tls/issuer.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

/// Makes a self-signed certificate at etcd's path, unless a valid one is there, and puts it into `settings`.
Status use_self_signed(const Options& options, const std::string& side, std::vector<Url> urls,
                       const std::vector<Url>& advertised, net::TlsSettings& settings) {
  const std::string directory = options.data_dir + "/fixtures/" + side;
  settings.cert_file = directory + "/cert.pem";
  settings.key_file = directory + "/key.pem";
  const auto existing = net::read_key_pair(settings.cert_file, settings.key_file);
  if (existing.is_ok() && net::validity_problem(*existing->chain[0]).empty()) return Status::ok();

  CertificateRequest request{CertificateKind::kMember,
                             kMemberCommonName,
                             {},
                             static_cast<int>(options.self_signed_cert_years) * 365};
  urls.insert(urls.end(), advertised.begin(), advertised.end());
  for (const Url& url : urls)
    if (!url.is_unix() && is_certificate_host(url.host)) request.hosts.push_back(url.host);
  const Result<net::KeyPair> made = issue_certificate(request, nullptr);
  if (!made.is_ok()) return made.status();
  RALLY_RETURN_IF_ERROR(storage::PosixFileSystem().create_directories(directory));
  RALLY_RETURN_IF_ERROR(write_key(settings.key_file, *made->key));
  RALLY_RETURN_IF_ERROR(write_certificates(settings.cert_file, made->chain));
  log_info("made a self-signed certificate", {{"file", settings.cert_file}});
  return Status::ok();
}

Status load_context(const std::string& use, net::TlsRole role, net::TlsSettings settings,
                    std::shared_ptr<net::TlsContext>& out) {
  auto context = net::TlsContext::create(role, std::move(settings), [use](const Status& status) {
    if (status.is_ok()) return log_info("reloaded the TLS files", {{"for", use}});
    log_warning("can't reload a TLS file, so its previous content stays in use",
                {{"for", use}, {"reason", status.message()}});
  });
  if (!context.is_ok()) return Status::invalid_argument("TLS for " + use + ": " + context.status().message());
  out = std::move(*context);
  // The member starts all the same: its clock may be wrong, or a renewed file may be on its way.
  if (const Status valid = out->check_validity(); !valid.is_ok())
    log_error("others will refuse this member's certificate; renew it, or check the clock",
              {{"for", use}, {"reason", valid.message()}});
  return Status::ok();
}

Status load_client_contexts(const Options& options, MemberTls& tls) {
  net::TlsSettings settings = options.client_tls.settings;
  if (options.client_tls.is_automatic)
    RALLY_RETURN_IF_ERROR(use_self_signed(options, "client", options.listen_client_urls,
                                          options.advertise_client_urls, settings));
  if (std::ranges::any_of(options.listen_tcpstore_urls, &Url::is_tls, &TcpStoreUrl::url)) {
    net::TlsSettings store = options.tcpstore_psk_file.empty() ? settings : net::TlsSettings();
    store.psk_file = options.tcpstore_psk_file;
    store.psk_identity = "torch.distributed.TCPStore.psk.v1";
    store.resume_sessions = false;  // PyTorch would take a ticket for the beginning of an answer.
    RALLY_RETURN_IF_ERROR(load_context("TCPStore ports", net::TlsRole::kServer, store, tls.tcpstore));
  }
  if (settings.cert_file.empty()) return Status::ok();
  // Proxies offer both, and send gRPC over the one that is chosen.
  settings.protocols = {"h2", "http/1.1"};
  return load_context("clients", net::TlsRole::kServer, settings, tls.clients);
}

Status load_peer_contexts(const Options& options, MemberTls& tls) {
  net::TlsSettings settings = options.peer_tls.settings;
  settings.resume_sessions = false;  // These connections are few and long.
  if (!options.job_key.empty() && std::ranges::any_of(options.listen_peer_urls, &Url::is_tls)) {
    settings.psk = options.job_key;
    settings.psk_identity = "rallypoint.embedded";
    RALLY_RETURN_IF_ERROR(
        load_context("connections from peers", net::TlsRole::kServer, settings, tls.from_peers));
    return load_context("connections to peers", net::TlsRole::kClient, settings, tls.to_peers);
  }
  if (options.peer_tls.is_automatic)
    RALLY_RETURN_IF_ERROR(use_self_signed(options, "peer", options.listen_peer_urls,
                                          options.initial_advertise_peer_urls, settings));
  if (settings.cert_file.empty() && settings.ca_file.empty()) return Status::ok();
  if (!settings.cert_file.empty())
    RALLY_RETURN_IF_ERROR(
        load_context("connections from peers", net::TlsRole::kServer, settings, tls.from_peers));
  tls.checks_peer_addresses = !options.peer_skip_client_san_verification;

  settings.skip_verification = options.peer_tls.is_automatic && settings.ca_file.empty();
  settings.allowed_common_names.clear();  // The host in the peer's URL is checked instead.
  settings.allowed_hosts.clear();
  if (!options.peer_client_cert_file.empty()) {
    settings.cert_file = options.peer_client_cert_file;
    settings.key_file = options.peer_client_key_file;
  }
  return load_context("connections to peers", net::TlsRole::kClient, settings, tls.to_peers);
}

}  // namespace

Result<MemberTls> load_member_tls(const Options& options) {
  MemberTls tls;
  RALLY_RETURN_IF_ERROR(load_client_contexts(options, tls));
  RALLY_RETURN_IF_ERROR(load_peer_contexts(options, tls));
  return tls;
}

}  // namespace rallypoint::server

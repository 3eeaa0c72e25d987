#include "server/common/tls/certificate_directory.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <random>

#include "storage/fs/posix_file_system.h"
#include "storage/fs/replaced_file.h"

namespace rallypoint::server {
namespace {

bool certifies_key(const X509& certificate, const EVP_PKEY& key) {
  return EVP_PKEY_eq(X509_get0_pubkey(&certificate), &key) == 1;
}

}  // namespace

CertificateDirectory::~CertificateDirectory() {
  if (lock_ >= 0) ::close(lock_);
}

bool CertificateDirectory::has(const std::string& file) const {
  const Result<bool> exists = storage::PosixFileSystem().exists(path(file));
  return !exists.is_ok() || *exists;  // An attempt to read it reports the error.
}

Status CertificateDirectory::open(bool may_create, int authority_days) {
  if (!may_create && !has("ca.crt"))
    return Status::not_found(directory_ + " has no CA; give the --dir that 'rallypoint certs create' made");
  RALLY_RETURN_IF_ERROR(storage::PosixFileSystem().create_directories(path("issued")));
  lock_ = ::open(directory_.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  ::flock(lock_, LOCK_EX);  // Some network file systems have no locks. The command works there too.
  is_new_ = !has("ca.crt") && !has("ca.key");
  if (is_new_) RALLY_RETURN_IF_ERROR(create_authority(authority_days));
  const Result<net::KeyPair> authority = net::read_key_pair(path("ca.crt"), path("ca.key"));
  const std::string advice = "; a CA is never replaced, so choose another --dir for a new one";
  if (!authority.is_ok()) {
    // A member's folder has only the CA's certificate.
    const char* const hint = has("ca.key") ? "" : "; run this command where the CA's key is";
    return Status::failed_precondition(authority.status().message() + hint + advice);
  }
  authority_ = *authority;
  if (const std::string problem = net::validity_problem(*authority_.chain[0]); !problem.empty())
    return Status::failed_precondition(path("ca.crt") + " " + problem + advice);
  return load_revocations();
}

Status CertificateDirectory::create_authority(int days) {
  // A key without its certificate would block the next try.
  RALLY_RETURN_IF_ERROR(storage::file_to_replace(path("ca.crt")).status());
  // While a CA is replaced, two are trusted. The number lets people and programs tell them apart.
  const std::string name = "Rallypoint CA " + std::to_string(std::random_device()());
  const Result<net::KeyPair> made = issue_certificate({CertificateKind::kAuthority, name, {}, days}, nullptr);
  if (!made.is_ok()) return made.status();
  RALLY_RETURN_IF_ERROR(write_key(path("ca.key"), *made->key));
  return write_certificates(path("ca.crt"), made->chain);
}

std::vector<std::string> CertificateDirectory::names() const {
  const auto files = storage::PosixFileSystem().list(path("issued"));
  std::vector<std::string> found;
  for (const std::string& file : files.is_ok() ? *files : std::vector<std::string>())
    if (const std::string name = file.substr(0, file.rfind('.')); has(name + ".crt")) found.push_back(name);
  return found;
}

Result<CertificateRequest> CertificateDirectory::describe(const std::string& name) const {
  const Result<net::Certificates> chain = net::read_certificates(path(name + ".crt"));
  if (!chain.is_ok()) return chain.status();
  X509& certificate = *chain->front();
  if (X509_verify(&certificate, authority_.key.get()) != 1)
    return Status::failed_precondition(path(name + ".crt") + " is from another CA; move it and its key away");
  CertificateRequest request{CertificateKind::kClient, net::common_name_of(certificate),
                             net::hosts_of(certificate)};
  if (!request.hosts.empty()) request.kind = CertificateKind::kMember;
  request.key.reset(X509_get_pubkey(&certificate),
                    net::OpenSslFree());  // The private key may have been moved away.
  return request;
}

Status CertificateDirectory::issue(const std::string& name, CertificateRequest request) {
  RALLY_RETURN_IF_ERROR(storage::file_to_replace(path(name + ".crt")).status());
  if (has(name + ".crt")) {
    const Result<CertificateRequest> existing = describe(name);
    if (!existing.is_ok()) return existing.status();
    if (existing->kind != request.kind)
      return Status::already_exists("a member and a client can't both have the name \"" + name + "\"");
    RALLY_RETURN_IF_ERROR(check_not_revoked(name, *existing->key));
    request.key = existing->key;
  } else if (has(name + ".key")) {
    return Status::already_exists(path(name + ".key") + " exists without a certificate; move it away");
  }
  const Result<net::KeyPair> made = issue_certificate(request, &authority_);
  if (!made.is_ok()) return made.status();
  RALLY_RETURN_IF_ERROR(append_to_list("issued/" + name + ".pem", made->chain));
  if (!request.key) RALLY_RETURN_IF_ERROR(write_key(path(name + ".key"), *made->key));
  return write_certificates(path(name + ".crt"), made->chain);
}

Status CertificateDirectory::renew(const std::string& name, int days) {
  Result<CertificateRequest> request = describe(name);
  if (!request.is_ok()) return request.status();
  request->days = days;
  return issue(name, *request);
}

Status CertificateDirectory::revoke(const std::string& name) {
  const std::string history = "issued/" + name + ".pem";
  Result<net::Certificates> own = read_list(history);
  if (!own.is_ok()) return own.status();
  if (const auto current = read_list(name + ".crt");
      current.is_ok() && !current->empty() && describe(name).is_ok())
    own->push_back(current->front());
  if (own->empty()) return Status::not_found(directory_ + " has no member or client \"" + name + "\"");
  Result<net::Certificates> affected = read_known(name);
  if (!affected.is_ok()) return affected.status();
  std::erase_if(*affected, [&](const auto& known) {
    return std::ranges::none_of(
        *own, [&](const auto& one) { return certifies_key(*known, *X509_get0_pubkey(one.get())); });
  });
  RALLY_RETURN_IF_ERROR(append_to_list("revoked.pem", *affected));
  RALLY_RETURN_IF_ERROR(load_revocations());
  for (const std::string& file : {name + ".crt", name + ".key", history})
    if (has(file)) RALLY_RETURN_IF_ERROR(storage::PosixFileSystem().remove(path(file)));
  return Status::ok();
}

Result<net::Certificates> CertificateDirectory::read_list(const std::string& file) const {
  return has(file) ? net::read_certificates(path(file)) : net::Certificates();
}

Status CertificateDirectory::append_to_list(const std::string& file,
                                            const net::Certificates& certificates) const {
  Result<net::Certificates> list = read_list(file);
  if (!list.is_ok()) return list.status();
  for (const auto& added : certificates)
    if (std::ranges::none_of(*list, [&](const auto& old) { return X509_cmp(old.get(), added.get()) == 0; }))
      list->push_back(added);
  return write_certificates(path(file), *list);
}

Result<net::Certificates> CertificateDirectory::read_known(const std::string& name) const {
  Result<std::vector<std::string>> files = storage::PosixFileSystem().list(path("issued"));
  if (!files.is_ok()) return files.status();
  net::Certificates known;
  for (const std::string& file : *files) {
    if (!file.ends_with(".pem")) continue;
    const Result<net::Certificates> list = read_list("issued/" + file);
    if (!list.is_ok()) return list.status();
    known.insert(known.end(), list->begin(), list->end());
  }
  if (const auto current = read_list(name + ".crt");
      current.is_ok() && !current->empty() && describe(name).is_ok())
    known.push_back(current->front());
  return known;
}

Status CertificateDirectory::load_revocations() {
  Result<net::Certificates> revoked = read_list("revoked.pem");
  if (!revoked.is_ok()) return revoked.status();
  revoked_ = std::move(*revoked);
  if (has("crl.pem")) {
    Result<net::RevocationLists> lists = net::read_revocation_lists(path("crl.pem"));
    if (!lists.is_ok())
      return Status::failed_precondition(lists.status().message() +
                                         "; copy it back from a member, or delete it");
    published_ = std::move(*lists);
    if (std::ranges::all_of(revoked_, [&](const auto& one) { return is_published(*one); }))
      return Status::ok();
  }
  return write_revocation_list(path("crl.pem"), authority_, revoked_, published_);
}

bool CertificateDirectory::is_published(X509& certificate) const {
  return std::ranges::any_of(published_, [&](const auto& list) {
    return X509_CRL_get0_by_cert(list.get(), nullptr, &certificate) == 1;
  });
}

Status CertificateDirectory::check_not_revoked(const std::string& name, const EVP_PKEY& key) const {
  Result<net::Certificates> revoked = read_known(name);
  if (!revoked.is_ok()) return revoked.status();
  std::erase_if(*revoked, [&](const auto& known) { return !is_published(*known); });
  revoked->insert(revoked->end(), revoked_.begin(), revoked_.end());
  if (std::ranges::none_of(*revoked, [&](const auto& one) { return certifies_key(*one, key); }))
    return Status::ok();
  return Status::failed_precondition("the key of " + path(name + ".crt") +
                                     " is revoked; delete that file and " + path(name + ".key") +
                                     ", and then 'rallypoint certs create' makes a new key");
}

}  // namespace rallypoint::server

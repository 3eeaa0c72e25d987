// CertificateDirectory is the small CA behind `rallypoint certs`. It never replaces the CA or a key.
//
//   ca.crt, ca.key       the CA
//   NAME.crt, NAME.key   a member or a client
//   crl.pem              the revocation list
//   issued/NAME.pem      all certificates of NAME, since a revocation also covers those before a renewal
//   revoked.pem          all revoked certificates, whose keys are never certified again
//
// A certificate is revoked if crl.pem or revoked.pem has it, because either may come back from an old copy.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "server/common/tls/issuer.h"

namespace rallypoint::server {

class CertificateDirectory {
 public:
  explicit CertificateDirectory(std::string directory) : directory_(std::move(directory)) {}
  CertificateDirectory(const CertificateDirectory&) = delete;
  CertificateDirectory& operator=(const CertificateDirectory&) = delete;
  ~CertificateDirectory();

  /// Locks the directory and loads the CA. With `may_create`, it makes both if there is no CA.
  Status open(bool may_create, int authority_days);
  /// True if open() made the CA.
  [[nodiscard]] bool is_new() const { return is_new_; }
  [[nodiscard]] std::string path(const std::string& file) const { return directory_ + "/" + file; }
  /// Returns the names of all members and clients, sorted.
  [[nodiscard]] std::vector<std::string> names() const;

  /// Writes NAME.crt, and NAME.key if there is none. It does not turn a member into a client or back.
  Status issue(const std::string& name, CertificateRequest request);
  /// Issues NAME's certificate again with new dates.
  Status renew(const std::string& name, int days);
  /// Revokes all certificates of NAME and all others for its keys, and deletes NAME's files.
  Status revoke(const std::string& name);

 private:
  [[nodiscard]] bool has(const std::string& file) const;
  Status create_authority(int days);
  /// Returns the request that would make NAME's certificate again.
  Result<CertificateRequest> describe(const std::string& name) const;
  /// Returns no certificates if the file does not exist.
  Result<net::Certificates> read_list(const std::string& file) const;
  Status append_to_list(const std::string& file, const net::Certificates& certificates) const;
  /// Returns the certificates of this CA in `issued/` and in the files of `name`.
  Result<net::Certificates> read_known(const std::string& name) const;
  Status load_revocations();
  [[nodiscard]] bool is_published(X509& certificate) const;
  Status check_not_revoked(const std::string& name, const EVP_PKEY& key) const;

  const std::string directory_;
  int lock_ = -1;
  bool is_new_ = false;
  net::KeyPair authority_;
  net::Certificates revoked_;       ///< The content of revoked.pem.
  net::RevocationLists published_;  ///< The content of crl.pem.
};

}  // namespace rallypoint::server

#include "server/founding/certificate_advice.h"

namespace rallypoint::server {

std::string certificate_advice(const Survey& survey) {
  std::string errors;
  for (const PeerAnswer& one : survey)
    if (const Reason reason = one.status.reason();
        reason == Reason::kCertificateExpired || reason == Reason::kAuthorityExpired ||
        reason == Reason::kCertificateNotYetValid || reason == Reason::kOwnCertificateExpired)
      errors.append(errors.empty() ? "" : ", ").append(one.status.message());
  if (errors.empty()) return {};
  // `rallypoint status` of release 0.3.0 looks for the first words.
  return std::string(kNoLeaderAdvice) + "a certificate of the peer ports is out of date (" + errors +
         "); check the clocks, and renew --peer-cert-file or the CA in --peer-trusted-ca-file. The members "
         "reload these files by themselves";
}

}  // namespace rallypoint::server

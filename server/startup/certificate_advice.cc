#include "server/startup/certificate_advice.h"

#include <string_view>

namespace rallypoint::server {

std::string certificate_advice(const Survey& survey) {
  std::string errors;
  for (const PeerAnswer& one : survey)
    // The first two are of the other side's chain. The last is its alert about ours.
    for (const std::string_view words : {"\" expired on ", "\" is not valid before ", "certificate expired"})
      if (one.status.message().find(words) != std::string::npos) {
        errors.append(errors.empty() ? "" : ", ").append(one.status.message());
        break;
      }
  if (errors.empty()) return {};
  // `rallypoint status` looks for the first words.
  return std::string(kNoLeaderAdvice) + "a certificate of the peer ports is out of date (" + errors +
         "); check the clocks, and renew --peer-cert-file or the CA in --peer-trusted-ca-file. The members "
         "reload these files by themselves";
}

}  // namespace rallypoint::server

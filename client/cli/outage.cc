#include "client/cli/outage.h"

#include <fmt/format.h>

#include <algorithm>
#include <string_view>
#include <utility>
#include <vector>

#include "client/cli/survey.h"
#include "client/net/tls_files.h"
#include "raft/base/reason.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// A silent endpoint delays the error by this time.
constexpr Duration kOutageDialTimeout = Duration::seconds(1);
/// Without a leader, a login takes almost a second.
constexpr Duration kOutageCallTimeout = Duration::seconds(2);

std::string explain_missing_leader(const Probe& probe) {
  std::string text = fmt::format(
      "The member at {} has no leader: it is not in contact with a quorum, a majority of the voting "
      "members.\n",
      visible(probe.url));
  for (const auto& [reason, error] : probe.conditions())
    if (reason != Reason::kNoLeader) text += fmt::format("It reports: {}\n", visible(error));
  return text + "`rallypoint status` shows all members.";
}

/// A server says only that it refuses this client's chain, and etcd does not even say that it has expired.
std::string explain_own_certificate(const Context& c) {
  if (c.global.cert.empty()) return {};
  const Result<net::Certificates> chain = net::read_certificates(c.global.cert);
  if (!chain.is_ok()) return {};
  for (const auto& certificate : *chain)
    if (const std::string problem = net::validity_problem(*certificate); !problem.empty())
      return fmt::format("The certificate \"{}\" in {}cert={} {}. Use a renewed one, or correct the clock.",
                         visible(net::common_name_of(*certificate)), c.option_prefix, visible(c.global.cert),
                         problem);
  return {};
}

std::string explain_handshake(const Context& c, const Probe& probe) {
  const Reason reason = probe.error.reason();
  const std::string url = visible(probe.url);
  if (reason == Reason::kAuthorityExpired)
    return fmt::format(
        "The CA of the member at {} has expired. Renew it in {}cacert and in the members' files, which they "
        "reload by themselves.",
        url, c.option_prefix);
  if (reason == Reason::kCertificateExpired)
    return fmt::format(
        "The certificate of the member at {} has expired. Replace its --cert-file with a renewed one, which "
        "it "
        "reloads by itself.",
        url);
  if (reason == Reason::kOwnCertificateRefused) return explain_own_certificate(c);
  if (reason != Reason::kOwnCertificateExpired) return {};
  if (std::string own = explain_own_certificate(c); !own.empty()) return own;
  return fmt::format(
      "This client's certificate is valid, so the CA in --trusted-ca-file of the member at {} has expired, "
      "or "
      "that member's clock is wrong. It reloads a renewed file by itself.",
      url);
}

}  // namespace

std::string explain_outage(const Context& c) {
  GlobalOptions options = c.global;
  options.dial_timeout = kOutageDialTimeout;
  options.command_timeout = kOutageCallTimeout;
  Context brief(c, std::move(options), {}, {}, c.printer);
  const std::vector<Probe> probes = survey_endpoints(brief);
  if (std::ranges::any_of(probes, [](const Probe& probe) { return probe.status.leader() != 0; })) return {};
  // A member with data knows more than one that waits to join.
  for (const auto has_view : {&Probe::has_data, &Probe::has_answered})
    if (const auto found = std::ranges::find_if(probes, has_view); found != probes.end())
      return explain_missing_leader(*found);
  for (const Probe& probe : probes)
    if (std::string text = explain_handshake(c, probe); !text.empty()) return text;
  return explain_own_certificate(c);
}

Outcome with_outage(const Context& c, Outcome outcome) {
  if (std::string cause = explain_outage(c); !cause.empty()) outcome.hint = std::move(cause);
  return outcome;
}

}  // namespace rallypoint::client::cli

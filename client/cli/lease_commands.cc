// lease grant, revoke, timetolive, list, keep-alive.
#include <fmt/format.h>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/text.h"
#include "client/lease.h"
#include "raft/base/reason.h"

namespace rallypoint::client::cli {
namespace {

/// The one argument, an id; nullopt and the outcome that says what is wrong.
std::optional<int64_t> one_lease(const Context& c, const char* command, Outcome& wrong) {
  if (c.arguments.size() != 1) {
    wrong = Outcome::bad_arguments(fmt::format("lease {} command needs lease ID as argument", command), "`rallypoint lease list` shows the ids.");
    return std::nullopt;
  }
  const auto id = to_lease_id(c.arguments[0]);
  if (!id) wrong = Outcome::bad_arguments("bad lease ID arg (\"" + c.arguments[0] + "\"), expecting ID in Hex", "`rallypoint lease list` shows the ids.");
  return id;
}

Run declare_grant(CLI::App& app) {
  const auto id = std::make_shared<int64_t>(0);
  add_lease(app, "--id", *id, "The id in hexadecimal. By default the server chooses one.");
  return [id](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("lease grant command needs TTL argument", "Give the time to live in seconds or with a unit, e.g.: rallypoint lease grant 60");
    const auto ttl = quantity::parse_time_in(c.arguments[0], quantity::kSecond);
    if (!ttl) return Outcome::bad_arguments("bad TTL (\"" + c.arguments[0] + "\" is not a number of seconds or a time such as 10m)");
    etcdserverpb::LeaseGrantRequest request;
    request.set_ttl(*ttl);
    request.set_id(*id);
    auto response = c.session().call(kLeaseGrant, request);
    return response.is_ok() ? printed(c.printer.grant(*response)) : c.failed(response.status(), "failed to grant lease");
  };
}

Run declare_revoke(CLI::App&) {
  return [](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_lease(c, "revoke", wrong);
    if (!id) return wrong;
    etcdserverpb::LeaseRevokeRequest request;
    request.set_id(*id);
    auto response = c.session().call(kLeaseRevoke, request);
    return response.is_ok() ? printed(c.printer.revoke(*id, *response)) : c.failed(response.status(), "failed to revoke lease");
  };
}

Run declare_time_to_live(CLI::App& app) {
  const auto keys = std::make_shared<bool>(false);
  app.add_flag("--keys", *keys, "Also print the keys that are attached to it.");
  return [keys](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_lease(c, "timetolive", wrong);
    if (!id) return wrong;
    etcdserverpb::LeaseTimeToLiveRequest request;
    request.set_id(*id);
    request.set_keys(*keys);
    auto response = c.session().call(kLeaseTimeToLive, request);
    // etcdctl shows a lease that is not there as one that has ended.
    if (response.status().code() == Code::kNotFound) {
      etcdserverpb::LeaseTimeToLiveResponse none;
      none.set_id(*id);
      none.set_ttl(-1);
      return printed(c.printer.time_to_live(none, *keys));
    }
    if (!response.is_ok()) return c.failed(response.status());
    return printed(c.printer.time_to_live(*response, *keys));
  };
}

Run declare_lease_list(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("lease list command takes no argument");
    auto response = c.session().call(kLeaseLeases, etcdserverpb::LeaseLeasesRequest());
    return response.is_ok() ? printed(c.printer.leases(*response)) : c.failed(response.status());
  };
}

Run declare_keep_alive(CLI::App& app) {
  const auto only_once = std::make_shared<bool>(false);
  app.add_flag("--once", *only_once, "Renew the lease once and exit.");
  return [only_once](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_lease(c, "keep-alive", wrong);
    if (!id) return wrong;
    bool renewed = false;
    Outcome shown;
    // Until somebody has answered it is not known how long it lasts.
    const LeaseKeeper keeper(c.session().channel(), *id, c.global.command_timeout, LeaseKeeper::now(), {}, [&](const LeaseSession& session) {
      renewed = true;
      shown = printed(c.printer.keep_alive(session.renewal()));
      c.out.flush();
    });
    const auto lost = [&] { return keeper.session().is_lost(); };
    c.session().run_until([&] { return lost() || shown.code != kExitOk || (renewed && *only_once); });
    if (!lost()) return shown;
    const bool gone = keeper.session().status().code() == Code::kNotFound;
    Outcome outcome = c.failed(gone ? Status::of(Reason::kLeaseNotFound) : keeper.session().status());
    outcome.code = kExitBadConnection;
    if (*only_once || !gone) return outcome;
    if (c.printer.is_simple()) c.out << "lease " << lease_id(*id) << " expired or revoked.\n";
    return {};
  };
}

}  // namespace

std::vector<Command> lease_commands() {
  return {
      {"lease grant", "<ttl>", "Creates a lease that lasts for the time <ttl>.",
       "<ttl> is a number of seconds, or a time such as 10m, which is rounded up to seconds. Keys that are put with the lease are deleted when it ends.",
       "rallypoint lease grant 60\n"
       "rallypoint put node/7 alive --lease=32695410dcc0ca06",
       declare_grant, "Leases"},
      {"lease revoke", "<id>", "Ends a lease and deletes its keys.", "", "rallypoint lease revoke 32695410dcc0ca06", declare_revoke, "Leases"},
      {"lease timetolive", "<id>", "Shows the remaining time of a lease.", "", "rallypoint lease timetolive 32695410dcc0ca06 --keys", declare_time_to_live, "Leases"},
      {"lease list", "", "Lists the leases.", "", "rallypoint lease list", declare_lease_list, "Leases"},
      {"lease keep-alive", "<id>", "Renews a lease periodically.", "Runs until Ctrl-C or until the lease ends.",
       "rallypoint lease keep-alive 32695410dcc0ca06\n"
       "rallypoint lease keep-alive --once 32695410dcc0ca06",
       declare_keep_alive, "Leases"},
  };
}

}  // namespace rallypoint::client::cli

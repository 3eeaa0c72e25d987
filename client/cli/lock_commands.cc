// lock and elect.
#include <fmt/format.h>
#include <boost/asio/signal_set.hpp>
#include <csignal>

#include "client/cli/child.h"
#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/outage.h"
#include "client/cli/text.h"
#include "client/election.h"
#include "client/queue_place.h"

namespace rallypoint::client::cli {
namespace {

constexpr Duration kProcessPollInterval = Duration::millis(50);
/// A process that SIGKILL has not ended by then is blocked in the kernel or belongs to another user.
constexpr Duration kKillWaitMax = Duration::seconds(2);

struct LockOptions {
  int64_t ttl = 10;
  Duration kill_after = Duration::seconds(5);
};

/// A lease that is renewed while the command runs.
class Lease {
 public:
  static Result<std::unique_ptr<Lease>> make(Session& session, int64_t ttl_seconds) {
    etcdserverpb::LeaseGrantRequest request;
    request.set_ttl(ttl_seconds);
    Instant sent = LeaseKeeper::now();
    auto granted = session.call(kLeaseGrant, request);
    // The TTL counts from the request, so a lease that has waited long for a member is replaced.
    if (granted.is_ok() && (LeaseKeeper::now() - sent).us > Duration::seconds(granted->ttl()).us / 2) {
      sent = LeaseKeeper::now();
      granted = session.call(kLeaseGrant, request);
    }
    if (!granted.is_ok()) return granted.status();
    return std::unique_ptr<Lease>(new Lease(session, granted->id(), Duration::seconds(granted->ttl()), sent));
  }
  /// Releases the lock or the leadership.
  Status revoke() {
    etcdserverpb::LeaseRevokeRequest request;
    request.set_id(id_);
    return session_.call(kLeaseRevoke, request).status();
  }
  [[nodiscard]] const Status& status() const { return keeper_.session().status(); }
  [[nodiscard]] int64_t id() const { return id_; }

 private:
  Lease(Session& session, int64_t id, Duration ttl, Instant granted_at)
      : id_(id), session_(session), keeper_(session.channel(), id, ttl, granted_at, {}) {}
  const int64_t id_;
  Session& session_;
  LeaseKeeper keeper_;
};

Outcome session_expired(const std::string& error = "session expired") {
  return {kExitError, error,
          "The lease was revoked or not renewed in time, so another client may have taken over. A longer "
          "--ttl tolerates longer outages."};
}

/// Prints the key and waits for a signal. Returns `lost` if the lease ends first.
Outcome hold_key(Context& c, const Lease& lease, const std::string& key, const Outcome& lost) {
  auto response = c.session().call(kRange, range_request(key));
  if (!response.is_ok()) return c.failed(response.status());
  if (response->kvs().empty() || !lease.status().is_ok()) return lost;
  if (Outcome outcome = printed(c.printer.get(*response)); outcome.code != kExitOk) return outcome;
  c.out.flush();
  c.session().run_until([&] { return !lease.status().is_ok(); });
  return c.session().interrupted() ? Outcome{} : lost;
}

/// Waits for all processes to end, and kills those that are left after `grace`.
void wait_or_kill(Session& session, ProcessTree& tree, Duration grace) {
  const Instant kill_at = session.channel().now() + grace;
  while (!tree.has_ended() && session.channel().now() < kill_at + kKillWaitMax) {
    if (session.channel().now() >= kill_at) tree.signal(SIGKILL);
    if (session.interrupted()) session.await_signal();
    session.pause(kProcessPollInterval);
  }
}

Outcome run_while_locked(Context& c, const Lease& lease, const v3electionpb::LeaderKey& place,
                         Duration kill_after) {
  Words environment = c.environment;
  environment.push_back("ETCD_LOCK_KEY=" + place.key());
  environment.push_back(fmt::format("ETCD_LOCK_REV={}", place.rev()));

  Session& session = c.session();
  boost::asio::signal_set child_ended(session.loop(), SIGCHLD);
  const auto is_armed = std::make_shared<bool>(false);
  ProcessTree tree;
  if (Status status = tree.start({c.arguments.begin() + 1, c.arguments.end()}, environment); !status.is_ok())
    return {kExitError, status.message(), "Check the name of the program and PATH."};
  const auto ended_or_lost = [&] {
    if (!std::exchange(*is_armed, true)) child_ended.async_wait([is_armed](auto, int) { *is_armed = false; });
    return tree.poll() || !lease.status().is_ok();
  };
  session.run_until(ended_or_lost);
  if (const auto code = tree.poll(); code && !session.interrupted() && lease.status().is_ok())
    return {*code, {}, {}};

  tree.signal(SIGTERM);
  if (session.interrupted()) {
    // The lock is still held, so the program may take its time until a second signal arrives.
    session.await_signal();
    session.run_until(ended_or_lost);
  }
  wait_or_kill(session, tree, kill_after);
  if (!tree.has_ended())
    c.err << "Warning: some processes of the command could not be killed and still run.\n";
  return lease.status().is_ok() ? Outcome{tree.poll().value_or(kExitInterrupted), {}, {}} : session_expired();
}

/// Wins an election or, without a proposal, takes a lock, and holds it.
Outcome take_and_hold(Context& c, const Lease& lease, std::optional<std::string_view> proposal,
                      Duration kill_after) {
  const auto is_lost = [&] { return !lease.status().is_ok(); };
  const auto call = [&](const auto& method, const auto& request, bool is_wait) {
    if (!is_wait) return c.session().call(method, request);
    auto answer = c.session().call_unless(is_lost, method, request, held());
    if (!answer.is_ok() && is_lost()) answer = lease.status();
    return answer;
  };
  const auto place = wait_until_first(lease, c.arguments[0], proposal, call);
  const Outcome lost = proposal ? session_expired("elect: session expired") : session_expired();
  const std::string goal = proposal ? "to be elected" : "for the lock";
  if (place.status().code() == Code::kCancelled)
    return {kExitError, "interrupted while it waited " + goal, {}};
  if (!place.is_ok()) return place.status().code() == Code::kAborted ? lost : c.failed(place.status());
  if (proposal || c.arguments.size() == 1) return hold_key(c, lease, place->key(), lost);
  return run_while_locked(c, lease, *place, kill_after);
}

/// The same with a new lease, which is revoked afterwards.
Outcome queue_up(Context& c, const LockOptions& options, std::optional<std::string_view> proposal) {
  c.session().catch_signals();
  auto lease = Lease::make(c.session(), options.ttl);
  if (!lease.is_ok()) return c.failed(lease.status());
  Outcome outcome = take_and_hold(c, **lease, proposal, options.kill_after);
  c.session().forget_signal();
  const Status lease_status = (*lease)->status();
  if (lease_status.is_ok()) (void)(*lease)->revoke();
  // If no member has renewed the lease in time, an outage is the likely cause.
  const bool was_not_renewed = lease_status.code() == Code::kDeadlineExceeded && !outcome.error.empty();
  return was_not_renewed ? with_outage(c, std::move(outcome)) : outcome;
}

Run declare_lock(CLI::App& app) {
  const auto options = std::make_shared<LockOptions>();
  add_time_in(app, "--ttl", options->ttl, quantity::kSecond,
              "Time until the lock is released if this process dies, rounded up to seconds. [10s]", 1);
  add_duration(app, "--kill-after", options->kill_after,
               "Time between SIGTERM and SIGKILL when the lock is lost. [5s]");
  return [options](Context& c) -> Outcome {
    if (c.arguments.empty())
      return Outcome::bad_arguments("lock takes a lock name argument and an optional command to execute");
    return queue_up(c, *options, std::nullopt);
  };
}

Outcome observe(Context& c) {
  Session& session = c.session();
  session.catch_signals();
  // An observer retries forever, so an unreachable cluster is reported first.
  if (const auto reached = session.call(kMemberList, {}); !reached.is_ok()) return c.failed(reached.status());
  std::optional<Status> refused;
  Outcome outcome;
  const auto show = [&](const v3electionpb::LeaderResponse& leader) {
    etcdserverpb::RangeResponse range;
    *range.mutable_header() = leader.header();
    *range.add_kvs() = leader.kv();
    range.set_count(1);
    outcome = printed(c.printer.get(range));
    c.out.flush();
  };
  const Observer observer(session.channel(), c.arguments[0], show,
                          [&](Status why) { refused = std::move(why); });
  session.run_until([&] { return refused.has_value() || outcome.code != kExitOk; });
  return refused ? c.failed(*refused) : outcome;
}

Run declare_elect(CLI::App& app) {
  const auto listen = std::make_shared<bool>(false);
  const auto ttl = std::make_shared<int64_t>(10);
  app.add_flag("-l,--listen", *listen, "Print each new leader instead of campaigning.");
  add_time_in(app, "--ttl", *ttl, quantity::kSecond,
              "Time until the leadership ends if this process dies, rounded up to seconds. [10s]", 1);
  return [listen, ttl](Context& c) -> Outcome {
    if (c.arguments.empty() || c.arguments.size() > 2)
      return Outcome::bad_arguments(
          "elect takes one election name argument and an optional proposal argument");
    if (c.arguments.size() == 1) {
      if (!*listen)
        return Outcome::bad_arguments("no proposal argument but -l not set",
                                      "e.g.: rallypoint elect coordinator $(hostname)");
      return observe(c);
    }
    if (*listen) return Outcome::bad_arguments("-l only observes the election and takes no proposal");
    return queue_up(c, {.ttl = *ttl}, c.arguments[1]);
  };
}

}  // namespace

std::vector<Command> lock_commands() {
  return {
      {"lock", "<name> [command...]", "Holds a lock, optionally while a command runs.",
       "Clients get the lock in the order in which they asked. Without a command, prints the key of the lock "
       "and holds it until Ctrl-C.\n\n"
       "A command gets the key in ETCD_LOCK_KEY and its create revision, a fencing token, in ETCD_LOCK_REV. "
       "Its exit code is passed on. If the lock is lost, the command and all processes that it started get "
       "SIGTERM, then SIGKILL. If lock itself is killed, they are killed at once.",
       "rallypoint lock deploy                            # until Ctrl-C\n"
       "rallypoint lock deploy -- ./deploy.sh --fast",
       declare_lock, "Locks"},
      {"elect", "<name> [proposal]", "Campaigns in an election, or observes it.",
       "Waits until it is elected, then stays the leader until Ctrl-C.",
       "rallypoint elect coordinator $(hostname)\n"
       "rallypoint elect -l coordinator",
       declare_elect, "Locks"},
  };
}

}  // namespace rallypoint::client::cli

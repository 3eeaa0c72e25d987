// lock and elect.
#include <fmt/format.h>
#include <boost/asio/signal_set.hpp>
#include <csignal>

#include "client/cli/child.h"
#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/text.h"
#include "client/election.h"
#include "client/lease.h"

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
    request.set_id(id);
    return session_.call(kLeaseRevoke, request).status();
  }
  [[nodiscard]] const Status& status() const { return keeper_.session().status(); }

  const int64_t id;

 private:
  Lease(Session& session, int64_t id, Duration ttl, Instant granted_at)
      : id(id), session_(session), keeper_(session.channel(), id, ttl, granted_at, {}) {}
  Session& session_;
  LeaseKeeper keeper_;
};

/// Waits for the response as long as the lease lives. Fails with Cancelled after a signal.
template <class M>
Result<typename M::Response> held_call(Session& session, const Lease& lease, const M& method,
                                       const typename M::Request& request) {
  auto answer = session.call_unless([&] { return !lease.status().is_ok(); }, method, request, held());
  if (!answer.is_ok() && !lease.status().is_ok()) return lease.status();
  return answer;
}

Outcome session_expired(const std::string& error = "session expired") {
  return {kExitError, error,
          "The lease was revoked or not renewed in time, so another client may have taken over. A longer "
          "--ttl tolerates longer outages."};
}

/// Runs `work` with a new lease, which is revoked afterwards.
Outcome with_lease(Context& c, int64_t ttl, const std::function<Outcome(const Lease&)>& work) {
  c.session().catch_signals();
  auto lease = Lease::make(c.session(), ttl);
  if (!lease.is_ok()) return c.failed(lease.status());
  Outcome outcome = work(**lease);
  c.session().forget_signal();
  if ((*lease)->status().is_ok()) (void)(*lease)->revoke();
  return outcome;
}

Result<pb::RangeResponse> read_key(Context& c, const std::string& key) {
  pb::RangeRequest request;
  request.set_key(key);
  return c.session().call(kRange, request);
}

/// Prints the key and waits for a signal. Returns `lost` if the lease ends first.
Outcome hold_key(Context& c, const Lease& lease, const std::string& key, const Outcome& lost) {
  auto response = read_key(c, key);
  if (!response.is_ok()) return c.failed(response.status());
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

Outcome run_while_locked(Context& c, const Lease& lease, const std::string& key, Duration kill_after) {
  // The fencing token is the key's create_revision, as in the libraries. The revision in the response's
  // header can be larger than the token of the next holder.
  const auto stored = read_key(c, key);
  if (!stored.is_ok()) return c.failed(stored.status());
  if (stored->kvs().empty() || !lease.status().is_ok()) return session_expired();
  Words environment = c.environment;
  environment.push_back("ETCD_LOCK_KEY=" + key);
  environment.push_back(fmt::format("ETCD_LOCK_REV={}", stored->kvs(0).create_revision()));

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

Run declare_lock(CLI::App& app) {
  const auto options = std::make_shared<LockOptions>();
  add_number(app, "--ttl", options->ttl, "Seconds until the lock is released if this process dies. [10]", 1);
  add_duration(app, "--kill-after", options->kill_after,
               "Time between SIGTERM and SIGKILL when the lock is lost. [5s]");
  return [options](Context& c) -> Outcome {
    if (c.arguments.empty())
      return Outcome::bad_arguments("lock takes a lock name argument and an optional command to execute");
    return with_lease(c, options->ttl, [&](const Lease& lease) -> Outcome {
      v3lockpb::LockRequest request;
      request.set_name(c.arguments[0]);
      request.set_lease(lease.id);
      const auto lock = held_call(c.session(), lease, kLock, request);
      if (lock.status().code() == Code::kCancelled)
        return {kExitError, "interrupted while it waited for the lock", {}};
      if (!lock.is_ok()) return c.failed(lock.status());
      if (c.arguments.size() == 1) return hold_key(c, lease, lock->key(), session_expired());
      return run_while_locked(c, lease, lock->key(), options->kill_after);
    });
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
  add_number(app, "--ttl", *ttl, "Seconds until the leadership ends if this process dies. [10]", 1);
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
    return with_lease(c, *ttl, [&](const Lease& lease) -> Outcome {
      v3electionpb::CampaignRequest request;
      request.set_name(c.arguments[0]);
      request.set_value(c.arguments[1]);
      request.set_lease(lease.id);
      const auto won = held_call(c.session(), lease, kCampaign, request);
      if (won.status().code() == Code::kCancelled)
        return {kExitError, "interrupted while it waited to be elected", {}};
      if (!won.is_ok()) return c.failed(won.status());
      return hold_key(c, lease, won->leader().key(), session_expired("elect: session expired"));
    });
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
       "SIGTERM, then SIGKILL.",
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

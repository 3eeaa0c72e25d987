#include "tests/sim/node/clients/auth_client.h"

#include <memory>

#include "tests/sim/node/history.h"

namespace rallypoint::node_sim {
namespace {

constexpr const char* kGuardedKey = "p";
constexpr Duration kAuthCallTimeout = Duration::seconds(2);
// Each new user takes two ids, and each new password one.
constexpr auth::Caller kRootLogin{17};
constexpr auth::Caller kServiceLogin{19};
constexpr auth::Caller kFirstProbeLogin{21};

Code code_of_reply(const server::Reply* reply) {
  if (reply == nullptr) return Code::kOutcomeUnknown;
  const auto* status = std::get_if<Status>(&reply->body);
  return status == nullptr ? Code::kOk : status->code();
}

bool is_auth_refusal(Code code) {
  return code == Code::kPermissionDenied || code == Code::kUnauthenticated;
}

}  // namespace

void AuthClient::start() {
  const std::string all(auth::kOpenEnd);
  auth::AuthChanges changes;
  changes.add_account("root").add_account("service").add_account("probe").add_role("change0").enable();
  changes.grant("service", auth::Access::kReadWrite, all, all)
      .grant("probe", auth::Access::kReadWrite, kGuardedKey);
  send_change(changes, {kFirstProbeLogin});
  // Only root may compact, but root skips most checks.
  const bool needs_root =
      world_.profile.snapshots || world_.profile.alarms || world_.profile.quota_bytes != 0;
  world_.port->set_caller(needs_root || world_.random.chance(1, 2) ? kRootLogin : kServiceLogin);
}

void AuthClient::change_account() {
  if (world_.calm) return;
  Account account = accounts_.back();
  auth::AuthChanges changes;
  if (!account.has_role) {
    changes.grant_role("probe", "probe");
    account.has_role = true;
  } else if (world_.random.chance(1, 3)) {
    changes.revoke_role("probe", "probe");
    account.has_role = false;
  } else if (world_.random.chance(1, 3)) {
    changes.change_password("probe");
    account.login = auth::Caller{static_cast<uint64_t>(account.login) + 1};
  } else {
    account.access = static_cast<auth::Access>(world_.random.below(3));
    changes.grant("probe", account.access, kGuardedKey);
  }
  send_change(changes, account);
}

/// Each change replaces a role that has its number, so every later copy of it fails as a whole.
void AuthClient::send_change(auth::AuthChanges changes, const Account& result) {
  changes.delete_role("change" + std::to_string(acknowledged_))
      .add_role("change" + std::to_string(acknowledged_ + 1));
  accounts_.push_back(result);
  send_until_applied(Bytes(changes.command.SerializeAsString()));
}

void AuthClient::send_until_applied(const Bytes& command) {
  const auto make = [&](server::Call call) {
    call.caller = kRootLogin;
    return server::V3Write{call, server::V3WriteKind::kAuth, command, kAuthCallTimeout, {}, {},
                           {},   auth::test_secret()};
  };
  world_.port->call(world_.random.below(world_.size()), make, [this, command](const server::Reply* reply) {
    const Code code = code_of_reply(reply);
    NODE_REQUIRE(!is_auth_refusal(code), property::kPermissions, "root was refused");
    if (code != Code::kOk && code != Code::kFailedPrecondition) return send_until_applied(command);
    world_.counters.add("permissions changed");
    if (++acknowledged_ == 1) keep_probing();
    world_.scheduler.after(world_.between({}, Duration::millis(800)), [this] { change_account(); });
    if (world_.calm) return;
    // Other members are most likely to be behind now.
    read();
    write(draw_login());
    write(kRootLogin);
  });
}

void AuthClient::keep_probing() {
  if (world_.calm) return world_.port->hang_up(watch_);
  if (world_.random.chance(1, 3)) watch();
  world_.random.chance(1, 2) ? read() : write(draw_login());
  world_.scheduler.after(world_.between({}, Duration::millis(400)), [this] { keep_probing(); });
}

auth::Caller AuthClient::draw_login() const {
  return accounts_[acknowledged_ > 1 && world_.random.chance(1, 4) ? acknowledged_ - 1 : acknowledged_].login;
}

void AuthClient::write(auth::Caller caller) {
  // The value tells watchers which change came before it.
  const std::string value = std::to_string(acknowledged_) + "-guarded-" + std::to_string(++values_);
  etcdserverpb::TxnRequest outer;
  etcdserverpb::TxnRequest& txn =
      world_.random.chance(1, 2) ? outer : *outer.add_success()->mutable_request_txn();
  etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
  put.set_key(kGuardedKey);
  put.set_value(value);
  put.set_prev_kv(world_.random.chance(1, 3));
  const Probe probe{caller, put.prev_kv() ? auth::Access::kReadWrite : auth::Access::kWrite, acknowledged_};
  const auto make = [&](server::Call call) {
    call.caller = caller;
    return server::V3Write{
        call, server::V3WriteKind::kTxn, Bytes(outer.SerializeAsString()), kAuthCallTimeout, {}};
  };
  world_.port->call(world_.random.below(world_.size()), make,
                    [this, probe, value](const server::Reply* reply) {
                      if (judge(reply) == Result3::kRefused) world_.history->refused(value);
                      if (probe.caller != kRootLogin) check_reply(probe, reply);
                    });
}

void AuthClient::read() {
  const Probe probe{draw_login(), auth::Access::kRead, acknowledged_};
  const auto make = [&](server::Call call) {
    auto request = std::make_unique<etcdserverpb::RangeRequest>();
    request->set_key(kGuardedKey);
    call.caller = probe.caller;
    return server::V3Read{call, server::V3Read::Kind::kRange, std::move(request), true, kAuthCallTimeout};
  };
  world_.port->call(world_.random.below(world_.size()), make,
                    [this, probe](const server::Reply* reply) { check_reply(probe, reply); });
}

void AuthClient::watch() {
  world_.port->hang_up(watch_);
  const Probe probe{draw_login(), auth::Access::kRead, acknowledged_};
  const auto make = [&](server::Call call) {
    auto request = std::make_unique<etcdserverpb::WatchRequest>();
    request->mutable_create_request()->set_key(kGuardedKey);
    call.caller = probe.caller;
    return server::V3WatchMessage{call, std::move(request)};
  };
  watch_ =
      world_.port->call(world_.random.below(world_.size()), make, [this, probe](const server::Reply* reply) {
        if (judge(reply) != Result3::kAnswer) return;
        for (const server::WatchPart& part : std::get<server::WatchParts>(reply->body).parts)
          check_watch_response(probe, part.response);
      });
}

void AuthClient::check_watch_response(const Probe& probe, const Bytes& bytes) {
  etcdserverpb::WatchResponse response;
  NODE_REQUIRE(response.ParseFromString(bytes.to_string()), property::kAnswers, "malformed watch response");
  if (response.canceled() && response.created()) check_outcome(probe, false, "a watch");
  if (!response.created() && response.cancel_reason().starts_with("rpc error"))
    world_.counters.add("watchers canceled by revocation");
  for (const mvccpb::Event& event : response.events())
    if (event.type() == mvccpb::Event::PUT)
      check_outcome({probe.caller, probe.needs, std::stoul(event.kv().value())}, true, "an event");
}

void AuthClient::check_reply(const Probe& probe, const server::Reply* reply) {
  const Code code = code_of_reply(reply);
  if (code != Code::kOk && !is_auth_refusal(code)) return;
  world_.counters.add(code == Code::kOk ? "calls permitted" : "calls denied");
  check_outcome(probe, code == Code::kOk, probe.needs == auth::Access::kRead ? "a read" : "a write");
}

void AuthClient::check_outcome(const Probe& probe, bool was_allowed, const char* what) const {
  for (size_t change = probe.first_change; change < accounts_.size(); ++change) {
    const Account& account = accounts_[change];
    const bool has_access = account.access == probe.needs || account.access == auth::Access::kReadWrite;
    if (was_allowed == (account.login == probe.caller && account.has_role && has_access)) return;
  }
  broken(property::kPermissions, what, was_allowed ? "was allowed" : "was refused", "between changes",
         probe.first_change, "and", accounts_.size() - 1);
}

}  // namespace rallypoint::node_sim

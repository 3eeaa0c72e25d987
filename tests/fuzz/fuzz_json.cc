// Any bytes as the JSON that clients send: requests of the gateway, forms of /v2/auth, and the claims of a
// JWT. The target signs the claims itself, so that the signature does not keep them from their parser.
#include <boost/json.hpp>

#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"
#include "server/clients/api/v2_auth_forms.h"
#include "server/clients/api/v3/json.h"
#include "server/clients/auth/tokens.h"
#include "storage/auth/auth_store.h"
#include "storage/etcd_api/kv.pb.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::fuzz::json_target {
namespace {

/// What is read can be written and read again, equal.
template <class Message>
void request(std::string_view text) {
  Message message, again;
  if (!server::v3::parse_json(text, message).is_ok()) return;
  std::string written;
  server::v3::append_json(written, message);
  const Status status = server::v3::parse_json(written, again);
  RALLY_CHECK(status.is_ok(), "status", status, "json", written);
  std::string written_again;
  server::v3::append_json(written_again, again);
  RALLY_CHECK(written == written_again && message.ByteSizeLong() == again.ByteSizeLong(), "json", written);
}

void stream_of_requests(std::string_view rest) {
  for (size_t before = rest.size(); before != 0; before = rest.size()) {
    if (!server::v3::cut_json_value(rest).is_ok()) return;
    RALLY_CHECK(rest.size() < before);
  }
}

auth::AuthStore store_with_users() {
  auth::AuthStore store;
  auth::AuthChanges changes;
  changes.add_account("root").add_account("team").grant("team", auth::Access::kRead, "/a/", "/a0").enable();
  RALLY_CHECK(store.apply(changes.command, auth::test_secret()).is_ok());
  return store;
}

/// The parts are the name in the path and the body. The result must be JSON, whatever was accepted.
template <server::v2_auth::Target::Kind kind>
void v2_auth_form(std::string_view input) {
  static const auth::AuthStore before = store_with_users();
  const auto parts = parts_of(input, 2);
  const server::v2_auth::Target target{kind, parts[0]};
  server::v2_auth::Plan plan;
  if (!server::v2_auth::plan_put(before.policy(), target, parts[1], plan).is_ok()) return;
  if (plan.password) plan.set_hash("hash");
  auth::AuthStore store = before;
  if (!store.apply(plan.command, auth::test_secret()).is_ok()) return;
  if (const auto text = server::v2_auth::describe(store.policy(), target); text.is_ok())
    (void)boost::json::parse(*text);
}

void token(std::string_view text) {
  static const auth::AuthStore store = store_with_users();
  static const server::JwtKey key =
      server::JwtKey::load("jwt,sign-method=HS256,audience=us,priv-key=" + scratch_file("key", "secret"))
          .value();
  const Instant now{1'800'000'000'000'000};
  server::Tokens simple(1, Duration::seconds(300), std::nullopt), signed_ones(1, Duration::seconds(300), key);
  RALLY_CHECK(simple.verify(store.policy(), text, now) == auth::Caller::kBadToken);
  RALLY_CHECK(signed_ones.verify(store.policy(), text, now) == auth::Caller::kBadToken);
  const std::string with_claims = key.sign(text).value();
  RALLY_CHECK(key.verify(with_claims) == text);
  const auth::Caller caller = signed_ones.verify(store.policy(), with_claims, now);
  RALLY_CHECK(caller == auth::Caller::kBadToken || store.policy().find(caller) != nullptr);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  using Kind = server::v2_auth::Target::Kind;
  return run_chosen(data, size,
                    {request<etcdserverpb::TxnRequest>, request<v1::JoinRequest>, request<v1::StoreRequest>,
                     stream_of_requests, v2_auth_form<Kind::kUser>, v2_auth_form<Kind::kRole>, token});
}

const Target kTarget("json", test_input);

}  // namespace rallypoint::fuzz::json_target

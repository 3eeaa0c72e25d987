// etcdserverpb.Lease: granting, keeping alive, revoking and listing leases.
//
// A lease's id is chosen here when the client leaves it open, so that the log holds a plain fact. A retried grant
// (rallypoint-idempotency-key) must carry the same bytes as the first, so its id is made from the key.

#include <openssl/evp.h>

#include <algorithm>
#include <cstring>
#include <deque>
#include <optional>
#include <random>

#include "server/clients/api/v3/handler.h"
#include "server/clients/api/v3/lease_id.h"
#include "server/clients/api/v3/make.h"
#include "server/clients/api/v3/validate.h"

namespace rallypoint::server::v3 {

namespace pb = etcdserverpb;

int64_t choose_lease_id() {
  thread_local std::mt19937_64 generator{(uint64_t{std::random_device{}()} << 32) ^ std::random_device{}()};
  for (;;)
    if (const auto id = static_cast<int64_t>(generator() >> 1); id != 0) return id;
}

namespace {

int64_t lease_id_of(std::string_view idempotency_key) {
  if (idempotency_key.empty()) return choose_lease_id();
  unsigned char digest[EVP_MAX_MD_SIZE];
  EVP_Digest(idempotency_key.data(), idempotency_key.size(), digest, nullptr, EVP_sha256(), nullptr);
  uint64_t id = 0;
  std::memcpy(&id, digest, sizeof id);
  return std::max<int64_t>(1, static_cast<int64_t>(id >> 1));
}

class GrantHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    pb::LeaseGrantRequest request;
    if (!parse(message, request)) return;
    if (Status status = validate(request); !status.is_ok()) return fail(std::move(status));
    if (request.id() != 0) {
      submit_write(V3WriteKind::kLeaseGrant, message);
      return;
    }
    request.set_id(lease_id_of(rpc_.metadata("rallypoint-idempotency-key")));
    submit_write(V3WriteKind::kLeaseGrant, request.SerializeAsString());
  }
};

class RevokeHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    pb::LeaseRevokeRequest request;
    if (parse(message, request)) submit_write(V3WriteKind::kLeaseRevoke, message);
  }
};

/// A read of leases; such reads are always linearizable.
template <class Request, V3Read::Kind kind>
class LeaseReadHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<Request>();
    if (parse(message, *request)) submit_read(kind, std::move(request), true);
  }
};

/// Answers in the order of the requests. The node's order is another one when the log must know of a renewal first.
class KeepAliveHandler final : public StreamHandler {
 public:
  using StreamHandler::StreamHandler;

  void on_half_close() override {
    half_closed_ = true;
    if (waiting_.empty()) finish(Status::ok());
  }
  /// The Go client always requires a leader here. It hears that there is none when it opens the stream again.
  void on_not_current(ServiceState state) override {
    if (const Failover client = failover_of(rpc_); client != Failover::kNone) send_away(client, state.freshness);
  }
  void on_reply(Reply&& reply) override {
    const auto* message = std::get_if<Bytes>(&reply.body);
    if (message == nullptr) {
      const auto* status = std::get_if<Status>(&reply.body);
      if (status != nullptr && status->code() == Code::kUnavailable) divert_renewals(rpc_);
      return finish(status != nullptr ? *status : Status::internal("the node gave an answer of another kind"));
    }
    RALLY_CHECK(!waiting_.empty());
    place_of(*message).answer = *message;
    has_new_answer_ = true;
    for (; !waiting_.empty() && waiting_.front().answer; waiting_.pop_front()) {
      rpc_.send(*waiting_.front().answer);
      if (next_ > 0) --next_;
    }
    if (waiting_.empty() && half_closed_) finish(Status::ok());
  }

 private:
  void handle(std::string_view message) override {
    pb::LeaseKeepAliveRequest request;
    if (!parse(message, request)) return;
    // A client that sends without reading would fill the node's memory with answers.
    if (waiting_.size() >= kWaitingMax || rpc_.queued_bytes() > kRpcStreamHighWater) return fail(kTooManyRequests);
    waiting_.push_back({request.id(), {}});
    submit(V3KeepAlive{rpc_.call(), request.id(), /*may_be_relayed=*/true});
  }

  /// The stream stays for as long as its renewals get answers. At a member that is only behind they do, late at worst.
  void send_away(Failover, Freshness freshness) override {
    if (freshness == Freshness::kBehind) return;
    const bool is_answered = std::exchange(has_new_answer_, false) && freshness != Freshness::kNoContact;
    if (waiting_.empty() || is_answered) return;
    divert_renewals(rpc_);
    fail(not_current_error(freshness));
  }

  struct Waiting {
    int64_t lease = 0;
    std::optional<Bytes> answer;
  };
  Waiting& place_of(const Bytes& answer) {
    if (waiting_.size() == 1) return waiting_.front();
    pb::LeaseKeepAliveResponse response;
    response.ParseFromArray(answer.data(), static_cast<int>(answer.size()));
    // Nearly always the one behind the last.
    for (size_t looked = 0; looked < waiting_.size(); ++looked) {
      if (next_ >= waiting_.size()) next_ = 0;
      Waiting& place = waiting_[next_++];
      if (place.lease == response.id() && !place.answer) return place;
    }
    RALLY_CHECK(false, "an answer without a question, lease", response.id());
    return waiting_.front();
  }

  static constexpr size_t kWaitingMax = 100'000;
  std::deque<Waiting> waiting_;
  size_t next_ = 0;  // where the next answer is looked for first
  bool half_closed_ = false;
  bool has_new_answer_ = false;  // since the last send_away()
};

}  // namespace

Made make_lease_grant(Rpc& rpc, const V3Settings& settings) { return std::make_unique<GrantHandler>(rpc, settings); }
Made make_lease_revoke(Rpc& rpc, const V3Settings& settings) { return std::make_unique<RevokeHandler>(rpc, settings); }
Made make_lease_keep_alive(Rpc& rpc, const V3Settings& settings) { return std::make_unique<KeepAliveHandler>(rpc, settings); }
Made make_lease_time_to_live(Rpc& rpc, const V3Settings& settings) {
  return std::make_unique<LeaseReadHandler<pb::LeaseTimeToLiveRequest, V3Read::Kind::kLeaseTimeToLive>>(rpc, settings);
}
Made make_lease_leases(Rpc& rpc, const V3Settings& settings) {
  return std::make_unique<LeaseReadHandler<pb::LeaseLeasesRequest, V3Read::Kind::kLeaseLeases>>(rpc, settings);
}

}  // namespace rallypoint::server::v3

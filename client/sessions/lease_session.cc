#include "client/sessions/lease_session.h"

#include <algorithm>

#include "raft/base/reason.h"

namespace rallypoint::client {

LeaseSession::LeaseSession(int64_t id, Duration ttl, Instant granted_at) : id_(id), ttl_(ttl), lives_until_(granted_at + ttl) {}

void LeaseSession::begin(Instant now) { open(now); }

void LeaseSession::open(Instant now) {
  open_at_.reset();
  actions_.open = true;
  ask(now);
}

void LeaseSession::ask(Instant now) {
  etcdserverpb::LeaseKeepAliveRequest request;
  request.set_id(id_);
  actions_.send = request.SerializeAsString();
  asked_.push_back(now);
  ask_at_ = now + Duration::micros(ttl_.us / 3);
}

void LeaseSession::tick(Instant now) {
  if (is_lost()) return;
  if (now >= lives_until_) {
    const std::string why = last_loss_.is_ok() ? "" : "; " + last_loss_.to_string();
    return lose(Status(Code::kDeadlineExceeded, "no member has renewed lease " + std::to_string(id_) + " in its time" + why));
  }
  if (open_at_ && now >= *open_at_) return open(now);
  if (!ask_at_ || now < *ask_at_) return;
  // The member is silent. The last third of the lease's time is left for another member.
  if (!asked_.empty() && (lives_until_ - now).us <= ttl_.us / 2) {
    actions_.close = true;
    asked_.clear();
    return open(now);
  }
  ask(now);
}

void LeaseSession::on_message(std::string_view bytes, Instant now) {
  if (is_lost()) return;
  etcdserverpb::LeaseKeepAliveResponse response;
  if (!response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
    actions_.close = true;
    return on_end(Status::internal("the answer to a keepalive is malformed"), now);
  }
  if (response.id() != id_ || asked_.empty()) return;
  const Instant asked = asked_.front();
  asked_.pop_front();
  if (response.ttl() <= 0) return lose(Status::not_found("lease " + std::to_string(id_) + " has expired or was revoked").with_reason(Reason::kLeaseNotFound));
  losses_ = 0;
  last_loss_ = Status::ok();
  ttl_ = Duration::seconds(response.ttl());
  lives_until_ = std::max(lives_until_, asked + ttl_);
  ask_at_ = asked + Duration::micros(ttl_.us / 3);
  renewal_ = std::move(response);
}

void LeaseSession::on_end(const Status& status, Instant now) {
  if (is_lost()) return;
  asked_.clear();
  ask_at_.reset();
  actions_.send.reset();
  actions_.open = false;
  switch (status.code()) {
    case Code::kNotFound:
    case Code::kPermissionDenied:
    case Code::kUnauthenticated:
    case Code::kUnimplemented:
    case Code::kInvalidArgument:
      return lose(status);
    default:
      break;
  }
  last_loss_ = status;
  open_at_ = now + std::min(Duration::micros(kPauseFirst.us << std::min(losses_++, 8)), kPauseMost);
}

void LeaseSession::lose(Status status) {
  status_ = std::move(status);
  actions_ = {.close = true, .told_lost = true};
  asked_.clear();
}

std::optional<Instant> LeaseSession::next_tick() const {
  if (is_lost()) return std::nullopt;
  Instant next = lives_until_;
  if (ask_at_) next = std::min(next, *ask_at_);
  if (open_at_) next = std::min(next, *open_at_);
  return next;
}

}  // namespace rallypoint::client

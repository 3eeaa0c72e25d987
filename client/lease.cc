#include "client/lease.h"

#include <algorithm>
#include <atomic>
#include <condition_variable>
#include <mutex>

#include "client/client.h"

namespace rallypoint::client {

struct KeptLease::Parts {
  int64_t id = 0;
  std::atomic<int64_t> lives_until_us{0};  ///< so that whoever asks after a long pause of the whole process is not told what was true before
  mutable std::mutex mutex;
  mutable std::condition_variable changed;
  Status status;
  // Of the client's thread:
  std::unique_ptr<LeaseKeeper> keeper;
  std::vector<std::function<void(Status)>> receivers;

  void set_status(const Status& why) {
    std::lock_guard lock(mutex);
    if (status.is_ok()) status = why;
    changed.notify_all();
  }
  void lost(Client& client, const Status& why) {
    set_status(why);
    for (auto& receiver : std::exchange(receivers, {}))
      client.callbacks().post(this, [&client, why, receiver = std::move(receiver)] {
        client.callbacks().pause_io();
        receiver(why);
      });
  }
};

Result<std::unique_ptr<KeptLease>> KeptLease::grant(Client& client, Duration ttl) { return grant(client, ttl, {}); }

Result<std::unique_ptr<KeptLease>> KeptLease::grant(Client& client, Duration ttl, Duration timeout) {
  pb::LeaseGrantRequest request;
  request.set_ttl((ttl.us + 999'999) / 1'000'000);
  Instant sent = client.now();
  auto granted = client.call(kLeaseGrant, request, {.timeout = timeout});
  // The lease's time counts from the request. If that has waited long for a member, too little is left, so a second lease replaces it.
  if (const Duration waited = client.now() - sent; granted.is_ok() && waited.us > Duration::seconds(granted->ttl()).us / 2) {
    if (timeout.us > 0) timeout.us = std::max<int64_t>(timeout.us - waited.us, 1);
    sent = client.now();
    granted = client.call(kLeaseGrant, request, {.timeout = timeout});
  }
  if (!granted.is_ok()) return granted.status();
  if (!granted->error().empty()) return Status(Code::kUnknown, granted->error());
  auto parts = std::make_shared<Parts>();
  parts->id = granted->id();
  const Duration granted_ttl = Duration::seconds(granted->ttl());
  parts->lives_until_us = (sent + granted_ttl).us;
  client.run([&] {
    parts->keeper = std::make_unique<LeaseKeeper>(client.channel(), parts->id, granted_ttl, sent, [&client, parts = parts.get()](Status why) { parts->lost(client, why); },
                                                  [parts = parts.get()](const LeaseSession& session) { parts->lives_until_us = session.lives_until().us; });
  });
  return std::unique_ptr<KeptLease>(new KeptLease(client, std::move(parts)));
}

KeptLease::~KeptLease() {
  if (client_.is_inherited()) {
    keep_for_ever(std::move(parts_));
    return;
  }
  (void)revoke();
  client_.callbacks().flush(parts_.get());
}

Status KeptLease::revoke(Duration timeout) {
  if (client_.is_inherited()) return status();
  std::vector<std::function<void(Status)>> receivers;  // What they own is destroyed on this thread.
  const Status before = client_.run([&] {
    Status current = status();
    parts_->set_status(current.is_ok() ? Status(Code::kCancelled, "lease " + std::to_string(id()) + " was revoked by its owner") : current);
    receivers.swap(parts_->receivers);
    parts_->keeper.reset();
    return current;
  });
  RALLY_RETURN_IF_ERROR(before);
  const Duration left = Duration::micros(std::max<int64_t>(parts_->lives_until_us - client_.now().us, 1));
  pb::LeaseRevokeRequest request;
  request.set_id(parts_->id);
  return client_.call_or_send(kLeaseRevoke, request, {.timeout = timeout.us > 0 ? std::min(timeout, left) : left}).status();
}

int64_t KeptLease::id() const { return parts_->id; }

bool KeptLease::is_lost() const { return !status().is_ok(); }

Status KeptLease::status() const {
  if (client_.is_inherited()) return client_.prepare_to_wait();
  std::lock_guard lock(parts_->mutex);
  if (parts_->status.is_ok() && client_.now().us >= parts_->lives_until_us)
    return Status(Code::kDeadlineExceeded, "lease " + std::to_string(id()) + " was not renewed in its time");
  return parts_->status;
}

bool KeptLease::wait_lost(Duration timeout) const {
  if (!client_.prepare_to_wait().is_ok()) return is_lost();
  std::unique_lock lock(parts_->mutex);
  return parts_->changed.wait_for(lock, std::chrono::microseconds(timeout.us), [this] { return !parts_->status.is_ok(); });
}

void KeptLease::on_lost(std::function<void(Status why)> told) {
  if (!told || client_.is_inherited()) return;
  boost::asio::post(client_.loop(), [&client = client_, parts = parts_, told = std::move(told)]() mutable {
    if (parts->keeper == nullptr) return;
    parts->receivers.push_back(std::move(told));
    if (!parts->status.is_ok()) parts->lost(client, parts->status);
  });
}

}  // namespace rallypoint::client

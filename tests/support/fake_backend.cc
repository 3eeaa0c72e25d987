#include "tests/support/fake_backend.h"

#include <algorithm>
#include <utility>

#include "server/clients/api/health_pages.h"

namespace rallypoint::server {

FakeBackend::FakeBackend() {
  view.cluster_id = 0xcdf818194e3a8c32;
  view.member_id = 0x8e9e05c52164694d;
  view.members = {{view.member_id, "n1", {"http://127.0.0.1:2380"}, {"http://127.0.0.1:2379"}},
                  {0x91bc3c398fb3c146, "n2", {"http://127.0.0.1:12380"}, {"http://127.0.0.1:12379"}}};
  view.leader_id = view.member_id;
  view.raft_term = 2;
}

FakeBackend::~FakeBackend() = default;

void FakeBackend::submit(std::vector<Request>&& requests) {
  std::lock_guard lock(mutex_);
  ++submit_count_;
  for (Request& request : requests) {
    const auto* read = std::get_if<V3Read>(&request);
    if (answers_probes && read != nullptr && read->kind == V3Read::Kind::kAuthBarrier &&
        read->timeout == kProbeReadTimeout) {
      Reply reply;
      reply.body = Bytes();
      answer(read->call, std::move(reply));
      continue;
    }
    if (answer_at_once && answer_simply(request)) continue;
    requests_.push_back(std::move(request));
  }
  arrived_.notify_all();
}

ClusterView FakeBackend::cluster_view() const {
  std::lock_guard lock(mutex_);
  ClusterView now = view;
  if (now.active_at.us != 0) return now;
  const int64_t time = std::chrono::duration_cast<std::chrono::microseconds>(
                           std::chrono::steady_clock::now().time_since_epoch())
                           .count();
  now.active_at.us = moved_us_ = std::max(time, moved_us_ + 1);  // since the last look in any case
  return now;
}

ServiceState FakeBackend::service_state() const {
  std::lock_guard lock(mutex_);
  ServiceState state = service;
  state.has_leader = state.has_leader && view.has_leader();
  return state;
}

void FakeBackend::lose_leader() {
  std::lock_guard lock(mutex_);
  view.leader_id = 0;
}

void FakeBackend::stand_still() {
  std::lock_guard lock(mutex_);
  view.active_at.us = 1;
}

std::optional<Request> FakeBackend::next() {
  std::unique_lock lock(mutex_);
  if (!arrived_.wait_for(lock, kTestDeadline, [&] { return !requests_.empty(); })) return std::nullopt;
  Request request = std::move(requests_.front());
  requests_.pop_front();
  return request;
}

bool FakeBackend::idle() const {
  std::lock_guard lock(mutex_);
  return requests_.empty();
}

size_t FakeBackend::submit_count() const {
  std::lock_guard lock(mutex_);
  return submit_count_;
}

v2::EventPtr FakeBackend::event(v2::Action action, std::string path, std::string value, uint64_t index) {
  auto event = std::make_shared<v2::Event>();
  event->action = action;
  event->node.key = std::move(path);
  event->node.value = Bytes(std::move(value));
  event->node.modified_index = event->node.created_index = index;
  event->etcd_index = index;
  return event;
}

void FakeBackend::answer(const Call& call, Reply&& reply) {
  reply.token = call.token;
  std::vector<Reply> replies;
  replies.push_back(std::move(reply));
  call.sink->deliver(std::move(replies));
}

void FakeBackend::answer(const Call& call, v2::EventPtr event) {
  Reply reply;
  reply.etcd_index = event->etcd_index;
  reply.raft_index = event->etcd_index + 5;
  reply.raft_term = 2;
  reply.body = std::move(event);
  answer(call, std::move(reply));
}

void FakeBackend::answer_registered(const Call& call, uint64_t index) {
  Reply reply;
  reply.etcd_index = index;
  reply.raft_index = index + 5;
  reply.raft_term = 2;
  reply.registered = true;
  reply.final = false;
  answer(call, std::move(reply));
}

bool FakeBackend::answer_simply(Request& request) {
  if (auto* write = std::get_if<V2Write>(&request)) {
    answer(write->call,
           event(v2::Action::kSet, write->request.path, write->request.value.to_string(), ++index_));
    return true;
  }
  if (auto* read = std::get_if<V2Read>(&request)) {
    answer(read->call, event(v2::Action::kGet, read->request.path, "value", index_));
    return true;
  }
  return false;
}

}  // namespace rallypoint::server

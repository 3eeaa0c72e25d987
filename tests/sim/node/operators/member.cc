#include "tests/sim/node/operators/member.h"

#include "tests/sim/node/member_settings.h"
#include "tests/sim/node/operators/machine.h"

namespace rallypoint::node_sim::operators {
namespace {

/// Unwinds the member's code where the product would end its process.
struct FatalError {
  Status status;
};

[[noreturn]] void throw_fatal_error(const Status& status) {
  throw FatalError{status};
}

}  // namespace

Member::Member(Site& site, Machine& machine, server::Bootstrapped booted, pb::ClusterAnswer description,
               unsigned wanted_size)
    : site_(site),
      world_(site.world),
      machine_(machine),
      cluster_id_(booted.cluster_id),
      record_(machine.index(), machine.volume().past(), booted, wanted_size),
      description_(std::move(description)) {
  const server::Identity& identity = booted.identity;
  server::TransportOptions transport;
  transport.cluster_id = cluster_id_;
  transport.process = description_.process();
  transport.self = identity.member;
  transport.directory = identity.directory;
  server::TransportHandler& handler = *this;
  links_ = std::make_shared<Links>(site, machine.index(), std::move(transport), handler);

  server::NodeSettings settings = loop_settings(world_);
  settings.wanted_size = wanted_size;
  settings.data_dir = kDataDir;
  settings.client_urls = {"http://" + identity.name + ":2379"};
  const storage::EngineKind engine = machine.volume().disk().engine_kind(world_.profile.snapshot_kind);
  member_ = std::make_unique<server::LocalMember>(
      std::move(settings), std::move(booted),
      server::MemberEnvironment{machine.clock(), machine.volume(), engine, network(), executor(), reports()});
}

void Member::start() {
  links_->start();
  plan(is_turn_due_, world_.between({}, Duration::millis(5)), &Member::turn);
  measure_disk();
  if (cluster_id_ == 0) return;
  site_.checker->on_identity(record_, state());
  links_->set_cluster(member_->cluster_facts());
}

server::MemberExecutor Member::executor() {
  server::MemberExecutor callbacks;
  callbacks.run_read = [](const std::function<void()>& read, bool) { read(); };
  callbacks.may_write_inline = [this](const std::vector<raft::Write>& writes) {
    for (const raft::Write& write : writes) site_.checker->on_write(record_, write);
    return false;
  };
  callbacks.on_event = [this](const server::NodeEvent& event) {
    if (std::holds_alternative<raft::Persisted>(event)) site_.checker->on_persisted(record_);
    if (std::holds_alternative<server::SnapshotInstalled>(event)) world_.counters.add("snapshots installed");
    if (const auto* failed = std::get_if<server::SnapshotFailed>(&event)) throw_fatal_error(failed->status);
    plan(is_turn_due_, world_.between({}, world_.profile.turn_max), &Member::turn);
  };
  return callbacks;
}

server::MemberNetwork Member::network() {
  server::MemberNetwork callbacks;
  callbacks.send = [this](std::vector<raft::Message>&& messages) {
    for (raft::Message& message : messages) {
      if (const auto* vote = std::get_if<raft::VoteReply>(&message.body);
          vote && vote->granted && !vote->pre_vote) {
        site_.checker->on_vote(record_, message);
        site_.on_vote(machine_.index());
      }
      links_->send(std::move(message));
    }
  };
  callbacks.send_app = [this](NodeId to, uint8_t type, Bytes payload) {
    links_->send_app(to, type, std::move(payload));
  };
  callbacks.members_changed = [this](const server::StateMachine&) {
    links_->set_cluster(member_->cluster_facts());
  };
  return callbacks;
}

server::MemberReports Member::reports() {
  server::MemberReports callbacks;
  callbacks.removed = [this](const std::string& why) {
    news_.removal = why;
    machine_.on_news();
  };
  callbacks.rolled_back = [this] {
    site_.checker->on_rollback_noticed(record_);
    news_.is_rolled_back = true;
    machine_.on_news();
  };
  callbacks.contradicted = [this] {
    site_.checker->on_diverged(record_, Status::data_loss("the leader lacks a committed entry"));
  };
  callbacks.diverged = [this](const Status& status) { site_.checker->on_diverged(record_, status); };
  callbacks.failed = throw_fatal_error;
  return callbacks;
}

// ---- The supervisor

void Member::describe(pb::ClusterAnswer description, uint64_t cluster_id) {
  description_ = std::move(description);
  if (cluster_id == cluster_id_) return;
  cluster_id_.set(cluster_id);
  site_.checker->on_identity(record_, state());
  links_->set_cluster(member_->cluster_facts());
}

void Member::set_wanted_size(unsigned size) {
  record_.wanted_size = size;
  post(server::WantedSize{size});
}

// ---- The peer port

void Member::on_messages(std::vector<raft::Message>&& messages) {
  for (const raft::Message& message : messages) site_.checker->on_received(record_, message);
  post(std::move(messages));
}

void Member::on_app(NodeId from, uint8_t type, Bytes payload) {
  post(server::PeerApp{from, type, std::move(payload)});
}

void Member::on_stranger(const server::Hello& hello) {
  for (const server::HostPort& endpoint : hello.endpoints) news_.callers.push_back("http://" + endpoint);
  machine_.on_news();
}

void Member::on_refused() {
  news_.was_refused = true;
  machine_.on_news();
}

/// Every member allows joining, and none has a secret.
std::string Member::answer(std::string_view question, bool) {
  pb::ClusterAnswer answer = member_->loop().report();
  answer.MergeFrom(description_);
  pb::JoinRequest request;
  if (request.ParseFromString(std::string(question)) && news_.take_query(request, answer)) {
    site_.checker->on_join_request(record_, request);
    post(server::JoinRequested{std::move(request)});
  }
  return answer.SerializeAsString();
}

// ---- Clients

template <class Request>
void Member::submit(Request request) {
  request.call = {this, ++tokens_, auth::Caller::kMember};
  std::vector<server::Request> requests;
  requests.emplace_back(std::move(request));
  post(std::move(requests));
}

void Member::put(const std::string& key, const std::string& value) {
  etcdserverpb::PutRequest request;
  request.set_key(key);
  request.set_value(value);
  server::V3Write write;
  write.message = Bytes(request.SerializeAsString());
  write.timeout = Duration::seconds(2);
  submit(std::move(write));
  puts_[tokens_] = {key, value, site_.checker->acknowledged_revision(cluster_id_)};
  world_.counters.add("calls");
}

void Member::remove_member(NodeId id) {
  site_.checker->on_removal_requested(id);
  server::ChangeMember change;
  change.kind = server::ChangeMember::Kind::kRemove;
  change.id = id.value();
  submit(std::move(change));
}

void Member::update_member(NodeId id, const std::string& url) {
  server::ChangeMember change;
  change.kind = server::ChangeMember::Kind::kUpdate;
  change.id = id.value();
  change.peer_urls = {url};
  submit(std::move(change));
}

void Member::deliver(std::vector<server::Reply>&& replies) {
  for (const server::Reply& reply : replies) {
    auto put = puts_.extract(reply.token);
    const Bytes* body = std::get_if<Bytes>(&reply.body);
    if (put.empty() || body == nullptr) continue;
    etcdserverpb::PutResponse response;
    NODE_REQUIRE(response.ParseFromString(body->to_string()) && response.header().cluster_id() == cluster_id_,
                 property::kAnswers, "the answer to", put.mapped().value, "names another cluster");
    put.mapped().revision = response.header().revision();
    acknowledged_.push_back(std::move(put.mapped()));
  }
}

// ---- The loops

void Member::plan(bool& is_due, Duration delay, void (Member::*step)()) {
  if (std::exchange(is_due, true)) return;
  world_.scheduler.after(delay, [weak = weak_from_this(), &is_due, step] {
    const auto self = weak.lock();
    if (self == nullptr) return;
    is_due = false;
    std::invoke(step, *self);
  });
}

bool Member::survives(const std::function<void()>& code) {
  Status status;
  try {
    code();
  } catch (const FatalError& error) {
    status = error.status;
  }
  if (!machine_.survives(status)) return false;
  if (member_->log().has_work() || member_->snapshotter().has_work() || engine().has_work())
    plan(is_disk_due_, world_.between(world_.profile.disk_min, world_.profile.disk_max), &Member::run_disk);
  return true;
}

void Member::turn() {
  if (!survives([this] { member_->turn(); })) return;
  site_.checker->after_turn(record_, state(), is_leader());
  for (const Put& put : std::exchange(acknowledged_, {})) site_.checker->on_acknowledged(record_, put);
  if (member_->loop().is_done()) {
    if (survives([this] { member_->log().run_ready(); })) machine_.on_member_stopped();
    return;
  }
  if (member_->loop().wants_turn()) return plan(is_turn_due_, Duration::micros(20), &Member::turn);
  if (member_->loop().next_tick() == timer_at_) return;
  timer_at_ = member_->loop().next_tick();
  world_.scheduler.after(timer_at_ - machine_.clock().monotonic(), [weak = weak_from_this(), at = timer_at_] {
    if (const auto self = weak.lock(); self != nullptr && self->timer_at_ == at && !self->is_turn_due_)
      self->turn();
  });
}

void Member::run_disk() {
  survives([this] {
    member_->log().run_ready();
    member_->snapshotter().run_ready();
    if (engine().has_work()) engine().work();
  });
}

void Member::measure_disk() {
  member_->measure_disk();
  plan(is_measurement_due_, world_.profile.measure_period, &Member::measure_disk);
}

}  // namespace rallypoint::node_sim::operators

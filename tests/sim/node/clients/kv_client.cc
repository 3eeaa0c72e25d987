#include "tests/sim/node/clients/kv_client.h"

#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

using server::Reply;
using server::V3WriteKind;

std::string KvClient::key() { return "k" + std::to_string(world_.random.below(world_.profile.keys)); }
Duration KvClient::patience() { return world_.between(Duration::millis(200), Duration::seconds(4)); }

void KvClient::later() {
  world_.scheduler.after(world_.between({}, world_.profile.think_max), [this] { next(); });
}

void KvClient::ended() {
  busy_ = false;
  if (proof_ == 0) later();
}

void KvClient::next() {
  if (world_.stopping) return;
  busy_ = true;
  const size_t node = world_.random.below(world_.size());
  switch (world_.random.below(20)) {
    case 0: return remove(node);
    case 1: return world_.random.chance(1, 3) ? compact(node) : put(node);
    case 2: case 3: case 4: case 5: return txn(node);
    case 6: case 7: case 8: case 9: case 10: case 11: return read(node);
    default: return put(node);
  }
}

void KvClient::write(size_t node, V3WriteKind kind, const google::protobuf::Message& message, std::function<void(const Reply*)> done) {
  const Bytes bytes(message.SerializeAsString());
  // Half of the writes have a key, so that they can be repeated. A client waits for one answer at a time, so it needs no earlier ones.
  const uint64_t number = world_.random.chance(1, 2) ? ++keys_ : 0;
  const std::string key = number == 0 ? "" : name_ + "/" + std::to_string(number);
  const auto make = [this, kind, bytes, key, number, patience = patience(), began = world_.now()](server::Call call) {
    return server::V3Write{call, kind, bytes, patience, key, {}, {number, world_.now() - began}};
  };
  const auto ends = [this, done = std::move(done)](const Reply* reply) {
    world_.counters.add(judge(reply) == Result3::kAnswer ? "writes answered" : judge(reply) == Result3::kRefused ? "writes refused" : "writes unknown");
    done(reply);
    ended();
  };
  if (key.empty()) world_.port->call(node, make, ends);
  else world_.port->call_until_known(make, "writes repeated", ends);
}

void KvClient::put(size_t node) {
  etcdserverpb::PutRequest request;
  request.set_key(key());
  request.set_value(value());
  request.set_prev_kv(world_.random.chance(1, 4));
  write(node, V3WriteKind::kPut, request, [this, request, floor = world_.history->floor()](const Reply* reply) {
    const Result3 result = judge(reply);
    if (result == Result3::kRefused) return world_.history->refused(request.value());
    if (result == Result3::kUnknown) return;
    const auto response = parse<etcdserverpb::PutResponse>(*reply);
    const int64_t revision = response.header().revision();
    world_.history->check_at_least(revision, floor + 1, "a put at");
    world_.history->check_put(request.key(), request.value(), revision);
    if (request.prev_kv()) {
      const mvccpb::KeyValue* before = world_.history->find(request.key(), revision - 1);
      NODE_REQUIRE((before != nullptr) == response.has_prev_kv(), property::kReads, "previous pair of", request.key(), "at", revision);
      NODE_REQUIRE(before == nullptr || before->SerializeAsString() == response.prev_kv().SerializeAsString(), property::kReads, "previous pair of",
                  request.key(), "at", revision);
    }
    world_.history->learned(revision);
    seen_ = revision;
  });
}

void KvClient::read(size_t node) {
  auto request = std::make_shared<etcdserverpb::RangeRequest>();
  request->set_key(world_.random.chance(1, 3) ? "k" : key());
  if (request->key() == "k") request->set_range_end("l");
  const bool linearizable = proof_ != 0 || world_.random.chance(4, 5);
  if (proof_ == 0 && world_.random.chance(1, 6))
    request->set_revision(static_cast<int64_t>(world_.random.between(1, static_cast<uint64_t>(world_.history->last()))));
  const int64_t floor = linearizable ? world_.history->floor() : world_.node(node).oldest_served();
  world_.port->call(
      node,
      [&](server::Call call) {
        server::V3Read read;
        read.call = call;
        read.message = std::make_unique<etcdserverpb::RangeRequest>(*request);
        read.linearizable = linearizable;
        read.timeout = patience();
        return read;
      },
      [this, request, floor, linearizable](const Reply* reply) {
        if (judge(reply) == Result3::kAnswer) {
          const auto response = parse<etcdserverpb::RangeResponse>(*reply);
          world_.history->check_at_least(response.header().revision(), floor, "a read at");
          world_.history->learned(response.header().revision());
          world_.history->check_range(*request, response);
          if (response.kvs_size() > 0) seen_ = response.kvs(0).mod_revision();
          world_.counters.add(linearizable ? "linearizable reads" : "serializable reads");
          if (proof_ == 1) proof_ = 2;
        }
        ended();
        if (proof_ == 1) prove(proof_node_);
      });
}

/// On one key or two: if it is as it was met last, both are written, else read.
void KvClient::txn(size_t node) {
  etcdserverpb::TxnRequest request;
  const std::string first = key(), second = key();
  auto* compare = request.add_compare();
  compare->set_key(first);
  compare->set_target(etcdserverpb::Compare::MOD);
  compare->set_result(etcdserverpb::Compare::EQUAL);
  const mvccpb::KeyValue* now = world_.history->find(first, world_.history->last());
  compare->set_mod_revision(world_.random.chance(3, 4) ? (now == nullptr ? 0 : now->mod_revision()) : seen_);
  const std::string v = value();
  for (const std::string& k : first == second ? std::vector<std::string>{first} : std::vector<std::string>{first, second}) {
    auto* put = request.add_success()->mutable_request_put();
    put->set_key(k);
    put->set_value(v);
    request.add_failure()->mutable_request_range()->set_key(k);
  }
  write(node, V3WriteKind::kTxn, request, [this, request, v, floor = world_.history->floor()](const Reply* reply) {
    const Result3 result = judge(reply);
    if (result == Result3::kRefused) return world_.history->refused(v);
    if (result == Result3::kUnknown) return;
    const auto response = parse<etcdserverpb::TxnResponse>(*reply);
    const int64_t revision = response.header().revision();
    world_.history->check_at_least(revision, response.succeeded() ? floor + 1 : floor, "a transaction at");
    world_.history->learned(revision);
    const mvccpb::KeyValue* before = world_.history->find(request.compare(0).key(), response.succeeded() ? revision - 1 : revision);
    const bool equal = request.compare(0).mod_revision() == (before == nullptr ? 0 : before->mod_revision());
    NODE_REQUIRE(equal == response.succeeded(), property::kTxn, "at", revision, "succeeded", response.succeeded());
    world_.counters.add(equal ? "transactions won" : "transactions lost");
    if (!response.succeeded()) world_.history->refused(v);
    for (int i = 0; i < request.success_size(); ++i) {
      if (response.succeeded()) {
        world_.history->check_put(request.success(i).request_put().key(), v, revision);
        continue;
      }
      etcdserverpb::RangeResponse range = response.responses(i).response_range();
      range.mutable_header()->set_revision(revision);
      world_.history->check_range(request.failure(i).request_range(), range);
    }
  });
}

void KvClient::remove(size_t node) {
  etcdserverpb::DeleteRangeRequest request;
  request.set_key(world_.random.chance(1, 4) ? "k" : key());
  if (request.key() == "k") request.set_range_end("l");
  write(node, V3WriteKind::kDeleteRange, request, [this, request, floor = world_.history->floor()](const Reply* reply) {
    if (judge(reply) != Result3::kAnswer) return;
    const auto response = parse<etcdserverpb::DeleteRangeResponse>(*reply);
    const int64_t revision = response.header().revision();
    world_.history->check_at_least(revision, response.deleted() != 0 ? floor + 1 : floor, "a delete at");
    world_.history->learned(revision);
    const auto before = world_.history->range(request.key(), request.range_end(), response.deleted() != 0 ? revision - 1 : revision);
    NODE_REQUIRE(before.size() == static_cast<size_t>(response.deleted()), property::kAcked, "deleted", response.deleted(), "of", before.size(), "at",
                revision);
  });
}

void KvClient::compact(size_t node) {
  const int64_t last = world_.history->last();
  const int64_t to = last - static_cast<int64_t>(world_.random.below(world_.random.chance(1, 2) ? 3 : 100));
  if (to < 1) return ended();
  etcdserverpb::CompactionRequest request;
  request.set_revision(to);
  write(node, V3WriteKind::kCompact, request, [this](const Reply* reply) {
    if (judge(reply) == Result3::kAnswer) world_.counters.add("compactions");
  });
}

void KvClient::prove(size_t node) {
  proof_ = 1;
  proof_node_ = node;
  busy_ = true;
  etcdserverpb::PutRequest request;
  request.set_key("k-proof");
  request.set_value(value());
  const Bytes bytes(request.SerializeAsString());
  world_.port->call(
      node, [&](server::Call call) { return server::V3Write{call, V3WriteKind::kPut, bytes, Duration::seconds(2), {}}; },
      [this, node](const Reply* reply) {
        if (judge(reply) == Result3::kAnswer) return read(node);
        world_.scheduler.after(Duration::millis(100), [this, node] { prove(node); });
      });
}

}  // namespace rallypoint::node_sim

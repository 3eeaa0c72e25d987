// Nested transactions with all kinds of compares, ranges with all options, range streams and range deletes.
// TxnModel executes each answered request at the revision of its answer. The whole response and the keys
// after it must be equal. A single range or delete is checked as a transaction of one operation.
#include "server/clients/api/v3/validate.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/txn_model.h"
#include "tests/sim/node/clients/workload.h"

namespace rallypoint::node_sim {
namespace {

class TxnWorkload final : public Workload {
 public:
  explicit TxnWorkload(World& world) : world_(world), random_(world.random) {}

  void start() override {
    for (size_t client = 0; client < kClients; ++client) call_later(client);
  }
  void finish() override {
    world_.until("transactions end", Duration::seconds(40), [this] { return stopped_ == kClients; });
  }

 private:
  using Txn = etcdserverpb::TxnRequest;
  using ReadKind = server::V3Read::Kind;
  enum class Form : uint8_t { kTxn, kDelete, kRange, kRangeStream };
  static constexpr size_t kClients = 2, kKeys = 8, kDepthMax = 2;
  static constexpr Duration kTimeout = Duration::seconds(3);

  std::string draw_key() { return TxnModel::kFirstKey + std::to_string(random_.below(kKeys)); }
  int64_t draw_number(uint64_t bound) { return static_cast<int64_t>(random_.below(bound)); }
  int64_t draw_revision() { return std::max<int64_t>(1, world_.history->floor() - draw_number(40)); }

  template <class Request>
  void draw_keys(Request& request) {
    request.set_key(draw_key());
    if (random_.chance(1, 2)) request.set_range_end(random_.chance(1, 3) ? TxnModel::kEndKey : draw_key());
  }

  void draw(etcdserverpb::RangeRequest& request) {
    request.set_key(TxnModel::kFirstKey);
    request.set_range_end(TxnModel::kEndKey);
    if (random_.chance(1, 2)) request.clear_range_end(), draw_keys(request);
    request.set_limit(draw_number(5));
    request.set_keys_only(random_.chance(1, 5));
    request.set_count_only(random_.chance(1, 8));
    if (random_.chance(1, 8)) request.set_revision(draw_revision());
    if (random_.chance(1, 3)) return;
    request.set_sort_target(static_cast<etcdserverpb::RangeRequest::SortTarget>(random_.below(5)));
    request.set_sort_order(static_cast<etcdserverpb::RangeRequest::SortOrder>(random_.below(3)));
    if (random_.chance(1, 6)) request.set_min_mod_revision(draw_revision());
    if (random_.chance(1, 6)) request.set_max_mod_revision(draw_revision());
    if (random_.chance(1, 6)) request.set_min_create_revision(draw_revision());
    if (random_.chance(1, 6)) request.set_max_create_revision(draw_revision());
  }

  void draw(etcdserverpb::DeleteRangeRequest& request) {
    draw_keys(request);
    request.set_prev_kv(random_.chance(1, 2));
  }

  void draw(etcdserverpb::PutRequest& request) {
    request.set_key(draw_key());
    request.set_value(value());
    request.set_prev_kv(random_.chance(1, 2));
  }

  void draw(etcdserverpb::Compare& compare) {
    using etcdserverpb::Compare;
    draw_keys(compare);
    compare.set_result(static_cast<Compare::CompareResult>(random_.below(4)));
    compare.set_target(static_cast<Compare::CompareTarget>(random_.below(5)));
    if (compare.target() == Compare::VERSION) compare.set_version(draw_number(4));
    if (compare.target() == Compare::CREATE) compare.set_create_revision(draw_revision());
    if (compare.target() == Compare::MOD) compare.set_mod_revision(draw_revision());
    if (compare.target() == Compare::LEASE) compare.set_lease(draw_number(2));
    if (compare.target() == Compare::VALUE)
      compare.set_value("t-" + std::to_string(calls_ - random_.below(10)));
  }

  void draw(Txn& txn, size_t depth) {
    for (uint64_t i = random_.below(3); i > 0; --i) draw(*txn.add_compare());
    for (uint64_t i = random_.between(1, 5); i > 0; --i) {
      etcdserverpb::RequestOp& operation = random_.chance(1, 2) ? *txn.add_success() : *txn.add_failure();
      if (depth < kDepthMax && random_.chance(1, 4))
        draw(*operation.mutable_request_txn(), depth + 1);
      else if (random_.chance(1, 10))
        draw(*operation.mutable_request_delete_range());
      else if (random_.chance(1, 3))
        draw(*operation.mutable_request_range());
      else
        draw(*operation.mutable_request_put());
    }
  }

  Form draw_call(Txn& txn) {
    if (random_.chance(1, 12)) return draw(*txn.add_success()->mutable_request_delete_range()), Form::kDelete;
    if (random_.chance(1, 3)) {
      etcdserverpb::RangeRequest& range = *txn.add_success()->mutable_request_range();
      draw(range);
      return server::v3::validate_stream(range).is_ok() && random_.chance(1, 2) ? Form::kRangeStream
                                                                                : Form::kRange;
    }
    do {
      txn.Clear();
      draw(txn, 0);
    } while (!server::v3::validate(txn, mvcc::Keyspace::Settings().txn_operations_max).is_ok());
    return Form::kTxn;
  }

  [[nodiscard]] std::string value() const { return "t-" + std::to_string(calls_); }

  void call_later(size_t client) {
    world_.scheduler.after(world_.between({}, Duration::millis(150)), [this, client] {
      if (world_.stopping) return void(++stopped_);
      ++calls_;
      Txn txn;
      const Form form = draw_call(txn);
      const auto handler = [=, this, written = value(),
                            floor = world_.history->floor()](const server::Reply* reply) {
        if (judge(reply) == Result3::kAnswer) check(txn, response_of(form, *reply), floor);
        if (judge(reply) == Result3::kRefused) check_refusal(txn, std::get<Status>(reply->body), written);
        call_later(client);
      };
      server::v3::reads_only(txn) ? read(form, txn, handler) : write(client, form, txn, handler);
    });
  }

  void read(Form form, const Txn& txn, const ClientPort::Handler& handler) {
    const auto make = [&](server::Call call) {
      if (form == Form::kTxn)
        return server::V3Read{call, ReadKind::kTxn, std::make_unique<Txn>(txn), true, kTimeout};
      auto range = std::make_unique<etcdserverpb::RangeRequest>(txn.success(0).request_range());
      return server::V3Read{call, form == Form::kRange ? ReadKind::kRange : ReadKind::kRangeStream,
                            std::move(range), true, kTimeout};
    };
    world_.port->call(world_.port->pick_reachable(), make, handler);
  }

  void write(size_t client, Form form, const Txn& txn, const ClientPort::Handler& handler) {
    const bool is_txn = form == Form::kTxn;
    server::V3Write request{.kind = is_txn ? server::V3WriteKind::kTxn : server::V3WriteKind::kDeleteRange,
                            .timeout = kTimeout};
    request.message =
        Bytes(is_txn ? txn.SerializeAsString() : txn.success(0).request_delete_range().SerializeAsString());
    const bool is_repeated = random_.chance(1, 2);
    if (is_repeated) request.idempotency_key = "txn" + std::to_string(client) + "/" + std::to_string(calls_);
    const auto make = [=, this, number = calls_, began = world_.now()](server::Call call) {
      server::V3Write copy = request;
      copy.call = call;
      if (is_repeated) copy.session = {number, world_.now() - began};
      return copy;
    };
    if (is_repeated) return world_.port->call_until_known(make, "writes repeated", handler);
    world_.port->call(world_.port->pick_reachable(), make, handler);
  }

  /// The keys are so few that a stream has one part.
  static etcdserverpb::TxnResponse response_of(Form form, const server::Reply& reply) {
    if (form == Form::kTxn) return parse<etcdserverpb::TxnResponse>(reply);
    etcdserverpb::TxnResponse response;
    response.set_succeeded(true);
    etcdserverpb::ResponseOp& only = *response.add_responses();
    if (form == Form::kDelete)
      *only.mutable_response_delete_range() = parse<etcdserverpb::DeleteRangeResponse>(reply);
    if (form == Form::kRange) *only.mutable_response_range() = parse<etcdserverpb::RangeResponse>(reply);
    if (form == Form::kRangeStream)
      *only.mutable_response_range() = parse<etcdserverpb::RangeStreamResponse>(reply).range_response();
    *response.mutable_header() =
        form == Form::kDelete ? only.response_delete_range().header() : only.response_range().header();
    return response;
  }

  /// Returns whether the response says that a key was changed.
  bool strip_headers_and_count(etcdserverpb::TxnResponse& response) {
    response.clear_header();
    bool has_changed = false;
    for (etcdserverpb::ResponseOp& answer : *response.mutable_responses()) {
      has_changed |= answer.has_response_put() || answer.response_delete_range().deleted() != 0;
      if (answer.has_response_put()) answer.mutable_response_put()->clear_header();
      if (answer.has_response_range()) answer.mutable_response_range()->clear_header();
      if (answer.has_response_delete_range()) answer.mutable_response_delete_range()->clear_header();
      if (answer.has_response_txn()) has_changed |= strip_headers_and_count(*answer.mutable_response_txn());
      if (answer.has_response_txn()) world_.counters.add("transactions nested");
      if (answer.response_range().more()) world_.counters.add("ranges cut by a limit");
      if (answer.response_delete_range().deleted() > 1) world_.counters.add("ranges deleted");
    }
    return has_changed;
  }

  void check(const Txn& txn, etcdserverpb::TxnResponse response, int64_t floor) {
    const int64_t revision = response.header().revision();
    const int64_t before = strip_headers_and_count(response) ? revision - 1 : revision;
    world_.history->check_at_least(before, floor, "a transaction saw");
    world_.history->learned(revision);
    TxnModel model(*world_.history, before);
    const etcdserverpb::TxnResponse expected = model.run(txn);
    NODE_REQUIRE(expected.SerializeAsString() == response.SerializeAsString(), property::kTxnModel,
                 txn.ShortDebugString(), "at", revision, "must give", expected.ShortDebugString(), "but gave",
                 response.ShortDebugString());
    NODE_REQUIRE(model.equals_history_at(revision), property::kTxnModel, txn.ShortDebugString(),
                 "has left other keys at", revision);
  }

  static bool reads_before(const Txn& txn, int64_t revision) {
    for (const auto* branch : {&txn.success(), &txn.failure()}) {
      for (const etcdserverpb::RequestOp& operation : *branch) {
        const int64_t wanted = operation.request_range().revision();
        if ((wanted != 0 && wanted < revision) || reads_before(operation.request_txn(), revision))
          return true;
      }
    }
    return false;
  }

  void check_refusal(const Txn& txn, const Status& status, const std::string& written) {
    world_.history->refused(written);
    NODE_REQUIRE(status.code() != Code::kOutOfRange || reads_before(txn, world_.history->compacted()),
                 property::kTxnModel, txn.ShortDebugString(), "is refused:", status);
  }

  World& world_;
  Random& random_;
  uint64_t calls_ = 0;
  size_t stopped_ = 0;
};

}  // namespace

std::unique_ptr<Workload> make_txn_workload(World& world) {
  return std::make_unique<TxnWorkload>(world);
}

}  // namespace rallypoint::node_sim

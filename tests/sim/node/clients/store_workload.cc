// All operations of the worker store, checked against StoreModel. An episode uses either the table of an
// attempt, with cached keys and an end, or that of a run without rounds, with ports.
#include "rendezvous/store/store_request.h"
#include "rendezvous/tcpstore/cache_rules.h"
#include "tests/sim/node/clients/model_workload.h"
#include "tests/sim/node/clients/run_model.h"
#include "tests/sim/node/clients/store_model.h"

namespace rallypoint::node_sim {
namespace {

class StoreWorkload final : public ModelWorkload<StoreModel> {
 public:
  explicit StoreWorkload(World& world) : ModelWorkload(world, property::kStoreModel, "worker store calls") {}

 private:
  using Texts = std::vector<std::string>;

  static std::string run_of(const Episode& episode) { return "store" + std::to_string(episode.number); }
  static bool has_rounds(const Episode& episode) { return episode.number % 2 == 0; }

  static std::string text_of(const std::optional<v1::StoreResponse>& response) {
    if (!response) return kResultHeld;
    std::string text = std::to_string(response->number()) + (response->found() ? " found" : "");
    for (const std::string& value : response->values()) text += " '" + value + "'";
    for (const bool present : response->present()) text += present ? " +" : " -";
    return text;
  }

  static v1::StoreRequest request_of(v1::StoreOperation operation, const Texts& keys = {},
                                     const Texts& values = {}, uint64_t amount = 0) {
    v1::StoreRequest request;
    request.set_operation(operation);
    for (const std::string& key : keys) request.add_keys(key);
    for (const std::string& value : values) request.add_values(value);
    request.set_amount(static_cast<int64_t>(amount));
    request.set_no_wait(true);
    return request;
  }

  Call draw(Episode& episode) override {
    Random& random = world_.random;
    if (has_rounds(episode) && episode.known["attempt"] == 0) return begin_attempt(episode);
    if (has_rounds(episode) && random.chance(1, 120)) return end_attempt(episode);
    if (random.chance(1, 40)) return ask_attempt(episode);
    if (world_.profile.is_newest_version() && random.chance(1, 5))
      return has_rounds(episode) ? use_cache(episode) : use_port(episode);
    if (random.chance(1, 4)) return exchange_key(episode);
    v1::StoreRequest request = draw_request(episode);
    const v1::StoreOperation operation = request.operation();
    // Members keep only so many answers for keys without a session.
    if (operation == v1::STORE_QUEUE_POP && plain_keys_ < world_.profile.answers_max && random.chance(1, 3))
      return pop_with_late_copy(episode);
    const bool can_wait =
        operation == v1::STORE_GET || operation == v1::STORE_WAIT || operation == v1::STORE_QUEUE_POP;
    request.set_no_wait(operation != v1::STORE_BARRIER && !(can_wait && random.chance(1, 3)));
    request.set_with_value(operation == v1::STORE_WAIT && random.chance(1, 2));
    request.set_from_port(random.chance(1, 4));
    return call_of(episode, request);
  }

  v1::StoreRequest draw_request(Episode& episode) {
    Random& random = world_.random;
    const std::string key = "k" + std::to_string(random.below(3));
    const std::string other = random.chance(1, 2) ? "n" : "q";
    const std::string value = "v" + std::to_string(++values_);
    const bool is_about_queue = episode.number % 4 == 1;
    switch (random.between(is_about_queue ? 13 : 0, 19)) {
      case 0:
      case 1:
        episode.known[key] = values_;
        return request_of(v1::STORE_SET, {key}, {value});
      case 2:
        return request_of(v1::STORE_SET, {key, "q"}, {value, value});
      case 3:
        return request_of(v1::STORE_GET, {key, other});
      case 4:
        return request_of(v1::STORE_WAIT, {random.chance(1, 2) ? key : other});
      case 5:
        return request_of(v1::STORE_ADD, {"n"}, {}, random.below(3));
      case 6:
        return request_of(v1::STORE_COMPARE_SET, {key},
                          {random.chance(1, 3) ? "" : "v" + std::to_string(episode.known[key]), value});
      case 7:
        return request_of(v1::STORE_CHECK, {key, other});
      case 8:
        return request_of(v1::STORE_DELETE, {random.chance(1, 2) ? key : other});
      case 9:
        return request_of(v1::STORE_APPEND, {key}, {value});
      case 10:
        return request_of(random.chance(1, 4) ? v1::STORE_CLEAR : v1::STORE_COUNT);
      case 11:
        return request_of(v1::STORE_LIST);
      case 12:
        return request_of(v1::STORE_BARRIER, {"x"}, {}, 3);
      case 13:
        return request_of(v1::STORE_QUEUE_LENGTH, {"q"});
      case 14:
      case 15:
        return request_of(v1::STORE_QUEUE_PUSH, {"q"},
                          random.chance(1, 4) ? Texts{value, value + "+"} : Texts{value});
      case 16:
        return request_of(v1::STORE_GET, {key});
      default:
        return request_of(v1::STORE_QUEUE_POP, {"q"});
    }
  }

  /// The call has no timeout, because the end of cache leases may delay its reply beyond one.
  Call call_of(Episode& episode, v1::StoreRequest request) {
    request.set_run(run_of(episode));
    request.set_attempt(episode.known["attempt"]);
    const v1::StoreOperation operation = request.operation();
    Call call = rally_call(rendezvous::Kind::kStoreCall, request, rendezvous::must_log(request), {});
    call.is_repeated |= operation == v1::STORE_QUEUE_POP;
    call.reads_only =
        !call.is_repeated && operation != v1::STORE_ADD && !rendezvous::is_port_operation(operation);
    call.is_held = !request.no_wait();
    const std::string ended = code_name(Code::kFailedPrecondition);
    call.model = [=](StoreModel& store) { return store.has_ended ? ended : text_of(store.apply(request)); };
    if (operation == v1::STORE_BARRIER)
      call.resume = [=](StoreModel& store) { return store.has_ended ? ended : text_of(store.read(request)); };
    call.show = [this, operation](const server::Reply& reply) {
      const auto response = parse<v1::StoreResponse>(reply);
      if (operation == v1::STORE_QUEUE_POP && response.found())
        world_.counters.add("worker store items popped");
      if (operation == v1::STORE_BARRIER) world_.counters.add("worker store barriers passed");
      if (operation == v1::STORE_DETACH) world_.counters.add("worker store ports detached");
      return text_of(response);
    };
    return call;
  }

  /// These keys are set only once, so a call that misses the change waits for ever.
  Call exchange_key(Episode& episode) {
    uint64_t& last = episode.known["keys exchanged"];
    if (world_.random.chance(1, 2))
      return call_of(episode, request_of(v1::STORE_SET, {"w" + std::to_string(++last)}, {"set"}));
    v1::StoreRequest request =
        request_of(v1::STORE_WAIT, {"w" + std::to_string(last + world_.random.between(1, 4))});
    request.set_no_wait(false);
    return call_of(episode, request);
  }

  /// The retry of a pop has overtaken the first try, which must then take nothing.
  Call pop_with_late_copy(Episode& episode) {
    Call call = call_of(episode, request_of(v1::STORE_QUEUE_POP, {"q"}));
    call.is_repeated = false;
    call.make = [make = call.make, key = "pop" + std::to_string(++plain_keys_)](server::Call caller) {
      auto request = std::get<server::RallyCall>(make(caller));
      request.idempotency_key = key;
      return request;
    };
    call.show = [this, make = call.make, show = call.show](const server::Reply& reply) {
      world_.scheduler.after(world_.between({}, Duration::seconds(1)), [this, make] {
        world_.port->call(world_.port->pick_reachable(), make, [](const server::Reply*) {});
      });
      return show(reply);
    };
    return call;
  }

  Call use_port(Episode& episode) {
    const std::string port = "port" + std::to_string(world_.random.below(2));
    const auto operation =
        static_cast<v1::StoreOperation>(world_.random.between(v1::STORE_ATTACH, v1::STORE_DETACH));
    const uint64_t period = episode.known[port] + 1;
    if (operation == v1::STORE_DETACH) ++episode.known[port];
    return call_of(episode, request_of(operation, {port}, {"process"}, period));
  }

  Call use_cache(Episode& episode) {
    const uint64_t id = episode.known["cache id"];
    if (id != 0 && world_.random.chance(7, 8)) return fetch(episode);
    Call call = call_of(episode, request_of(v1::STORE_CACHE, {"k0"}, {}, id));
    call.reads_only = call.is_held = id != 0;
    call.answers_early = tcpstore::kCacheLease;  // Only this reply does not wait for the leases.
    call.show = [&episode](const server::Reply& reply) {
      const int64_t number = parse<v1::StoreResponse>(reply).number();
      if (number != 0) episode.known["cache id"] = static_cast<uint64_t>(number);
      return number != 0 ? "1" : "0";
    };
    return call;
  }

  /// An agent answers reads from the fetched values until its lease ends.
  Call fetch(Episode& episode) {
    Call call = call_of(episode, request_of(v1::STORE_FETCH, {"k0", "k0", "k1", "k2"}));
    call.show = [this, &episode,
                 lease_end = world_.now() + tcpstore::kCacheLease](const server::Reply& reply) {
      auto response = parse<v1::StoreResponse>(reply);
      if (response.number() != 0) response.set_number(1);
      if (!response.values().empty() && world_.now() < lease_end) {
        world_.counters.add("worker store cache leases");
        add_claim(episode, "the cache is valid", lease_end, [](const StoreModel& store) {
          return store.has_ended || store.cache == StoreModel::Cache::kCacheable;
        });
      }
      return text_of(response);
    };
    return call;
  }

  /// Only the first join has an effect, and the table is used after it, so the model needs none of them.
  static Call begin_attempt(Episode& episode) {
    Call call = rally_call(rendezvous::Kind::kJoin, RunModel().join_request(run_of(episode), 0), true);
    call.reads_only = true;
    call.errors[Code::kFailedPrecondition] = kResultNone;
    call.show = [&episode](const server::Reply& reply) {
      episode.known["attempt"] = parse<v1::JoinResponse>(reply).round().attempt();
      return kResultNone;
    };
    return call;
  }

  Call end_attempt(const Episode& episode) {
    world_.counters.add("worker store attempts ended");
    v1::CloseRequest request;
    request.set_run(run_of(episode));
    Call call = rally_call(rendezvous::Kind::kClose, request, true);
    call.model = [](StoreModel& store) { return store.has_ended = true, "ok"; };
    return call;
  }

  static Call ask_attempt(Episode& episode) {
    v1::StoreRequest request = request_of(v1::STORE_ATTEMPT);
    request.set_run(run_of(episode));
    Call call = rally_call(rendezvous::Kind::kStoreCall, request, false, {});
    call.model = [attempt = episode.known["attempt"]](StoreModel& store) {
      return std::to_string(store.has_ended ? 0 : attempt);
    };
    call.show = [](const server::Reply& reply) { return text_of(parse<v1::StoreResponse>(reply)); };
    return call;
  }

  std::vector<Call> last_calls(Episode& episode) override {
    return {call_of(episode, request_of(v1::STORE_GET, {"k0", "k1", "k2", "n", "q", "x"})),
            call_of(episode, request_of(v1::STORE_QUEUE_LENGTH, {"q"}))};
  }

  uint64_t values_ = 0;
  size_t plain_keys_ = 0;
};

}  // namespace

std::unique_ptr<Workload> make_store_workload(World& world) {
  return std::make_unique<StoreWorkload>(world);
}

}  // namespace rallypoint::node_sim

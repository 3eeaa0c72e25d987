// etcd's v2 API: files and a directory with compares, TTLs, refreshes, in-order keys and listings, checked
// against a flat map. A streaming and a polling watcher must both get every event, once and in order.
#include "server/common/protocol/v2_json.h"
#include "tests/sim/node/clients/model_workload.h"

namespace rallypoint::node_sim {
namespace {

/// A result is an error code, or the action and then the keys and values in the order of the JSON.
struct TreeModel {
  using Method = v2::WriteRequest::Method;
  struct Item {
    std::string value;    ///< empty = a directory
    uint64_t writer = 0;  ///< the number of the call that wrote it; it stands for modifiedIndex
    bool expires = false;
    auto operator<=>(const Item&) const = default;
  };

  /// `request.prev_index` is the number of a call.
  std::string write(const v2::WriteRequest& request, uint64_t call) {
    if (request.method == Method::kPost)
      return "create" + store(request.path + "/#" + std::to_string(1000 + ++posts), request, call);
    const std::string& path = request.path;
    const bool compares = request.prev_value || request.prev_index != 0;
    if (!items.contains(path)) {
      if (compares || request.prev_exist == true || request.method == Method::kDelete) return "100";
      return (request.prev_exist ? "create" : "set") + store(path, request, call);
    }
    if (request.prev_exist == false) return "105";
    if (request.prev_value && *request.prev_value != items[path].value) return "101";
    if (request.prev_index != 0 && request.prev_index != items[path].writer) return "101";
    const std::string before = text_of(path);
    if (request.method == Method::kPut)
      return (compares             ? "compareAndSwap"
              : request.prev_exist ? "update"
                                   : "set") +
             store(path, request, call) + before;
    if (!request.recursive && !below(path, false).empty()) return "108";
    erase(path);
    return (compares ? "compareAndDelete " : "delete ") + path + before;
  }

  [[nodiscard]] std::string read(const v2::ReadRequest& request) const {
    return items.contains(request.path)
               ? "get" + text_of(request.path) + below(request.path, request.recursive)
               : "100";
  }

  void expire(uint64_t call) {
    for (const auto& [path, item] : items)
      if (item.writer == call) return erase(std::string(path));
  }

  [[nodiscard]] bool has_timers() const {
    return std::any_of(items.begin(), items.end(), [](const auto& item) { return item.second.expires; });
  }
  auto operator<=>(const TreeModel&) const = default;

  std::map<std::string, Item> items;
  uint64_t posts = 0;

 private:
  std::string store(const std::string& path, const v2::WriteRequest& request, uint64_t call) {
    for (size_t end = path.rfind('/'); end != 0; end = path.rfind('/', end - 1)) items[path.substr(0, end)];
    Item& item = items[path];
    item = {request.refresh ? item.value : request.value.to_string(), call, request.ttl_s.has_value()};
    return text_of(path);
  }

  void erase(const std::string& path) {
    std::erase_if(items, [&](const auto& item) { return (item.first + "/").starts_with(path + "/"); });
  }

  [[nodiscard]] std::string text_of(const std::string& path) const {
    const std::string& value = items.at(path).value;
    return " " + path.substr(0, path.find('#')) + (value.empty() ? "" : " " + value);
  }

  [[nodiscard]] std::string below(const std::string& directory, bool recursive) const {
    std::string text;
    for (const auto& [path, item] : items)
      if (path.starts_with(directory + "/") && (recursive || path.rfind('/') == directory.size()))
        text += text_of(path);
    return text;
  }
};

class V2Workload final : public ModelWorkload<TreeModel> {
 public:
  explicit V2Workload(World& world) : ModelWorkload(world, property::kV2Model, "v2 calls") {}

  void start() override {
    ModelWorkload::start();
    for (Watcher& watcher : watchers_) watch(watcher);
  }

  void finish() override {
    ModelWorkload::finish();
    for (const Watcher& watcher : watchers_) {
      const Instant end = world_.now() + Duration::seconds(30);
      while (watcher.events < events_.size())
        NODE_REQUIRE(world_.scheduler.run_one(end), property::kV2Watch, "a watcher has", watcher.events, "of",
                     events_.size(), "events");
    }
  }

 private:
  struct Watcher {
    bool is_stream = false;
    uint64_t next = 1;
    size_t events = 0;
  };

  static std::string root_of(const Episode& episode) { return "/v2/" + std::to_string(episode.number); }

  /// A long listing comes only as JSON. The names of in-order keys are left out, as in the model.
  static std::string text_of(const server::Reply& reply) {
    if (const auto* error = std::get_if<v2::Error>(&reply.body))
      return error->code == v2::kNoSpaceCode ? kResultNone : std::to_string(error->code);
    std::istringstream json(reply.encoded.empty() ? server::encode_event(*std::get<v2::EventPtr>(reply.body))
                                                  : reply.encoded.to_string());
    std::string text;
    for (std::string word; std::getline(json, word, '"');) {
      if (word != "action" && word != "key" && word != "value") continue;
      std::getline(json.ignore(2), word, '"');
      text += (text.empty() ? "" : " ") + word.substr(0, word.find("0000000000"));
    }
    return text;
  }

  Call draw(Episode& episode) override {
    Random& random = world_.random;
    const std::string root = root_of(episode);
    const std::string file = root + std::array{"/a", "/d/x", "/d/y"}[random.below(3)];
    ++calls_;
    if (random.chance(1, 3)) return read({random.chance(1, 2) ? file : root, random.chance(3, 4), true});
    v2::WriteRequest request =
        random.chance(1, 5) ? draw_for_directory(root + "/d") : draw_for_file(episode, file);
    if (request.method == TreeModel::Method::kDelete) return write(episode, request);
    if (!request.dir && !request.refresh) request.value = Bytes("v" + std::to_string(calls_));
    if (request.refresh || random.chance(1, 4)) {
      request.ttl_s = random.between(1, world_.profile.long_ttls ? 10 : 2);
      add_timer(episode, Duration::seconds(*request.ttl_s),
                [number = calls_](TreeModel& tree) { tree.expire(number); });
    }
    return write(episode, request);
  }

  v2::WriteRequest draw_for_directory(const std::string& path) {
    if (world_.random.chance(1, 3)) return {.method = TreeModel::Method::kPost, .path = path};
    if (world_.random.chance(1, 2)) return {.path = path, .dir = true, .prev_exist = false};
    return {.method = TreeModel::Method::kDelete,
            .path = path,
            .dir = true,
            .recursive = world_.random.chance(1, 2)};
  }

  v2::WriteRequest draw_for_file(Episode& episode, const std::string& path) {
    Random& random = world_.random;
    if (random.chance(1, 10)) return {.path = path, .refresh = true, .prev_exist = true};
    if (random.chance(1, 4)) return {.path = path, .prev_exist = random.chance(1, 2)};
    v2::WriteRequest request{.path = path};
    if (random.chance(1, 5)) request.method = TreeModel::Method::kDelete;
    if (random.chance(1, 3)) request.prev_value = "v" + std::to_string(episode.known[path]);
    if (random.chance(1, 3)) request.prev_index = episode.known[path];
    return request;
  }

  Call write(Episode& episode, v2::WriteRequest request) {
    Call call;
    call.text = std::array{"PUT ", "POST ", "DELETE "}[static_cast<size_t>(request.method)] + request.path +
                " by call " + std::to_string(calls_);
    if (request.prev_exist) call.text += *request.prev_exist ? " if it exists" : " if it is missing";
    if (request.prev_value) call.text += " if it is " + *request.prev_value;
    if (request.prev_index != 0) call.text += " if it is by call " + std::to_string(request.prev_index);
    call.model = [request, number = calls_](TreeModel& tree) { return tree.write(request, number); };
    request.prev_index = index_of_call_[request.prev_index];
    call.make = [request](server::Call caller) { return server::V2Write{caller, request}; };
    call.show = [this, &episode, request, number = calls_](const server::Reply& reply) {
      if (const auto* event = std::get_if<v2::EventPtr>(&reply.body)) {
        episode.known[request.path] = number;
        index_of_call_[number] = (*event)->node.modified_index;
        if (!request.refresh) learn(reply);
      } else {
        world_.counters.add("v2 conditions failed");
      }
      return text_of(reply);
    };
    return call;
  }

  static Call read(const v2::ReadRequest& request) {
    Call call;
    call.text = "GET " + request.path;
    call.reads_only = true;
    call.model = [request](TreeModel& tree) { return tree.read(request); };
    call.make = [request](server::Call caller) { return server::V2Read{caller, request}; };
    call.show = text_of;
    return call;
  }

  std::vector<Call> last_calls(Episode& episode) override { return {read({root_of(episode), true, true})}; }

  /// The writer and all watchers must get the same event for an index.
  void learn(const server::Reply& reply) {
    const std::string text = text_of(reply);
    const auto known =
        events_.try_emplace(std::get<v2::EventPtr>(reply.body)->node.modified_index, text).first;
    NODE_REQUIRE(known->second == text, property::kV2Watch, "index", known->first, "is", known->second, "and",
                 text);
  }

  void watch(Watcher& watcher) {
    const auto make = [&](server::Call caller) {
      return server::V2Watch{caller, {"/v2", true, watcher.is_stream, watcher.next}};
    };
    world_.port->call(world_.port->pick_reachable(), make, [this, &watcher](const server::Reply* reply) {
      const auto* event = reply == nullptr ? nullptr : std::get_if<v2::EventPtr>(&reply->body);
      if (event != nullptr) {
        const uint64_t index = (*event)->node.modified_index;
        NODE_REQUIRE(index >= watcher.next && !(*event)->refresh, property::kV2Watch, "index", index,
                     "comes when the next is", watcher.next);
        learn(*reply);
        watcher.next = index + 1;
        ++watcher.events;
        world_.counters.add((*event)->action == v2::Action::kExpire ? "v2 expiries watched"
                                                                    : "v2 writes watched");
      }
      if (reply == nullptr || reply->final)
        world_.scheduler.after(Duration::millis(event != nullptr ? 1 : 100),
                               [this, &watcher] { watch(watcher); });
    });
  }

  uint64_t calls_ = 0;
  std::map<uint64_t, uint64_t> index_of_call_;
  /// By index. All episodes together have fewer than the 1000 events that members keep.
  std::map<uint64_t, std::string> events_;
  std::array<Watcher, 2> watchers_{Watcher{true, 1, 0}, Watcher{false, 1, 0}};
};

}  // namespace

std::unique_ptr<Workload> make_v2_workload(World& world) {
  return std::make_unique<V2Workload>(world);
}

}  // namespace rallypoint::node_sim

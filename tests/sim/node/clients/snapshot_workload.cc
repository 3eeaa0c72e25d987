// Clients save snapshots at the same time. They read slowly, and some leave in the middle.
// Each complete file is checked and loaded. Its state must be the cluster's state at its index, and no older
// than what the member had applied when it was asked.
#include "storage/backup/backup.h"
#include "storage/fs/memory_file_system.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/workload.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/node.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::node_sim {
namespace {

class SnapshotWorkload final : public Workload {
 public:
  explicit SnapshotWorkload(World& world) : world_(world) {}

  void start() override {
    for (Reader& reader : readers_) save_later(reader);
  }

  void finish() override {
    for (const Reader& reader : readers_)
      world_.until("a saved snapshot", Duration::seconds(60), [&] { return reader.is_done; });
  }

 private:
  struct Reader {
    uint64_t token = 0;
    Index applied;  ///< by the member, before the call
    int64_t oldest_served = 0;
    std::string file;
    bool is_done = false;  ///< it has saved a snapshot after healing
  };

  void save_later(Reader& reader) {
    world_.scheduler.after(world_.between({}, Duration::seconds(3)), [this, &reader] {
      const SimNode& member = world_.node(world_.port->pick_reachable());
      reader = {.applied = member.is_up() ? member.machine().applied().index : Index(),
                .oldest_served = member.oldest_served()};
      reader.token = world_.port->call(
          member.index(), [](server::Call call) { return server::V3Snapshot{call}; },
          [this, &reader](const server::Reply* reply) { receive(reader, reply); });
    });
  }

  void receive(Reader& reader, const server::Reply* reply) {
    if (judge(reply) != Result3::kAnswer) return save_later(reader);
    reader.file += parse<etcdserverpb::SnapshotResponse>(*reply).blob();
    if (reply->final) {
      check(reader);
      reader.is_done = world_.calm;
      if (!reader.is_done) save_later(reader);
    } else if (!world_.calm && world_.random.chance(1, 6)) {
      world_.counters.add("snapshot streams abandoned");
      world_.port->hang_up(reader.token);
      save_later(reader);
    } else {
      world_.scheduler.after(world_.between({}, Duration::seconds(1)), [this, token = reader.token] {
        world_.port->more(token, [](server::Call call) { return server::V3More{call}; });
      });
    }
  }

  void check(const Reader& reader) const {
    const std::string path = "backups/saved";
    storage::MemoryFileSystem files;
    RALLY_CHECK(files.create_directories("backups").is_ok());
    files.set_contents(path, reader.file);
    const auto engine = std::make_shared<storage::MemoryEngine>();
    const auto loaded = storage::load_backup(files, path, *engine);
    NODE_REQUIRE(loaded.is_ok(), property::kSavedSnapshot, loaded.status());
    const auto machine = server::StateMachine::open(engine, {});
    NODE_REQUIRE(machine.is_ok(), property::kSavedSnapshot, machine.status());
    const Index index = (*machine)->applied().index;
    NODE_REQUIRE(index == loaded->point.index && index >= reader.applied, property::kSavedSnapshot,
                 "its state has index", index, "its head", loaded->point.index, "and the member had",
                 reader.applied);
    world_.history->check_at_least((*machine)->v3().keyspace().revision(), reader.oldest_served,
                                   "a snapshot at");
    world_.history->check_copy(**machine);
    world_.counters.add("snapshot streams saved");
  }

  World& world_;
  std::vector<Reader> readers_ = std::vector<Reader>(3);
};

}  // namespace

std::unique_ptr<Workload> make_snapshot_workload(World& world) {
  return std::make_unique<SnapshotWorkload>(world);
}

}  // namespace rallypoint::node_sim

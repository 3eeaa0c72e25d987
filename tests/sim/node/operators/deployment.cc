#include "tests/sim/node/operators/deployment.h"

#include <numeric>

#include "server/common/system/checked_file.h"
#include "server/coordination/cluster_info.h"

namespace rallypoint::node_sim::operators {
namespace {

unsigned draw_size(Random& random) {
  constexpr unsigned kSizes[] = {1, 1, 2, 3, 3, 3, 3, 5};
  return kSizes[random.below(std::size(kSizes))];
}

std::string initial_cluster_of(const Site& site, size_t machines) {
  std::string text = "--initial-cluster=";
  for (size_t i = 0; i < machines; ++i)
    text += (i == 0 ? "" : ",") + name_of(i) + "=http://" + site.address_of(i);
  return text;
}

}  // namespace

Deployment::Deployment(Site& site)
    : has_size_file(site.world.random.chance(1, 2)),
      wanted_size(draw_size(site.world.random)),
      site_(site),
      has_spares_(has_size_file && site.world.random.chance(1, 2)),
      listed_(has_size_file                    ? 3
              : site.world.random.chance(1, 3) ? 1
                                               : wanted_size) {}

void Deployment::install(const Backup* backup) {
  is_as_installed = true;
  has_restore_from_ = false;
  for (size_t i = 0; i < kServers; ++i) {
    machine(i).stop(Machine::Stop::kKill);
    machine(i).wipe();
    machine(i).write_size_file(wanted_size);
    give_first_options(i);
    if (backup != nullptr && (i < founders() || (has_size_file && is_wanted(i)))) restore(i, *backup);
    if (is_wanted(i) || i < founders()) machine(i).start();
  }
}

size_t Deployment::founders() const {
  return has_size_file ? std::min<size_t>(listed_, wanted_size) : listed_;
}

void Deployment::set_command_line(size_t index, const std::vector<std::string>& own) {
  std::vector<std::string> arguments = {
      "--name=" + name_of(index), std::string("--data-dir=") + kDataDir,
      "--listen-peer-urls=http://0.0.0.0:" + std::to_string(site_.port_numbers[index]),
      "--initial-advertise-peer-urls=http://" + site_.address_of(index), "--allow-join"};
  if (has_size_file) arguments.emplace_back("--wanted-size-file=size");
  if (has_restore_from_) arguments.emplace_back("--restore-from=backups");
  arguments.insert(arguments.end(), own.begin(), own.end());
  site_.say(index, "gets the options ", own.back());
  machine(index).set_command_line(arguments);
}

void Deployment::give_first_options(size_t index) {
  if (!has_size_file && index < listed_) return set_command_line(index, {initial_cluster_of(site_, listed_)});
  std::vector<size_t> first(listed_);
  std::iota(first.begin(), first.end(), 0);
  give_join(index, first);
}

void Deployment::give_existing_state(size_t index) {
  set_command_line(index, {initial_cluster_of(site_, kServers), "--initial-cluster-state=existing"});
}

void Deployment::give_join(size_t index, const std::vector<size_t>& peers) {
  std::string option = "--join=";
  for (const size_t peer : peers) option += (peer == peers.front() ? "" : ",") + site_.address_of(peer);
  set_command_line(index, {option});
}

void Deployment::move(size_t index, uint16_t port) {
  site_.say(index, "moves to the port ", port);
  site_.port_numbers[index] = port;
  for (size_t i = 0; i < kServers; ++i) give_first_options(i);
}

void Deployment::restore(size_t index, const Backup& backup) {
  site_.say(index, "gets the backup of index ", backup.point.index);
  machine(index).wipe();
  const Status restored = machine(index).volume().restore(backup, machine(index).options(),
                                                          DirectoryId(site_.world.random.next() | 1));
  RALLY_CHECK(restored.is_ok(), "status", restored);
}

void Deployment::request(size_t index, server::OperatorRequest::Kind kind, const std::string& file) {
  Volume& volume = machine(index).volume();
  const auto identity = server::read_member_identity(volume, kDataDir);
  if (!identity.is_ok() && machine(index).member() == nullptr) return;
  const server::OperatorRequest request{kind, identity.is_ok() ? identity->cluster_id : 0, 0, file};
  site_.say(index, "gets ", request.command(), ": ", request.text());
  is_as_installed = false;
  if (!file.empty()) site_.checker->on_backup_named(index);
  (void)machine(index).survives(
      server::write_checked_file(volume, kDataDir, server::kRecoverFile, request.text()));
}

void Deployment::give_restore_from() {
  has_restore_from_ = true;
  is_as_installed = false;
  for (size_t i = 0; i < kServers; ++i) {
    server::Options options = machine(i).options();
    options.restore_from = "backups";
    machine(i).set_options(std::move(options));
  }
}

bool Deployment::remove_surplus(Member& leader) const {
  const raft::Membership& membership = leader.state().applied().membership;
  const pb::ClusterInfo info = server::cluster_info_of(membership);
  for (const auto& member : info.members()) {
    const size_t index = machine_of(member.peer_urls(0));
    if (is_wanted(index)) continue;
    // A process that has not got the data yet would ask to join again.
    if (!raft::is_voter(membership, NodeId(member.id()))) machine(index).stop(Machine::Stop::kKill);
    leader.remove_member(NodeId(member.id()));
    return true;
  }
  return false;
}

std::vector<Machine*> Deployment::leaders() const {
  std::vector<Machine*> leaders;
  for (size_t i = 0; i < kServers; ++i)
    if (machine(i).cluster_id() != 0 && machine(i).member()->is_leader()) leaders.push_back(&machine(i));
  return leaders;
}

}  // namespace rallypoint::node_sim::operators

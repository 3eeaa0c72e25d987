// Deployment: how the operator runs the cluster, and the commands that both mistakes and repairs use.
//
// With a size file, all machines have one command line, which names the first three. Without it, the founders
// have --initial-cluster, the others have --join, and the operator shrinks the cluster with `member remove`.
// A single founder knows no peers.
#pragma once

#include <string>
#include <vector>

#include "tests/sim/node/operators/machine.h"

namespace rallypoint::node_sim::operators {

class Deployment {
 public:
  explicit Deployment(Site& site);

  /// Empties all machines, gives them their first options, and starts those that are wanted. With a backup,
  /// the founders restore it.
  void install(const Backup* backup);
  void give_first_options(size_t machine);
  /// etcd's options for a member that was added.
  void give_existing_state(size_t machine);
  void give_join(size_t machine, const std::vector<size_t>& peers);
  /// Gives a stopped machine another peer port, and all machines their first options with that port.
  void move(size_t machine, uint16_t port);
  void restore(size_t machine, const Backup& backup);
  /// Leaves the file as `recover`, `retire` and `revive` do. The member makes its own checks.
  void request(size_t machine, server::OperatorRequest::Kind kind, const std::string& file = {});
  /// Adds --restore-from to all command lines, where it stays until install().
  void give_restore_from();
  /// Asks the leader to remove one member that is not wanted. Returns false if there is none.
  bool remove_surplus(Member& leader) const;

  [[nodiscard]] Machine& machine(size_t index) const { return *site_.machines[index]; }
  [[nodiscard]] bool is_wanted(size_t machine) const { return machine < wanted_size || has_spares_; }
  [[nodiscard]] size_t founders() const;
  /// The machines that lead some cluster, without clones.
  [[nodiscard]] std::vector<Machine*> leaders() const;

  const bool has_size_file;
  unsigned wanted_size;
  /// False once the operator has lost, mixed up or abandoned a directory since install().
  bool is_as_installed = true;

 private:
  void set_command_line(size_t machine, const std::vector<std::string>& own);

  Site& site_;
  const bool has_spares_;  ///< Machines beyond the wanted size run too.
  bool has_restore_from_ = false;
  const size_t listed_;  ///< so many machines are named in the first options
};

}  // namespace rallypoint::node_sim::operators

// Machine: a volume, a command line, and a service manager that restarts the process after a failure. The
// process is the real Lifecycle, driven as server::Supervisor and main() drive it. Where those block, this
// class waits for the scheduler. Surveys travel over the Network.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "server/lifecycle/startup/lifecycle.h"
#include "tests/sim/node/operators/member.h"
#include "tests/sim/node/operators/volume.h"

namespace rallypoint::node_sim::operators {

class Machine final : private server::Clock {
 public:
  enum class Stop : uint8_t { kSignal, kKill, kPowerLoss };

  Machine(Site& site, size_t index);

  // For the operator.
  /// Counts from the next process on.
  void set_command_line(const std::vector<std::string>& arguments);
  void set_options(server::Options options) { options_ = std::move(options); }
  void write_size_file(unsigned size) { size_file_ = size; }
  /// From now on, the service manager keeps a process running.
  void start();
  /// Until start(). Only after kSignal may the process run a little longer.
  void stop(Stop how);
  /// Kills the process, and returns the former volume. A new process follows if the machine was started.
  std::unique_ptr<Volume> change_volume(std::unique_ptr<Volume> volume);
  void wipe();
  /// Its folder of scheduled backups is on another disk, which is never lost.
  std::vector<std::shared_ptr<const Backup>> backups;

  [[nodiscard]] size_t index() const { return index_; }
  [[nodiscard]] const server::Options& options() const { return options_; }
  [[nodiscard]] unsigned size_file() const { return size_file_; }
  [[nodiscard]] bool is_started() const { return is_started_; }
  [[nodiscard]] Volume& volume() const { return *volume_; }
  /// Null while the ports are closed.
  [[nodiscard]] Member* member() const { return member_.get(); }
  /// 0 unless it runs as a member.
  [[nodiscard]] uint64_t cluster_id() const { return member_ == nullptr ? 0 : member_->cluster_id(); }
  /// What the process says about itself. It is empty while none runs.
  [[nodiscard]] pb::ClusterAnswer description() const;
  /// Empty while no process runs.
  [[nodiscard]] std::optional<Instant> running_since() const;
  /// The newest advice or error that an operator can read. A member with a leader usually has none.
  [[nodiscard]] const std::string& message() const { return message_; }
  [[nodiscard]] const server::Clock& clock() const { return *this; }

  // For its member.
  void on_news();
  void on_member_stopped();
  /// Call this after the process has used the disk. Returns false if a crash has ended it there.
  bool survives(const Status& status = Status::ok());

 private:
  using Verdict = server::Lifecycle::Verdict;
  using Then = std::function<void(const Verdict&)>;
  enum class Activity : uint8_t { kSleeping, kSurveying, kStoppingMember };
  struct Process {
    server::Options options;
    Instant began;
    std::unique_ptr<server::Lifecycle> lifecycle = {};
    unsigned wanted_size = 0;
    bool is_leaving = false;
    bool had_leader = false;  ///< when its last verdict came
  };

  [[nodiscard]] Instant monotonic() const override { return world_.now() + uptime_at_start_; }
  [[nodiscard]] uint64_t machine() const override { return boot_; }
  [[nodiscard]] int64_t wall_unix_ns() const override {
    return 1'700'000'000'000'000'000 + world_.now().us * 1000;
  }

  void launch();
  [[nodiscard]] std::vector<pb::BackupOffer> find_backups() const;
  Status restore(const std::string& file);
  void prepare();
  void ask_first(Duration pause);
  void run_member();
  void watch();
  void obey(const Verdict& verdict);
  void ask_peers(const Then& then);
  void send_questions(const server::Questions& questions, const std::shared_ptr<server::Survey>& survey);
  [[nodiscard]] Verdict update();
  void read_size_file();
  void fail(const Status& error);
  void end_process(bool loses_power);
  /// Replaces what the process was waiting for.
  void wait(Activity activity, Duration time, std::function<void()> next);
  void end_wait() { wait(activity_, {}, next_); }
  void note_message(const std::string& text);

  Site& site_;
  World& world_;
  const size_t index_;
  const Duration uptime_at_start_;
  uint64_t boot_;
  server::Options options_;
  unsigned size_file_ = 0;
  std::unique_ptr<Volume> volume_;
  bool is_started_ = false;
  std::string message_;

  std::unique_ptr<Process> process_;
  std::shared_ptr<Member> member_;
  Activity activity_ = Activity::kSleeping;
  std::function<void()> next_;
  uint64_t waits_ = 0;
};

}  // namespace rallypoint::node_sim::operators

// Doctor: runs the examinations of one member (server/doctor/examinations.h) on its own thread.
//
// It reads /proc and the data directory's file system, which may block, and it must answer while the node
// loop waits for a disk. So it uses only the published ClusterView and the links to the peers. For the same
// reason it is this thread that looks at the disk and the certificates for the metrics.
//
// Node owns it. Any thread may call examine(), receive() and files(); they never block.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>

#include "server/common/config/options.h"
#include "server/common/protocol/api.h"
#include "server/common/system/clock.h"
#include "server/common/threads/mailbox.h"
#include "server/common/tls/member_tls.h"

namespace rallypoint::server {

class Examinations;
class RpcTable;
struct HttpCounters;

/// What a member's report is made from. All of it must be valid while the Doctor runs.
struct ReportSources {
  const Options& options;
  const Backend& backend;
  const Clock& clock;
  MemberTls tls;
  const HttpCounters* counters = nullptr;  ///< These two are null without a client port.
  const RpcTable* rpcs = nullptr;
};

class Doctor {
 public:
  using Send = std::function<void(NodeId to, Bytes message)>;

  Doctor(ReportSources sources, Send send) : sources_(std::move(sources)), send_(std::move(send)) {}
  ~Doctor() { stop(); }

  /// Call it before start().
  void set_client_port(const HttpCounters& counters, const RpcTable& rpcs);
  void start();
  /// Open calls get no reply.
  void stop();

  /// Replies with the encoded ExamineResponse, or with a Status.
  void examine(const Call& call, Bytes request);
  void receive(NodeId from, Bytes message);
  /// Null until shortly after start().
  [[nodiscard]] std::shared_ptr<const FilesView> files() const;

 private:
  using Task = std::function<void(Examinations&)>;  ///< An empty one ends the thread.
  /// Further calls fail, and further messages are dropped.
  static constexpr size_t kTasksMax = 1024;

  bool post(Task task);
  void run();
  void update_files();

  ReportSources sources_;
  const Send send_;
  Mailbox<Task> mailbox_;
  std::atomic<size_t> waiting_tasks_ = 0;
  mutable std::mutex files_mutex_;
  std::shared_ptr<const FilesView> files_;  ///< guarded by files_mutex_
  std::thread thread_;
};

}  // namespace rallypoint::server

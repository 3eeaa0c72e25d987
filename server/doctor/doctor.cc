#include "server/doctor/doctor.h"

#include <pthread.h>

#include <algorithm>
#include <chrono>

#include "server/doctor/examinations.h"
#include "server/doctor/own_report.h"

#include "server/common/config/cluster_options.h"

namespace rallypoint::server {
namespace {

/// During an examination, the view is read at this interval to notice progress and broken links.
constexpr Duration kExaminationPoll = Duration::millis(10);
/// Reports cover the syncs of the last one to two of these periods, so old syncs hide no slow disk.
constexpr Duration kSyncPeriod = Duration::seconds(300);
/// The metrics about the disk and the certificates are at most this old.
constexpr Duration kFilesPeriod = Duration::seconds(3);

void reply_to_examination(const Call& call, const Result<v1::ExamineResponse>& result) {
  std::vector<Reply> replies(1);
  replies[0].token = call.token;
  if (result.is_ok())
    replies[0].body = Bytes(result->SerializeAsString());
  else
    replies[0].body = result.status();
  call.sink->deliver(std::move(replies));
}

}  // namespace

void Doctor::set_client_port(const HttpCounters& counters, const RpcTable& rpcs) {
  sources_.counters = &counters;
  sources_.rpcs = &rpcs;
}

void Doctor::start() {
  thread_ = std::thread([this] { run(); });
  pthread_setname_np(thread_.native_handle(), "doctor");
}

void Doctor::stop() {
  if (!thread_.joinable()) return;
  mailbox_.post(nullptr);
  thread_.join();
}

bool Doctor::post(Task task) {
  if (waiting_tasks_ >= kTasksMax) return false;
  ++waiting_tasks_;
  mailbox_.post(std::move(task));
  return true;
}

void Doctor::examine(const Call& call, Bytes request) {
  const bool is_posted = post([call, bytes = std::move(request)](Examinations& examinations) {
    v1::ExamineRequest parsed;
    if (!parsed.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
      return reply_to_examination(call, Status::internal("grpc: error unmarshalling request: malformed " +
                                                         std::string(parsed.GetTypeName())));
    examinations.examine(std::move(parsed), [call](const Result<v1::ExamineResponse>& result) {
      reply_to_examination(call, result);
    });
  });
  if (!is_posted)
    reply_to_examination(call, Status::resource_exhausted("rallypoint: too many examinations are waiting; "
                                                          "check this member's disk, or ask another one"));
}

void Doctor::receive(NodeId from, Bytes message) {
  post([from, bytes = std::move(message)](Examinations& examinations) {
    pb::DoctorMessage parsed;
    if (parsed.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
      examinations.receive(from.value(), parsed);
  });
}

std::shared_ptr<const FilesView> Doctor::files() const {
  const std::lock_guard lock(files_mutex_);
  return files_;
}

void Doctor::update_files() {
  auto files = std::make_shared<const FilesView>(look_at_files(sources_));
  const std::lock_guard lock(files_mutex_);
  files_ = std::move(files);
}

void Doctor::run() {
  const Clock& clock = sources_.clock;
  Histogram::Picture syncs_before_last_period, syncs_before_this_period;
  Instant period_end = clock.monotonic() + kSyncPeriod;
  Examinations examinations(
      {.now = [&] { return Examinations::Time{clock.monotonic(), clock.wall_unix_ns() / 1000}; },
       .view = [&] { return sources_.backend.cluster_view(); },
       .send =
           [&](uint64_t to, const pb::DoctorMessage& message) {
             send_(NodeId(to), Bytes(message.SerializeAsString()));
           },
       .describe = [&](const ClusterView& view,
                       bool bundle) { return own_report(sources_, view, syncs_before_last_period, bundle); },
       .wanted_size = [&] { return read_wanted_size(sources_.options); }},
      static_cast<uint64_t>(clock.wall_unix_ns()));
  Instant files_due = clock.monotonic();
  while (true) {
    if (files_due <= clock.monotonic()) {
      update_files();
      files_due = clock.monotonic() + kFilesPeriod;
    }
    const Duration wait = examinations.is_busy()
                              ? kExaminationPoll
                              : std::min(Examinations::kObservationPeriod, files_due - clock.monotonic());
    const auto until = std::chrono::steady_clock::now() + std::chrono::microseconds(wait.us);
    for (const Task& task : mailbox_.take_until(until)) {
      if (!task) return;
      --waiting_tasks_;
      task(examinations);
    }
    examinations.advance();
    if (clock.monotonic() < period_end) continue;
    period_end = clock.monotonic() + kSyncPeriod;
    syncs_before_last_period =
        std::exchange(syncs_before_this_period, sources_.backend.cluster_view().wal_syncs);
  }
}

}  // namespace rallypoint::server

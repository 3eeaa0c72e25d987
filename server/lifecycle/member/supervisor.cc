#include "server/lifecycle/member/supervisor.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <algorithm>
#include <ctime>
#include <utility>

#include "server/common/config/cluster_options.h"
#include "server/common/config/embedded.h"
#include "server/common/system/clock.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/state_engine.h"
#include "server/lifecycle/founding/peer_questions.h"
#include "server/lifecycle/member/disk_watcher.h"
#include "server/lifecycle/recovery/backup_finder.h"
#include "server/lifecycle/recovery/restore.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {
namespace {

/// The longest time between two reads of --wanted-size-file.
constexpr Duration kSizeFilePeriod = Duration::millis(250);

Lifecycle::Tools real_tools(storage::FileSystem& fs, const Options& options, std::string join_secret) {
  MemoryPlan plan{options.memory_bytes};
  if (is_embedded(options)) plan.memtable_bytes = kEmbeddedFileBytes;
  Storage kept{state_engine_opener(plan.block_cache_bytes, plan.memtable_bytes)};
  kept.state.v3.keyspace.cache_bytes_max = plan.row_cache_bytes;
  if (is_embedded(options)) kept.log.segment_bytes = kEmbeddedFileBytes;
  kept.log.segment_bytes =
      std::min(kept.log.segment_bytes, storage::DiskBudget::of(fs, options.data_dir).log_segment_bytes_max());
  const auto open_guard = [&fs, data_dir = options.data_dir]() -> Result<std::unique_ptr<ApplyGuard>> {
    auto guard = CrashGuard::open(fs, data_dir);
    if (!guard.is_ok()) return guard.status();
    return std::unique_ptr<ApplyGuard>(std::move(*guard));
  };
  return {std::move(kept),
          random_id,
          leads_to_same_port,
          open_guard,
          std::move(join_secret),
          [] { return std::time(nullptr); },
          [finder = std::make_shared<BackupFinder>(fs, options)] { return finder->find(); },
          [&options, &fs](const std::string& file) { return restore_at_start(options, fs, file); },
          [] { return SystemClock().wall_unix_ns() / 1000; }};
}

/// An embedded and an ordinary member take each other as silent.
Survey without_other_kind(Survey survey, bool is_asker_embedded) {
  const uint64_t embedded_token = hash_of(std::string(kEmbeddedToken));
  for (PeerAnswer& one : survey) {
    if (!one.status.is_ok() || (one.answer.token() == embedded_token) == is_asker_embedded) continue;
    one.answer.Clear();
    one.status = Status::unavailable(
        one.url + (is_asker_embedded ? " belongs to a cluster that is not embedded"
                                     : " belongs to a member that is embedded in a training job"));
  }
  return survey;
}

}  // namespace

Supervisor::Supervisor(const Options& options, storage::FileSystem& fs, const MemberTls& tls,
                       const sigset_t& stop_signals, std::string join_secret)
    : options_(options),
      tls_(tls),
      join_secret_(std::move(join_secret)),
      lifecycle_(options, fs, real_tools(fs, options, join_secret_)),
      signals_(::signalfd(-1, &stop_signals, SFD_CLOEXEC | SFD_NONBLOCK)),
      wakeups_(::eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) {
  RALLY_CHECK(signals_ >= 0 && wakeups_ >= 0, "errno", errno);
  release_spare_file_if_needed(options.data_dir);
  if (is_embedded(options)) hold_room_in_spare_file(options.data_dir);
  read_size();
}

Supervisor::~Supervisor() {
  ::close(signals_);
  ::close(wakeups_);
}

NodeSurroundings Supervisor::surroundings() const {
  const bool has_tls = std::ranges::any_of(options_.listen_peer_urls, &Url::is_tls);
  return {tls_,
          lifecycle_.description(),
          lifecycle_.advice(),
          {options_.allow_join, has_tls, join_secret_, !options_.peer_tls.settings.ca_file.empty()},
          wanted_size_,
          [wakeups = wakeups_] { ::eventfd_write(wakeups, 1); }};
}

bool Supervisor::sleep(Duration time) {
  pollfd files[] = {{signals_, POLLIN, 0}, {wakeups_, POLLIN, 0}};
  if (signal_number_ == 0) ::poll(files, std::size(files), static_cast<int>(time.us / 1000));
  eventfd_t ignored = 0;
  if (files[1].revents != 0) ::eventfd_read(wakeups_, &ignored);
  if (signalfd_siginfo info = {};
      files[0].revents != 0 && ::read(signals_, &info, sizeof info) == sizeof info)
    signal_number_ = static_cast<int>(info.ssi_signo);
  return signal_number_ != 0;
}

/// A file is often empty for a moment while it is written. The last good size stays in force.
bool Supervisor::read_size() {
  const Result<unsigned> size = read_wanted_size(options_);
  if (std::exchange(size_error_, size.status()) != size.status() && !size.is_ok())
    log_warning(wanted_size_ != 0 ? "the wanted size stays as it is"
                                  : "this member has no wanted size until its file is corrected",
                {{"size", wanted_size_}, {"error", size.status()}});
  if (!size.is_ok() || *size == wanted_size_) return false;
  log_info(wanted_size_ != 0 ? "the wanted size has changed" : "the wanted size is known", {{"size", *size}});
  lifecycle_.set_wanted_size(wanted_size_ = *size);
  return true;
}

Lifecycle::Verdict Supervisor::ask_peers() {
  const std::optional<Questions> questions = lifecycle_.questions(clock_.monotonic());
  if (!questions) return {};
  const auto should_give_up = [this] { return sleep({}) || (node_ != nullptr && node_->must_stop()); };
  const Survey survey =
      without_other_kind(take_survey(*questions, tls_, should_give_up), is_embedded(options_));
  if (should_give_up()) return {};
  // A survey takes time, in which the member may have got a leader or its first entries.
  if (node_ != nullptr) {
    Lifecycle::Verdict verdict = lifecycle_.update(node_->report(), node_->take_news(), clock_.monotonic());
    if (verdict.kind != Lifecycle::Verdict::Kind::kGoOn) return verdict;
  }
  return lifecycle_.judge(survey, clock_.monotonic());
}

Result<Bootstrapped> Supervisor::prepare_node() {
  using Kind = Lifecycle::Verdict::Kind;
  for (;;) {
    RALLY_RETURN_IF_ERROR(lifecycle_.finish());
    RALLY_RETURN_IF_ERROR(lifecycle_.load(clock_.monotonic()));
    Lifecycle::Verdict verdict;
    for (Duration pause; verdict.kind == Kind::kGoOn && lifecycle_.asks_first(clock_.monotonic());
         pause = lifecycle_.pause(clock_.monotonic())) {
      if (sleep(pause)) return Status(Code::kCancelled, "a signal has stopped the start");
      read_size();
      verdict = ask_peers();
    }
    if (verdict.kind == Kind::kGoOn) return lifecycle_.take_node();
    if (verdict.kind == Kind::kFail) return verdict.error;
  }
}

Lifecycle::Verdict Supervisor::watch(Node& node) {
  using Kind = Lifecycle::Verdict::Kind;
  node_ = &node;
  Lifecycle::Verdict verdict;
  for (Duration pause; verdict.kind == Kind::kGoOn;) {
    if (sleep(pause)) {
      verdict.kind = Kind::kLeave;
      break;
    }
    if (read_size()) node.set_wanted_size(wanted_size_);
    verdict = lifecycle_.update(node.report(), node.take_news(), clock_.monotonic());
    if (Status error = node.lack_of_room(); verdict.kind == Kind::kGoOn && !error.is_ok())
      verdict = {Kind::kFail, std::move(error)};
    if (verdict.kind == Kind::kGoOn) verdict = ask_peers();
    if (verdict.kind == Kind::kGoOn)
      node.describe(lifecycle_.description(), lifecycle_.advice(), lifecycle_.cluster_id());
    pause = node.has_news() ? Duration() : lifecycle_.pause(clock_.monotonic());
    if (!options_.wanted_size_file.empty()) pause = std::min(pause, kSizeFilePeriod);
  }
  node_ = nullptr;
  return verdict;
}

void Supervisor::take_last_news(Node& node) {
  (void)lifecycle_.update(node.report(), node.take_news(), clock_.monotonic());
}

}  // namespace rallypoint::server

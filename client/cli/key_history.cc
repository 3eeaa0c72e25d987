#include "client/cli/key_history.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <functional>
#include <optional>
#include <sstream>
#include <utility>

#include "client/cli/watching.h"
#include "raft/base/known_texts.h"

namespace rallypoint::client::cli {
namespace {

constexpr int64_t kHistoryWindowFirst = 256;
constexpr int64_t kHistoryWindowGrowth = 8;
/// A search ends after this many revisions and says where to continue.
constexpr int64_t kHistoryRevisionsMax = 1'000'000;
constexpr size_t kHistoryValueBytesMax = 256;
/// etcd drops a progress request while the watch is behind, so it is repeated.
constexpr Duration kHistoryAskInterval = Duration::millis(50);
/// etcd serves a watch that is behind every 100 ms.
constexpr Duration kHistoryQuietTime = Duration::millis(700);
/// The search fails if a watch neither delivers nor catches up for this long.
constexpr Duration kHistorySilenceMax = Duration::seconds(60);

/// Older releases of etcd answer a progress request at once, even if the watch is behind.
bool has_reliable_progress(Session& session) {
  const auto status = session.call(kStatus, {});
  if (!status.is_ok()) return false;
  std::array<int, 3> version{};
  char dot = 0;
  std::istringstream(status->version()) >> version[0] >> dot >> version[1] >> dot >> version[2];
  return version >= std::array{3, 5, 13} ||
         (version >= std::array{3, 4, 31} && version < std::array{3, 5, 0});
}

Result<pb::RangeResponse> count_keys_at(Session& session, const HistoryQuery& query, int64_t revision) {
  pb::RangeRequest request;
  request.set_key(query.key);
  request.set_range_end(query.range_end);
  request.set_revision(revision);
  request.set_count_only(true);
  return session.call(kRange, request);
}

/// Reads the revisions that follow `after`, up to and including `last`.
class HistoryWindow {
 public:
  HistoryWindow(Session& session, const HistoryQuery& query, int64_t after, int64_t last, size_t wanted)
      : session_(session), query_(query), after_(after), last_(last), wanted_(wanted) {}

  Status read(bool trusts_progress, Duration outage_max, const std::function<void()>& on_waiting) {
    Watching watching(
        session_, outage_max, [this](int64_t, const pb::WatchResponse& response) { on_response(response); },
        [this](const Status& status) { outage_ = {status, session_.channel().now()}; });
    pb::WatchCreateRequest create;
    create.set_key(query_.key);
    create.set_range_end(query_.range_end);
    create.set_start_revision(after_);  // A change can be undone only if the revision before it can be read.
    watching.add(std::move(create));
    const auto has_ended = [&] {
      return is_complete_ || watching.ended() || (trusts_progress && has_progress_);
    };
    for (watching.ask_progress(); !session_.run_until(has_ended, kHistoryAskInterval);
         watching.ask_progress()) {
      on_waiting();
      const Instant now = session_.channel().now();
      if (outage_ && now >= outage_->second + outage_max) return outage_->first;
      if (now >= heard_at_ + std::max(kHistorySilenceMax, outage_max))
        return Status::unavailable("the member does not send the history");
      if (has_progress_ && now >= heard_at_ + kHistoryQuietTime) RALLY_RETURN_IF_ERROR(compare_counts());
    }
    close_revision();
    return watching.failure().value_or(refusal_);
  }

  std::deque<RevisionSummary> revisions;  ///< The newest `wanted` ones, with the newest first.
  bool has_dropped = false;
  int64_t compacted = 0;   ///< If it is set, `after` is older and the result is incomplete.
  int64_t before_gap = 0;  ///< If it is set too, a restore has jumped from this revision to `compacted`.

 private:
  void on_response(const pb::WatchResponse& response) {
    outage_.reset();
    if (response.canceled()) {
      compacted = response.compact_revision();
      if (response.header().revision() < after_) before_gap = response.header().revision();
      if (compacted == 0)
        refusal_ = Status::failed_precondition(response.cancel_reason())
                       .with_reason(known_texts::watch_refusal(response.cancel_reason()).reason());
    } else if (response.events().empty()) {
      has_progress_ |= response.header().revision() >= last_;
    } else {
      for (const mvccpb::Event& event : response.events()) add(event);
      heard_at_ = session_.channel().now();
    }
  }

  void add(const mvccpb::Event& event) {
    const mvccpb::KeyValue& pair = event.kv();
    is_complete_ |= pair.mod_revision() >= last_;  // The events of a revision arrive in one response.
    if (pair.mod_revision() <= after_ || pair.mod_revision() > last_) return;
    if (pair.mod_revision() != open_.revision) {
      close_revision();
      open_.revision = pair.mod_revision();
      open_.first_key = pair.key();
      open_.value_start = pair.value().substr(0, kHistoryValueBytesMax);
    }
    ++(event.type() == mvccpb::Event::DELETE ? open_.deleted
       : pair.version() == 1                 ? open_.created
                                             : open_.updated);
  }

  void close_revision() {
    RevisionSummary summary = std::exchange(open_, {});
    growth_ += summary.created - summary.deleted;
    if (summary.keys() < query_.keys_min || (query_.only_deletes && summary.deleted == 0)) return;
    revisions.push_front(std::move(summary));
    if (revisions.size() <= wanted_) return;
    revisions.pop_back();
    has_dropped = true;
  }

  /// Without reliable progress, a quiet watch has caught up if its events explain the number of keys.
  Status compare_counts() {
    const Instant heard_before = heard_at_;
    const auto before = count_keys_at(session_, query_, after_);
    const auto then = count_keys_at(session_, query_, last_);
    if (before.status().code() == Code::kOutOfRange)
      return Status::ok();  // The watch will report the compaction.
    RALLY_RETURN_IF_ERROR(before.status());
    RALLY_RETURN_IF_ERROR(then.status());
    close_revision();
    is_complete_ |= heard_at_ == heard_before && then->count() - before->count() == growth_;
    return Status::ok();
  }

  Session& session_;
  const HistoryQuery& query_;
  const int64_t after_, last_;
  const size_t wanted_;
  RevisionSummary open_;
  int64_t growth_ = 0;  ///< Created minus deleted keys of the closed revisions.
  bool is_complete_ = false;
  bool has_progress_ = false;
  Instant heard_at_ = session_.channel().now();
  std::optional<std::pair<Status, Instant>> outage_;
  Status refusal_;
};

}  // namespace

Result<KeyHistory> read_key_history(Session& session, const HistoryQuery& query, Duration outage_max,
                                    ProgressLine& progress) {
  // Unlike a watch, this read is linearizable, and its refusals have their usual words.
  const auto current = count_keys_at(session, query, query.newest_revision);
  if (!current.is_ok()) return current.status();
  KeyHistory history;
  history.current_revision = current->header().revision();
  const bool trusts_progress = has_reliable_progress(session);
  const auto limit = static_cast<size_t>(query.limit);
  int64_t last = query.newest_revision > 0 ? query.newest_revision : history.current_revision;
  int64_t oldest = std::max<int64_t>(1, last - kHistoryRevisionsMax);  // Revision 1 has no change.
  int64_t before_gap = 0, after_gap = 0;  // They describe the next jump on the way back, once it is known.
  for (int64_t size = kHistoryWindowFirst; last > oldest && history.revisions.size() < limit;) {
    if (last == after_gap) {
      oldest = std::max({int64_t{1}, history.compacted, oldest - (after_gap - before_gap)});
      last = before_gap;
      after_gap = 0;
      continue;
    }
    const int64_t after = std::max({oldest, last - size, after_gap});
    HistoryWindow window(session, query, after, last, limit - history.revisions.size());
    RALLY_RETURN_IF_ERROR(window.read(trusts_progress, outage_max, [&] {
      progress.show(fmt::format("Searching revisions {} to {}", after + 1, last));
    }));
    if (window.compacted > 0) {
      if (window.compacted <= after) return Status::internal("the member reports a wrong compacted revision");
      before_gap = window.before_gap;
      if (before_gap > 0)
        after_gap = std::min(window.compacted, last);
      else
        oldest = history.compacted = window.compacted;
      continue;
    }
    history.revisions.insert(history.revisions.end(), window.revisions.begin(), window.revisions.end());
    last = window.has_dropped ? history.revisions.back().revision - 1 : after;
    size = std::min(size * kHistoryWindowGrowth, kHistoryRevisionsMax);
  }
  if (last > std::max<int64_t>(1, history.compacted)) {
    history.continue_at = last;
    history.compacted = 0;
  }
  return history;
}

}  // namespace rallypoint::client::cli

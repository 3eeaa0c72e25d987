// Scans: passes over many jobs, nodes or workers, which the calls of the service JobStatus need.
//
// A scan runs in slices, so that it never holds the node loop for long. It keeps names and no pointers into
// the state, which may change between two slices. Callers that need the same scan share it, while it runs and
// for a time that is proportional to its work. So polling costs a fixed share of a core whatever the number
// of callers, and a small cluster always gets fresh answers.
//
// Pure and single-threaded; nothing here is replicated. Each member has its own JobScans.
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/job/job_book.h"
#include "rendezvous/job_status.pb.h"

namespace rallypoint::rendezvous {

/// The state as one caller sees it during one slice.
struct JobsView {
  const JobBook& jobs;
  Instant now;  ///< cluster time, not before the last applied entry
  int64_t wall_us = 0;
  /// Equal for callers that may read the same jobs.
  std::string rights;
  /// Empty if the caller may read all jobs.
  std::function<bool(std::string_view)> filter;
  bool is_stale = false;  ///< see v1.AnswerTime
  /// Of this member. It is the same for all callers, so they can share scans.
  Compat compat = Compat::kNone;

  [[nodiscard]] bool may_read(std::string_view job) const { return !filter || filter(job); }
};

class JobScan {
 public:
  virtual ~JobScan() = default;
  /// Goes on while has_time(). Returns true when the scan is complete.
  virtual bool advance(const JobsView& view) = 0;
  /// True if the result stays right for as long as its version does.
  [[nodiscard]] virtual bool is_timeless() const { return false; }
  /// The rows that it keeps in memory.
  [[nodiscard]] virtual size_t rows() const { return 0; }

 protected:
  /// A unit of work is about 0.1 microseconds: one look at a row.
  void spend(size_t work) { work_ += work; }
  [[nodiscard]] bool has_time() const { return work_ < work_until_; }

 private:
  friend class JobScans;
  friend class ScanContext;

  std::string key_;
  uint64_t version_ = 0;
  Instant began_;
  Duration age_max_;
  size_t work_ = 0;
  size_t work_until_ = 0;
  bool is_done_ = false;
};

/// The scans that callers share.
class JobScans {
 public:
  /// Beyond either limit, the scan that was used longest ago is dropped.
  static constexpr size_t kScansMax = 128;
  static constexpr size_t kRowsMax = 500'000;
  /// A result is used for this long per unit of its work, which is 500 times what it took.
  static constexpr int64_t kReuseUsPerWork = 50;

  /// Call this when the state was replaced.
  void clear() { scans_.clear(); }
  /// All work that was done for callers so far.
  [[nodiscard]] uint64_t work() const { return work_; }

 private:
  friend class ScanContext;
  std::shared_ptr<JobScan> find(const std::string& key, uint64_t version, Instant now);
  void share(const std::shared_ptr<JobScan>& scan);

  std::list<std::shared_ptr<JobScan>> scans_;  ///< the last used first
  uint64_t work_ = 0;
  uint64_t listed_version_ = 0;
};

/// One slice of one call.
class ScanContext {
 public:
  /// The work of a slice. A scan that needs less is never shared.
  static constexpr size_t kSliceWork = 2000;
  using Held = std::vector<std::shared_ptr<JobScan>>;

  /// `held` keeps the call's scans from one slice to the next, so that the call ends whatever is dropped.
  ScanContext(const JobsView& view, JobScans& shared, Held& held)
      : view_(view), shared_(shared), held_(held) {}

  [[nodiscard]] const JobsView& view() const { return view_; }
  /// Returns the complete scan of that key, or null if it needs another slice. A shared scan is used if it
  /// has this version and is not too old. A new one is made of `arguments`. Each type needs its own keys.
  template <class Scan, class... Arguments>
  const Scan* scan(const std::string& key, uint64_t version, Duration age_max,
                   const Arguments&... arguments) {
    return static_cast<const Scan*>(
        run(key, version, age_max, [&] { return std::make_shared<Scan>(arguments...); }));
  }
  [[nodiscard]] v1::AnswerTime answer_time() const;
  /// JobBook::state_changes() when the newest list of jobs began.
  [[nodiscard]] uint64_t listed_version() const { return shared_.listed_version_; }
  void begin_list() { shared_.listed_version_ = view_.jobs.state_changes(); }

 private:
  const JobScan* run(const std::string& key, uint64_t version, Duration age_max,
                     const std::function<std::shared_ptr<JobScan>()>& make);

  const JobsView& view_;
  JobScans& shared_;
  Held& held_;
  size_t work_ = 0;
};

/// The encoded response, or nothing if the call needs another slice.
using SlicedAnswer = Result<std::optional<std::string>>;

inline SlicedAnswer needs_another_slice() {
  return std::optional<std::string>();
}

template <class Response>
SlicedAnswer sliced_answer(Response& response, const ScanContext& context) {
  *response.mutable_time() = context.answer_time();
  return std::optional(response.SerializeAsString());
}

}  // namespace rallypoint::rendezvous

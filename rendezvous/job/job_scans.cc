#include "rendezvous/job/job_scans.h"

#include <algorithm>
#include <cstdlib>

namespace rallypoint::rendezvous {

std::shared_ptr<JobScan> JobScans::find(const std::string& key, uint64_t version, Instant now) {
  const auto it = std::ranges::find_if(scans_, [&](const auto& scan) { return scan->key_ == key; });
  if (it == scans_.end()) return nullptr;
  const JobScan& scan = **it;
  const Duration earned = Duration::micros(static_cast<int64_t>(scan.work_) * kReuseUsPerWork);
  const Duration age_max = scan.is_done_ ? std::min(earned, scan.age_max_) : scan.age_max_;
  // A member's estimate of the cluster time goes back when a new leader has not counted an idle period.
  const bool is_outdated = std::abs((now - scan.began_).us) >= age_max.us;
  if (scan.version_ != version || (is_outdated && !scan.is_timeless())) {
    scans_.erase(it);
    return nullptr;
  }
  scans_.splice(scans_.begin(), scans_, it);
  return scans_.front();
}

void JobScans::share(const std::shared_ptr<JobScan>& scan) {
  const auto has_key = [&](const auto& other) { return other->key_ == scan->key_; };
  if (std::ranges::none_of(scans_, has_key)) scans_.push_front(scan);
  size_t rows = 0;
  for (const auto& kept : scans_) rows += kept->rows();
  for (; scans_.size() > kScansMax || (rows > kRowsMax && scans_.size() > 1); scans_.pop_back())
    rows -= scans_.back()->rows();
}

const JobScan* ScanContext::run(const std::string& key, uint64_t version, Duration age_max,
                                const std::function<std::shared_ptr<JobScan>()>& make) {
  const auto held = std::ranges::find_if(held_, [&](const auto& scan) { return scan->key_ == key; });
  std::shared_ptr<JobScan> scan = held != held_.end() ? *held : shared_.find(key, version, view_.now);
  if (scan == nullptr) {
    scan = make();
    scan->key_ = key;
    scan->version_ = version;
    scan->began_ = view_.now;
    scan->age_max_ = age_max;
  }
  if (held == held_.end()) held_.push_back(scan);
  if (scan->is_done_) return scan.get();

  const size_t before = scan->work_;
  scan->work_until_ = before + kSliceWork - std::min(work_, kSliceWork);
  scan->is_done_ = scan->advance(view_);
  work_ += scan->work_ - before;
  shared_.work_ += scan->work_ - before;
  if (scan->work_ >= kSliceWork && (before < kSliceWork || scan->is_done_)) shared_.share(scan);
  return scan->is_done_ ? scan.get() : nullptr;
}

v1::AnswerTime ScanContext::answer_time() const {
  v1::AnswerTime time;
  time.set_cluster_us(view_.now.us);
  time.set_wall_us(view_.wall_us);
  time.set_is_stale(view_.is_stale);
  for (const auto& scan : held_)
    if (!scan->is_timeless())
      time.set_scan_age_us(std::max(time.scan_age_us(), (view_.now - scan->began_).us));
  return time;
}

}  // namespace rallypoint::rendezvous

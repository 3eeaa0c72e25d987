// Job: its history, and the steps of its workers also after their attempt has ended.
#include <algorithm>
#include <iterator>

#include "rendezvous/job/job.h"
#include "rendezvous/job/job_page.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run_book.h"

namespace rallypoint::rendezvous {

const Run* Job::run() const {
  return world_.runs == nullptr ? nullptr : world_.runs->find(row_.id());
}

void Job::remember_steps() {
  earlier_attempt_ = 0;
  earlier_steps_ = {};
  std::vector<int64_t> steps;
  for (const auto& [rank, worker] : workers_)
    earlier_attempt_ = std::max(earlier_attempt_, worker->attempt());
  for (const auto& [rank, worker] : workers_) {
    if (worker->attempt() != earlier_attempt_) continue;
    steps.push_back(worker->step());
    if (worker->step() > 0)
      earlier_steps_.last_step_us = std::max(earlier_steps_.last_step_us, worker->progressed_us());
  }
  if (steps.empty()) return;
  const auto middle = steps.begin() + std::ssize(steps) / 2;
  std::ranges::nth_element(steps, middle);
  earlier_steps_.workers = static_cast<uint32_t>(steps.size());
  earlier_steps_.lowest = std::ranges::min(steps);
  earlier_steps_.median = *middle;
  earlier_steps_.highest = std::ranges::max(steps);
}

uint64_t Job::reported_attempt() const {
  if (counts() != nullptr) return counts_.row().attempt();
  return progress_.size() != 0 ? std::max(row_.attempt(), earlier_attempt_) : earlier_attempt_;
}

Progress::Steps Job::steps() const {
  if (counts() != nullptr) {
    const auto [step, at_us, workers] = counts_.newest();
    return {workers, step, step, step, at_us, at_us, at_us, at_us};
  }
  return reported_attempt() == row_.attempt() ? progress_.steps() : earlier_steps_;
}

uint32_t Job::rounds_without_step() const {
  const v1::RoundRecord* round = rounds_.newest();
  const Run* its_run = run();
  if (round == nullptr || its_run == nullptr || round->job_ended_us() != 0 || has_new_step(*round)) return 0;
  const v1::RoundEnd::Kind end = its_run->row().ended_kind();
  if (end == v1::RoundEnd::NODE_LEFT || end == v1::RoundEnd::RESIZED) return 0;
  const auto earlier =
      rounds_.failures_in_a_row([](const v1::RoundRecord& one) { return !has_new_step(one); });
  return earlier.rounds + (earlier.newest == round ? 0 : 1);
}

v1::HistoryResponse Job::history(const v1::HistoryRequest& request) const {
  auto first = std::ranges::upper_bound(events_, request.after(), {}, &v1::JobEvent::number);
  auto last = events_.end();
  if (request.before() != 0)
    last = std::ranges::lower_bound(first, last, request.before(), {}, &v1::JobEvent::number);
  if (request.round() != 0) {
    first = std::ranges::lower_bound(first, last, request.round(), {}, &v1::JobEvent::round);
    last = std::ranges::upper_bound(first, last, request.round(), {}, &v1::JobEvent::round);
  }
  v1::HistoryResponse response;
  if (request.newest_first()) {
    for (PageRoom room(request.limit()); first != last; --last) {
      v1::JobEvent event = *std::prev(last);
      event.set_cause(shortened(event.cause(), JobLimits::kTextBytesMax));
      if (!room.take(event)) break;
      *response.add_events() = std::move(event);
    }
  } else {
    constexpr uint32_t kEventsMax = 1000;
    uint32_t room = request.limit() == 0 ? kEventsMax : std::min(request.limit(), kEventsMax);
    for (; first != last && room != 0; ++first, --room) *response.add_events() = *first;
  }
  response.set_more(first != last);
  return response;
}

}  // namespace rallypoint::rendezvous

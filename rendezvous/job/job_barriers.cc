#include "rendezvous/job/job_barriers.h"

#include "rendezvous/counted_bytes.h"

namespace rallypoint::rendezvous {

std::string JobBarriers::row_key(std::string_view job, std::string_view name) {
  return "jb" + std::string(job) + '\0' + std::string(name);
}

std::string JobBarriers::party_key(const std::string& barrier, const std::string& party) const {
  return "ja" + job_ + '\0' + barrier + '\0' + party;
}

void JobBarriers::write(const Barrier& barrier) {
  rows_.put(row_key(job_, barrier.row.name()), barrier.row.SerializeAsString());
}

Status JobBarriers::arrive(const v1::BarrierRequest& request, const Moment& moment, Touched& touched) {
  const bool is_new = !barriers_.contains(request.name());
  if (const size_t open = barriers_.size() - ended_.size(); is_new && open >= kOpenMax)
    return Status::resource_exhausted(
        "attempt " + std::to_string(request.attempt()) + " of job '" + job_ + "' has used " +
        std::to_string(open) + " barriers, which is the most" +
        (moment.version >= since::kEndedBarriers
             ? " that may be open at once; complete them, or give them a timeout"
             : ""));
  Barrier& barrier = barriers_[request.name()];
  v1::BarrierState& row = barrier.row;
  if (is_new) {
    row.set_job(job_);
    row.set_attempt(request.attempt());
    row.set_name(request.name());
    row.set_size(request.size());
    open_.emplace(barriers_.find(request.name())->first, &barrier);
  }
  if (row.size() != request.size())
    return Status::invalid_argument("size: " + std::to_string(request.size()) + "; the others at barrier '" +
                                    request.name() + "' said " + std::to_string(row.size()));
  if (row.broken() || barrier.counts(request.party())) return Status::ok();  // ask() has the result
  if (barrier.is_complete())
    return Status::failed_precondition("barrier '" + request.name() + "' is complete: all " +
                                       std::to_string(row.size()) +
                                       " parties have met; its name can't be used again in this attempt");
  barrier.parties.insert(request.party());
  rows_.put(party_key(row.name(), request.party()), {});
  const int64_t deadline = request.timeout_ms() > 0 ? moment.now.us + request.timeout_ms() * 1000 : 0;
  const bool is_earlier = deadline != 0 && (row.deadline_us() == 0 || deadline < row.deadline_us());
  if (is_earlier) {
    deadlines_.erase({row.deadline_us(), row.name()});
    row.set_deadline_us(deadline);
    deadlines_.emplace(deadline, row.name());
  }
  if (barrier.is_complete())
    end(barrier, moment, touched);
  else if (is_earlier || is_new)
    write(barrier);
  return Status::ok();
}

void JobBarriers::expire(const Moment& moment, Touched& touched) {
  while (!deadlines_.empty() && deadlines_.begin()->first <= moment.now.us) {
    Barrier& barrier = barriers_.at(deadlines_.begin()->second);
    barrier.row.set_broken(true);
    end(barrier, moment, touched);
  }
}

/// Parties are woken only here. Waking them at each arrival would take quadratic time.
void JobBarriers::end(Barrier& barrier, const Moment& moment, Touched& touched) {
  deadlines_.erase({barrier.row.deadline_us(), barrier.row.name()});
  open_.erase(barrier.row.name());
  touched.push_back(row_key(job_, barrier.row.name()));
  if (moment.version >= since::kEndedBarriers) {
    barrier.row.set_end_order(ended_.empty() ? 1 : ended_.rbegin()->first + 1);
    index_ended(barrier);
  }
  write(barrier);
  trim_ended();
}

void JobBarriers::index_ended(const Barrier& barrier) {
  ended_.emplace(barrier.row.end_order(), barrier.row.name());
  if (barrier.parties.empty()) return;
  ended_with_parties_.emplace(barrier.row.end_order(), barrier.row.name());
  ended_parties_ += barrier.parties.size();
}

void JobBarriers::trim_ended() {
  while (ended_parties_ > kEndedPartiesMax) {
    Barrier& barrier = barriers_.at(ended_with_parties_.begin()->second);
    barrier.row.set_arrived(static_cast<uint32_t>(barrier.parties.size()));
    erase_parties(barrier);
    write(barrier);
  }
  while (ended_.size() > kEndedMax) {
    const auto oldest = barriers_.find(ended_.begin()->second);
    erase_parties(oldest->second);
    rows_.erase(row_key(job_, oldest->first));
    barriers_.erase(oldest);
    ended_.erase(ended_.begin());
  }
}

void JobBarriers::erase_parties(Barrier& barrier) {
  if (ended_with_parties_.erase({barrier.row.end_order(), barrier.row.name()}) != 0)
    ended_parties_ -= barrier.parties.size();
  for (const std::string& party : barrier.parties) rows_.erase(party_key(barrier.row.name(), party));
  barrier.parties.clear();
}

void JobBarriers::clear(Touched& touched) {
  for (auto& [name, barrier] : barriers_) {
    touched.push_back(row_key(job_, name));
    rows_.erase(touched.back());
    erase_parties(barrier);
  }
  open_.clear();
  barriers_.clear();
  deadlines_.clear();
  ended_.clear();
}

uint64_t JobBarriers::bytes() const {
  uint64_t bytes = 0;
  for (const auto& [name, barrier] : barriers_) {
    const uint64_t row_bytes = kSmallRowBytes + job_.size() + name.size();
    bytes += row_bytes;
    for (const std::string& party : barrier.parties) bytes += row_bytes + party.size();
  }
  return bytes;
}

Answer JobBarriers::ask(const v1::BarrierRequest& request) const {
  const auto it = barriers_.find(request.name());
  if (it == barriers_.end()) return Answer::log();
  const Barrier& barrier = it->second;
  const std::string count = std::to_string(barrier.arrived()) + " of " + std::to_string(barrier.row.size());
  if (barrier.row.broken())
    return Answer::failed(Status(Code::kDeadlineExceeded, "barrier '" + request.name() + "' was given up: " +
                                                              count + " had come in time"));
  if (!barrier.counts(request.party())) return Answer::log();
  if (!barrier.is_complete())
    return Answer::wait({row_key(job_, request.name())},
                        "barrier '" + request.name() + "': " + count + " have come");
  v1::BarrierResponse response;
  response.set_arrived(barrier.row.size());
  return Answer::done(response.SerializeAsString());
}

bool JobBarriers::load_party(const std::string& barrier, const std::string& party) {
  return barriers_[barrier].parties.insert(party).second;
}

bool JobBarriers::load(v1::BarrierState row) {
  Barrier& barrier = barriers_[row.name()];
  barrier.row = std::move(row);
  return barrier.parties.empty() == (barrier.row.arrived() != 0) && barrier.arrived() <= barrier.row.size();
}

bool JobBarriers::finish_load(ClusterVersion version) {
  for (auto next = barriers_.begin(); next != barriers_.end();) {
    const auto it = next++;
    Barrier& barrier = it->second;
    if (barrier.row.name() != it->first) return false;
    if (!barrier.row.broken() && !barrier.is_complete()) {
      open_.emplace(it->first, &barrier);
      if (barrier.row.deadline_us() != 0) deadlines_.emplace(barrier.row.deadline_us(), it->first);
    } else if (version >= since::kEndedBarriers) {
      index_ended(barrier);
    } else if (barrier.parties.empty()) {
      // This is a downgrade, and older releases take a barrier without parties for damage.
      rows_.erase(row_key(job_, it->first));
      barriers_.erase(it);
    } else if (barrier.row.end_order() != 0) {
      barrier.row.clear_end_order();
      write(barrier);
    }
  }
  return true;
}

}  // namespace rallypoint::rendezvous

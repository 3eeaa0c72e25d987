#include "rendezvous/run/run_book.h"

#include <google/protobuf/io/coded_stream.h>

#include "raft/base/check.h"
#include "raft/base/yield.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/run/run_config.h"
#include "rendezvous/run/run_request.h"

namespace rallypoint::rendezvous {
namespace {

constexpr const char* kMalformedRunRequest = "the request is malformed";

/// Below cluster version 6 a row keeps the unknown fields of a node. They may be nested as deeply as protobuf
/// allows in a request, and a round has them one level deeper.
bool parse_run_row(google::protobuf::Message& row, std::string_view bytes) {
  using google::protobuf::io::CodedInputStream;
  CodedInputStream input(reinterpret_cast<const uint8_t*>(bytes.data()), static_cast<int>(bytes.size()));
  input.SetRecursionLimit(CodedInputStream::GetDefaultRecursionLimit() + 1);
  return row.ParseFromCodedStream(&input) && input.ConsumedEntireMessage();
}

Answer unknown_run_kind(Kind kind) {
  return Answer::failed(Status::unimplemented("kind " + std::to_string(static_cast<uint32_t>(kind)) +
                                              " is none of v1.Rendezvous"));
}

Status no_run(const std::string& run) {
  return Status::not_found("there is no run \"" + run + "\"; the first node that joins makes it");
}

template <class Request>
Answer answer_to_write(const Run& run, const Request&) {
  return Answer::done(run.response().SerializeAsString());
}

Answer answer_to_write(const Run& run, const v1::AgreeRequest& request) {
  return run.ask_agree(request);
}

Answer answer_to_write(const Run& run, const v1::ConfirmRequest& request) {
  return run.ask_confirm(request);
}

Answer answer_to_write(const Run& run, const v1::ResumeRequest& request) {
  return run.ask_resume(request);
}

}  // namespace

template <class Request>
Answer RunBook::write(const Request& request, const Moment& moment) {
  const auto it = runs_.find(request.run());
  if (it == runs_.end()) return Answer::failed(no_run(request.run()));
  Status status = it->second.run->apply(request, moment);
  changed(*it);
  return status.is_ok() ? answer_to_write(*it->second.run, request) : Answer::failed(std::move(status));
}

Answer RunBook::write(const v1::SetDrainRequest& request, const Moment& moment) {
  const auto response = world_.drains.set(request, moment, rows_, digest_);
  if (!response.is_ok()) return Answer::failed(response.status());
  const DrainNames nodes(response->changed().begin(), response->changed().end());
  // A run that closes leaves open_.
  for (const std::string_view id : std::vector(open_.begin(), open_.end())) {
    yield_point();
    auto& named = *runs_.find(id);
    if (named.second.run->follow_drains(nodes, moment)) changed(named);
  }
  return Answer::done(response->SerializeAsString());
}

v1::PreviewDrainResponse RunBook::preview_drain(const v1::PreviewDrainRequest& request) const {
  constexpr int kUsesMax = 1000;
  v1::PreviewDrainResponse response;
  std::set<std::string_view> used;
  const DrainNames nodes(request.nodes().begin(), request.nodes().end());
  for (const std::string_view id : open_) {
    yield_point();
    const auto use = find(id)->preview_drain(nodes, used);
    if (use && response.uses_size() == kUsesMax) response.set_more(true);
    if (use && !response.more()) *response.add_uses() = *use;
  }
  for (const std::string& node : request.nodes())
    if (used.insert(node).second) response.add_unused(node);
  return response;
}

Answer RunBook::apply(Kind kind, std::string_view bytes, const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  auto answer = dispatch<Handler::kRuns>(kind, bytes, world_.version, kMalformedRunRequest,
                                         [&]<class Row>(Row, const auto& request) {
                                           if constexpr (Row::kRow.logged == Logged::kNever)
                                             return ask(kind, bytes);  // a question that came through the log
                                           else
                                             return write(request, moment);
                                         });
  return answer ? std::move(*answer) : unknown_run_kind(kind);
}

Answer RunBook::write(const v1::Lost& lost, const Moment& moment) {
  const auto it = runs_.find(lost.run());
  if (it == runs_.end() || lost.term() != moment.term) return Answer::done({});
  it->second.run->apply(lost, moment);
  changed(*it);
  return Answer::done({});
}

Status RunBook::too_many_runs() const {
  return Status::resource_exhausted("there are " + std::to_string(runs_.size()) + " runs: no more are taken");
}

RunBook::Runs::iterator RunBook::create(const std::string& id, const std::string& job_key,
                                        const v1::RunConfig& config, const Moment& moment) {
  v1::Run row;
  row.set_id(id);
  row.set_job_key(job_key);
  *row.mutable_config() = merged_config({}, config).value();
  row.set_state(v1::FORMING);
  row.set_created_wall_us(moment.wall_us);
  return runs_.emplace(id, Entry{std::make_unique<Run>(std::move(row), world_)}).first;
}

/// A node that fails its check reports that before it joins, and it may be the first of its run.
Answer RunBook::write(const v1::HealthRequest& request, const Moment& moment) {
  if (world_.version >= since::kEarlyHealthReports && request.has_create_for_job_key() && !runs_.contains(request.run())) {
    if (Status wrong = validate_text("create_for_job_key", request.create_for_job_key()); !wrong.is_ok())
      return Answer::failed(std::move(wrong));
    if (runs_.size() >= kRunsMax) return Answer::failed(too_many_runs());
    // The run settles even if the report is refused, so that it is abandoned in time.
    create(request.run(), request.create_for_job_key(), {}, moment)->second.run->expire(moment);
    world_.touched->push_back(Run::row_key(request.run()));
  }
  return write<v1::HealthRequest>(request, moment);
}

Answer RunBook::write(const v1::JoinRequest& request, const Moment& moment) {
  auto it = runs_.find(request.run());
  if (it == runs_.end()) {
    if (runs_.size() >= kRunsMax) return Answer::failed(too_many_runs());
    if (request.after_round() != 0)
      return Answer::failed(Status::invalid_argument("after_round is " +
                                                     std::to_string(request.after_round()) + "; run \"" +
                                                     request.run() + "\" is new"));
    it = create(request.run(), request.job_key(), request.config(), moment);
  }
  Status joined = it->second.run->apply(request, moment);
  changed(*it);
  return joined.is_ok() ? it->second.run->ask_join(request) : Answer::failed(std::move(joined));
}

void RunBook::hang(std::string_view run, uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  const auto it = runs_.find(run);
  if (it == runs_.end()) return;
  it->second.run->hang(round, verdict, reason, moment);
  changed(*it);
}

void RunBook::changed(Runs::value_type& named) {
  Entry& entry = named.second;
  if (!entry.changed) changed_.push_back(&entry);
  entry.changed = true;
  if (std::exchange(world_.attempts_changed, false)) counters_changed_ = true;
  index(named);
}

void RunBook::index(Runs::value_type& named) {
  Entry& entry = named.second;
  const bool is_open = entry.run->row().state() != v1::CLOSED;
  if (is_open && !entry.is_open) open_.insert(named.first);
  if (!is_open && entry.is_open) open_.erase(named.first);
  entry.is_open = is_open;
  const SpaceUse before = entry.use();
  closed_bytes_ -= entry.closed_bytes;
  entry.closed_bytes = is_open ? 0 : entry.run->bytes();
  closed_bytes_ += entry.closed_bytes;
  open_bytes_ -= std::exchange(entry.open_bytes, is_open ? entry.run->bytes() : 0);
  open_bytes_ += entry.open_bytes;
  report_use(named.first, entry.use() - before);
  const int64_t deadline = entry.run->next_deadline();
  if (deadline == entry.deadline) return;
  if (entry.deadline != 0) deadlines_.erase({entry.deadline, named.first});
  entry.deadline = deadline;
  if (deadline != 0) deadlines_.emplace(deadline, named.first);
}

void RunBook::forget(std::string_view run, Touched& touched) {
  const auto it = runs_.find(run);
  if (it == runs_.end() || it->second.run->row().state() != v1::CLOSED || it->second.run->must_be_kept()) return;
  settle_rows();
  it->second.run->erase_rows(rows_, digest_);
  touched.push_back(Run::row_key(run));
  if (it->second.deadline != 0) deadlines_.erase({it->second.deadline, it->first});
  closed_bytes_ -= it->second.closed_bytes;
  open_bytes_ -= it->second.open_bytes;
  report_use(it->first, SpaceUse() - it->second.use());
  runs_.erase(it);
}

uint64_t RunBook::closed_bytes(std::string_view run) const {
  const auto it = runs_.find(run);
  return it == runs_.end() ? 0 : it->second.closed_bytes;
}

Answer RunBook::ask(Kind kind, std::string_view bytes) const {
  const Overloads read{
      [](const Run& run, const v1::JoinRequest& request) { return run.ask_join(request); },
      [](const Run& run, const v1::WatchRequest& request) { return run.ask_watch(request); },
      [](const Run& run, const v1::AgreeRequest& request) { return run.ask_agree(request); },
      [](const Run& run, const v1::ConfirmRequest& request) { return run.ask_confirm(request); },
      [](const Run& run, const v1::ResumeRequest& request) { return run.ask_resume(request); },
      [&](const Run& run, const v1::DescribeRequest& request) { return run.describe(request, now_); }};
  auto answer = dispatch<Handler::kRuns>(
      kind, bytes, kNewestClusterVersion, kMalformedRunRequest, [&]<class Row>(Row, const auto& request) {
        if constexpr (Row::kRow.is_only_applied()) {
          return Answer::log();
        } else if constexpr (Row::kRow.kind == Kind::kListDrains) {
          return Answer::done(world_.drains.list(request).SerializeAsString());
        } else if constexpr (Row::kRow.kind == Kind::kPreviewDrain) {
          return Answer::done(preview_drain(request).SerializeAsString());
        } else {
          const Run* run = find(request.run());
          return run == nullptr ? Answer::failed(no_run(request.run())) : read(*run, request);
        }
      });
  return answer ? std::move(*answer) : unknown_run_kind(kind);
}

void RunBook::erase_refounded_rows() {
  for (const std::string& id : std::exchange(refounded_, {})) rows_.erase(std::string(kRefoundedRows) + id);
}

void RunBook::advance(const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  for (const std::string& id : refounded_) {
    yield_point();
    if (!open_.contains(id)) continue;
    auto& named = *runs_.find(id);
    named.second.run->end_refounded_round(moment);
    changed(named);
  }
  erase_refounded_rows();
  while (!deadlines_.empty() && deadlines_.begin()->first <= moment.now.us) {
    const auto it = runs_.find(deadlines_.begin()->second);
    it->second.run->expire(moment);
    changed(*it);
    RALLY_CHECK(it->second.deadline == 0 || it->second.deadline > moment.now.us, "run", it->first, "deadline",
                it->second.deadline, "now", moment.now.us);
  }
}

void RunBook::drop_due(const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  erase_refounded_rows();
  v1::CloseRequest request;
  request.set_by("rallypoint");
  request.set_reason("an internal error: the run's deadlines can't be processed");
  std::vector<std::string> due;
  for (const auto& [deadline, id] : deadlines_)
    if (deadline <= moment.now.us) due.emplace_back(id);
  for (const std::string& id : due) {
    auto& named = *runs_.find(id);
    Run& run = *named.second.run;
    if (run.row().state() != v1::CLOSED) {
      (void)run.apply(request, moment);
    } else if (run.must_be_kept()) {
      run.drop_due_deadlines(moment.now);
      touched.push_back(Run::row_key(id));
    } else {
      forget(id, touched);
      continue;
    }
    changed(named);
  }
}

std::optional<Instant> RunBook::next_deadline() const {
  if (!refounded_.empty()) return Instant{1};  // at once
  if (deadlines_.empty()) return std::nullopt;
  return Instant{deadlines_.begin()->first};
}

const Run* RunBook::find(std::string_view run) const {
  const auto it = runs_.find(run);
  return it == runs_.end() ? nullptr : it->second.run.get();
}

bool RunBook::is_current(std::string_view run, uint64_t attempt) const {
  const Run* found = find(run);
  return found != nullptr && attempt != 0 && found->row().attempt() == attempt;
}

void RunBook::settle_rows() const {
  for (Entry* entry : changed_) {
    entry->changed = false;
    entry->run->collect(rows_, digest_);
  }
  changed_.clear();
  if (!std::exchange(counters_changed_, false)) return;
  v1::Counters counters;
  counters.set_attempts(world_.attempts);
  std::string row = counters.SerializeAsString();
  digest_ -= counters_hash_;
  digest_ += counters_hash_ = row_hash(kCountersRow, row);
  rows_.put(std::string(kCountersRow), std::move(row));
}

void RunBook::collect_changes(storage::WriteBatch& batch) {
  settle_rows();
  batch.append(std::move(rows_));
}

uint64_t RunBook::digest() const {
  settle_rows();
  return digest_;
}

Status RunBook::load(const storage::EngineView& view) {
  if (can_change_in_place(world_.version, version_)) {
    world_.version = version_;
    if (version_ < since::kRefoundedRounds) erase_refounded_rows();
    if (version_ < since::kPlannedMoves) world_.drains.erase_all(rows_, digest_);
    for (auto& named : runs_) {
      yield_point();
      if (named.second.run->drop_version_9_fields()) changed(named);
      if (named.second.run->drop_version_8_fields()) changed(named);
      if (named.second.run->drop_version_7_fields()) changed(named);
      if (named.second.run->drop_version_6_fields()) changed(named);
      if (named.second.run->drop_version_5_fields()) changed(named);
      if (named.second.run->match_drains_again()) changed(named);
      if (named.second.run->drop_unknown_fields()) changed(named);
    }
    return Status::ok();
  }
  runs_.clear();
  open_.clear();
  refounded_.clear();
  closed_bytes_ = open_bytes_ = 0;
  deadlines_.clear();
  changed_.clear();
  rows_.clear();
  world_ = {.version = version_, .find_suspicion = std::move(world_.find_suspicion),
            .count_rounds_without_step = std::move(world_.count_rounds_without_step)};
  digest_ = counters_hash_ = 0;
  counters_changed_ = false;
  Status damage;
  const auto read = [&](std::string_view prefix, auto message, auto use) -> Status {
    std::string end(prefix);
    ++end.back();
    RALLY_RETURN_IF_ERROR(view.scan(prefix, end, [&](std::string_view key, std::string_view value) {
      yield_point();
      message.Clear();
      if (!parse_run_row(message, value))
        damage = Status::data_loss("a row \"" + std::string(prefix) + "\" of the state is malformed");
      else
        damage = use(key, message);
      digest_ += row_hash(key, value, version_);
      return damage.is_ok();
    }));
    return damage;
  };
  RALLY_RETURN_IF_ERROR(
      read(kCountersRow, v1::Counters(), [&](std::string_view key, const v1::Counters& row) {
        world_.attempts = row.attempts();
        counters_hash_ = row_hash(key, row.SerializeAsString());
        return Status::ok();
      }));
  RALLY_RETURN_IF_ERROR(read(Drains::kTable, v1::Drain(), [&](std::string_view, const v1::Drain& row) {
    world_.drains.load(row);
    return Status::ok();
  }));
  if (version_ < since::kPlannedMoves) world_.drains.erase_all(rows_, digest_);
  RALLY_RETURN_IF_ERROR(view.scan(kRefoundedRows, kCountersRow, [&](std::string_view key, std::string_view) {
    refounded_.emplace_back(key.substr(kRefoundedRows.size()));
    return true;
  }));
  if (version_ < since::kRefoundedRounds) erase_refounded_rows();
  RALLY_RETURN_IF_ERROR(read("rr", v1::Run(), [&](std::string_view, const v1::Run& row) {
    runs_.emplace(row.id(), Entry{std::make_unique<Run>(row, world_)});
    return Status::ok();
  }));
  const auto run_of = [&](const std::string& id) { return runs_.find(id); };
  RALLY_RETURN_IF_ERROR(read("ro", v1::Round(), [&](std::string_view key, const v1::Round& row) {
    const auto it = run_of(std::string(key.substr(2)));
    return it == runs_.end() ? Status::data_loss("a round of a run that is not there")
                             : it->second.run->load_round(row);
  }));
  RALLY_RETURN_IF_ERROR(read("rm", v1::Member(), [&](std::string_view, const v1::Member& row) {
    const auto it = run_of(row.run());
    return it == runs_.end() ? Status::data_loss("a node of a run that is not there")
                             : it->second.run->load_member(row);
  }));
  for (auto& named : runs_) {
    RALLY_RETURN_IF_ERROR(named.second.run->loaded());
    yield_point();
    index(named);
    if (named.second.run->drop_newer_fields()) changed(named);
    if (named.second.run->match_drains_again()) changed(named);
    if (named.second.run->drop_unknown_fields()) changed(named);
  }
  return Status::ok();
}

void RunBook::check_invariants() const {
  size_t scheduled = 0;
  uint64_t closed_bytes = 0;
  std::set<uint64_t> attempts;
  for (const auto& [id, entry] : runs_) {
    entry.run->check_invariants();
    RALLY_CHECK(entry.deadline == entry.run->next_deadline(), "run", id);
    scheduled += entry.deadline != 0;
    const bool is_closed = entry.run->row().state() == v1::CLOSED;
    RALLY_CHECK(open_.contains(id) != is_closed, "run", id);
    if (is_closed) closed_bytes += entry.run->bytes();
    if (const uint64_t attempt = entry.run->row().attempt(); attempt != 0)
      RALLY_CHECK(attempt <= world_.attempts && attempts.insert(attempt).second, "run", id, "attempt",
                  attempt);
  }
  RALLY_CHECK(scheduled == deadlines_.size(), "scheduled", scheduled);
  RALLY_CHECK(closed_bytes == closed_bytes_, "counted", closed_bytes_, "found", closed_bytes);
}

}  // namespace rallypoint::rendezvous

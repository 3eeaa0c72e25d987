#include "tests/sim/node/operators/machine.h"

#include <algorithm>
#include <map>

#include "tests/sim/node/member_settings.h"
#include "tests/sim/node/network.h"

namespace rallypoint::node_sim::operators {
namespace {

using VerdictKind = server::Lifecycle::Verdict::Kind;

constexpr Duration kSizeFilePeriod = Duration::millis(250);

/// A process may end with an error only for these reasons. Each has a part of its text, and its counter.
constexpr std::pair<const char*, const char*> kRefusals[] = {
    {"belongs to member", "stops for another member's directory"},
    {"names none of its other members", "stops for another member's directory"},
    {"runs on a copy of its data directory", "stops of clones"},
    {"which is this member's peer URL", "stops of clones"},
    {"has no backup", "stops for a missing backup"},
    {"--join", "stops of members that are not listed"},
};

}  // namespace

Machine::Machine(Site& site, size_t index)
    : site_(site),
      world_(site.world),
      index_(index),
      uptime_at_start_(world_.between(Duration::seconds(1), Duration::seconds(100'000))),
      boot_(world_.random.next()) {
  wipe();
}

// ---- The operator

void Machine::set_command_line(const std::vector<std::string>& arguments) {
  server::ParsedOptions parsed = server::parse_options(arguments, {});
  RALLY_CHECK(parsed.options.has_value(), "error", parsed.error);
  options_ = std::move(*parsed.options);
}

void Machine::start() {
  is_started_ = true;
  if (process_ == nullptr) wait(Activity::kSleeping, {}, [this] { launch(); });
}

void Machine::stop(Stop how) {
  is_started_ = false;
  if (process_ == nullptr) return;
  site_.say(index_, how == Stop::kSignal ? "gets a signal"
                    : how == Stop::kKill ? "is killed"
                                         : "loses power");
  if (how != Stop::kSignal || member_ == nullptr) return end_process(how == Stop::kPowerLoss);
  obey({VerdictKind::kLeave});
}

std::unique_ptr<Volume> Machine::change_volume(std::unique_ptr<Volume> volume) {
  if (process_ != nullptr) end_process(false);
  message_.clear();
  return std::exchange(volume_, std::move(volume));
}

void Machine::wipe() {
  change_volume(
      std::make_unique<Volume>(std::make_unique<Disk>(world_.random.next(), world_.profile.disk_bytes)));
}

// ---- Beginning and ending a process

void Machine::launch() {
  if (!is_started_) return;
  process_ = std::make_unique<Process>(Process{options_, world_.now()});
  server::Lifecycle::Tools tools{
      {[this](const std::string& path) { return volume_->disk().open_engine(path); },
       log_settings(world_.profile), state_settings(world_.profile)},
      [this] { return world_.random.next() | 1; },
      std::equal_to<>()};
  tools.find_backups = [this] { return find_backups(); };
  tools.restore = [this](const std::string& file) { return restore(file); };
  process_->lifecycle = std::make_unique<server::Lifecycle>(process_->options, *volume_, std::move(tools));
  read_size_file();
  if (survives(volume_->create_directories(kDataDir))) prepare();
}

std::vector<pb::BackupOffer> Machine::find_backups() const {
  std::map<uint64_t, const Backup*> newest;
  for (const auto& backup : backups)
    if (const Backup*& known = newest[backup->cluster];
        known == nullptr || known->point.index < backup->point.index)
      known = backup.get();
  std::vector<pb::BackupOffer> offers;
  offers.reserve(newest.size());
  for (const auto& [cluster, backup] : newest) offers.push_back(backup->offer());
  return offers;
}

Status Machine::restore(const std::string& file) {
  const auto backup = std::ranges::find(backups, file, [](const auto& one) { return one->offer().file(); });
  if (backup == backups.end()) return Status::failed_precondition("--restore-from has no backup");
  site_.checker->on_restore_from(*this, **backup);
  return volume_->restore(**backup, process_->options, DirectoryId(world_.random.next() | 1));
}

pb::ClusterAnswer Machine::description() const {
  return process_ == nullptr ? pb::ClusterAnswer() : process_->lifecycle->description();
}

std::optional<Instant> Machine::running_since() const {
  return process_ == nullptr ? std::nullopt : std::optional(process_->began);
}

bool Machine::survives(const Status& status) {
  Disk& disk = volume_->disk();
  if (!disk.files().halted()) {
    if (!status.is_ok()) fail(status);
    return status.is_ok();
  }
  site_.say(index_, disk.has_lost_power() ? "loses power" : "is killed", " in the middle of its work");
  if (member_ == nullptr) world_.counters.add("crashes while the directory is opened or changed");
  end_process(disk.has_lost_power());
  return false;
}

void Machine::fail(const Status& error) {
  note_message(error.message());
  const auto refusal =
      std::ranges::find_if(kRefusals, [&](const auto& one) { return mentions(message_, one.first); });
  NODE_REQUIRE(error.code() == Code::kFailedPrecondition && refusal != std::end(kRefusals), property::kStops,
               name_of(index_), "says", error);
  world_.counters.add(refusal->second);
  end_process(false);
}

void Machine::end_process(bool loses_power) {
  if (member_ != nullptr) member_->close_port(!loses_power);
  member_.reset();
  process_.reset();
  volume_->disk().crash(loses_power);
  if (loses_power) boot_ = world_.random.next();
  wait(Activity::kSleeping, world_.between(Duration::millis(5), world_.profile.restart_max),
       [this] { launch(); });
}

// ---- Supervisor::prepare_node()

void Machine::prepare() {
  if (!world_.calm && world_.profile.crashes && world_.random.chance(1, 4))
    volume_->disk().halt(world_.random.between(1, 60), world_.random.chance(2, 3));
  server::Lifecycle& lifecycle = *process_->lifecycle;
  const std::set<std::string> copies = volume_->copies();
  const bool had_identity = server::read_member_identity(*volume_, kDataDir).is_ok();
  if (!survives(lifecycle.finish()) || !survives(lifecycle.load(monotonic()))) return;
  for (const std::string& name : volume_->copies())
    if (had_identity && !copies.contains(name))
      site_.checker->on_moved_aside(*this, name, lifecycle.cluster_id());
  if (const pb::ClusterAnswer own = lifecycle.description(); own.has_held())
    site_.checker->on_held(*this, own.cause(), process_->had_leader);
  process_->had_leader = false;
  ask_first({});
}

void Machine::ask_first(Duration pause) {
  if (!process_->lifecycle->asks_first(monotonic())) return run_member();
  wait(Activity::kSleeping, pause, [this] {
    ask_peers([this](const Verdict& verdict) {
      if (verdict.kind != VerdictKind::kGoOn) return prepare();
      ask_first(process_->lifecycle->pause(monotonic()));
    });
  });
}

void Machine::run_member() {
  auto booted = process_->lifecycle->take_node();
  if (!survives(booted.status())) return;
  member_ = std::make_shared<Member>(site_, *this, std::move(*booted), process_->lifecycle->description(),
                                     process_->wanted_size);
  if (cluster_id() == 0) site_.say(index_, "waits for an identity");
  member_->start();
  wait(Activity::kSleeping, {}, [this] { watch(); });
}

// ---- Supervisor::watch()

void Machine::watch() {
  read_size_file();
  const Verdict updated = update();
  if (!survives(updated.error)) return;
  if (updated.kind != VerdictKind::kGoOn) return obey(updated);
  ask_peers([this](const Verdict& verdict) {
    if (verdict.kind != VerdictKind::kGoOn) return obey(verdict);
    const server::Lifecycle& lifecycle = *process_->lifecycle;
    member_->describe(lifecycle.description(), lifecycle.cluster_id());
    note_message(lifecycle.advice().text);
    Duration pause = member_->has_news() ? Duration() : lifecycle.pause(monotonic());
    if (process_->wanted_size != 0) pause = std::min(pause, kSizeFilePeriod);
    wait(Activity::kSleeping, pause, [this] { watch(); });
  });
}

void Machine::read_size_file() {
  const server::Options& options = process_->options;
  const unsigned size = options.wanted_size_file.empty() ? 0 : size_file_;
  const size_t named = std::max(options.initial_cluster.size(), options.join.size());
  size_t& founders_min = volume_->past().founders_min;
  founders_min = std::min({founders_min, named, size == 0 ? named : size});
  if (std::exchange(process_->wanted_size, size) == size) return;
  process_->lifecycle->set_wanted_size(size);
  if (member_ != nullptr) member_->set_wanted_size(size);
}

Machine::Verdict Machine::update() {
  return process_->lifecycle->update(member_->report(), member_->take_news(), monotonic());
}

void Machine::obey(const Verdict& verdict) {
  process_->had_leader = member_->report().leader() != 0;
  if (verdict.kind == VerdictKind::kLeave && activity_ != Activity::kStoppingMember) {
    process_->is_leaving = true;
    is_started_ = false;
  }
  wait(Activity::kStoppingMember, Duration::seconds(1),
       [this] { broken(property::kProgress, name_of(index_), "does not shut down"); });
  member_->shut_down();
}

void Machine::on_member_stopped() {
  if (process_->is_leaving || !is_started_) {
    (void)update();
    if (survives()) end_process(false);
    return;
  }
  site_.say(index_, "restarts its node");
  member_->close_port(true);
  member_.reset();
  wait(Activity::kSleeping, {}, [this] { prepare(); });
}

void Machine::on_news() {
  if (activity_ == Activity::kSleeping || (activity_ == Activity::kSurveying && member_->must_stop()))
    end_wait();
}

void Machine::note_message(const std::string& text) {
  if (text != message_ && !text.empty()) site_.say(index_, "says: ", text);
  if (!text.empty() || cluster_id() != 0) message_ = text;
}

// ---- Surveys

void Machine::ask_peers(const Then& then) {
  const std::optional<server::Questions> questions = process_->lifecycle->questions(monotonic());
  if (!questions) return then({});
  const auto survey = std::make_shared<server::Survey>();
  wait(Activity::kSurveying, questions->urls.empty() ? Duration() : questions->timeout, [this, survey, then] {
    if (member_ != nullptr && member_->must_stop()) return then({});
    Verdict verdict = member_ == nullptr ? Verdict() : update();
    if (verdict.kind == VerdictKind::kGoOn) verdict = process_->lifecycle->judge(*survey, monotonic());
    if (survives(verdict.error)) then(verdict);
  });
  send_questions(*questions, survey);
}

void Machine::send_questions(const server::Questions& questions,
                             const std::shared_ptr<server::Survey>& survey) {
  const auto missing = std::make_shared<size_t>(questions.urls.size());
  const auto take = [this, survey, missing, wait = waits_](size_t i,
                                                           const std::optional<std::string>& bytes) {
    if (wait != waits_) return;
    server::PeerAnswer& one = (*survey)[i];
    const bool is_answered = bytes && one.answer.ParseFromString(*bytes);
    one.status = is_answered ? Status::ok() : Status::unavailable(one.url + ": connection refused");
    if (--*missing == 0) end_wait();
  };
  for (const std::string& url : questions.urls) {
    const size_t i = survey->size();
    const size_t to = machine_of(url);
    NODE_REQUIRE(!volume_->past().is_drill, rule::kDrill, "it asks", url);
    survey->push_back({url, Status::unavailable(url + ": no answer in time"), {}});
    world_.network->send(index_, to, false, [this, i, to, url, take, question = questions.join_request] {
      const auto port = site_.port_at(url);
      auto bytes = port == nullptr ? std::nullopt : std::optional(port->answer(question));
      world_.network->send(to, index_, false, [i, take, bytes = std::move(bytes)] { take(i, bytes); });
    });
  }
}

void Machine::wait(Activity activity, Duration time, std::function<void()> next) {
  activity_ = activity;
  next_ = std::move(next);
  world_.scheduler.after(time, [this, wait = ++waits_] {
    if (wait == waits_) std::exchange(next_, nullptr)();
  });
}

}  // namespace rallypoint::node_sim::operators

#include "server/doctor/examinations.h"

#include <algorithm>
#include <utility>

#include "server/doctor/findings.h"

namespace rallypoint::server {
namespace {

pb::DoctorMessage doctor_message(pb::DoctorMessage::Kind kind, uint64_t id) {
  pb::DoctorMessage message;
  message.set_kind(kind);
  message.set_id(id);
  return message;
}

}  // namespace

void Examinations::examine(v1::ExamineRequest request, Done done) {
  if (request.recent() ? pollers_.size() >= kPollersMax : calls_.size() >= kCallsMax)
    return done(Status::resource_exhausted("rallypoint: too many examinations are running; try again"));
  request.recent() ? poll(std::move(done)) : begin_call(std::move(request), std::move(done));
}

void Examinations::poll(Done done) {
  const Instant now = host_.now().monotonic;
  pollers_.push_back({std::move(done), now});
  if (shared_ && now - shared_at_ < kRecentAge) return answer_pollers(now);
  if (std::exchange(is_sharing_, true)) return;
  begin_call({}, [this](Result<v1::ExamineResponse> response) {
    is_sharing_ = false;
    shared_ = std::move(*response);
    shared_at_ = host_.now().monotonic;
    answer_pollers(shared_at_);
  });
}

void Examinations::answer_pollers(Instant since_max) {
  shared_->set_age_us((host_.now().monotonic - shared_at_).us);
  for (; !pollers_.empty() && pollers_.front().since <= since_max; pollers_.pop_front())
    pollers_.front().done(*shared_);
}

void Examinations::begin_call(v1::ExamineRequest request, Done done) {
  pb::DoctorMessage question = doctor_message(pb::DoctorMessage::QUESTION, next_id_++);
  question.set_bundle(request.bundle());
  calls_.push_back(
      {question.id(), std::move(request), std::move(done), host_.now().monotonic + kReportTimeout, {}});
  const ClusterView view = host_.view();
  for (const Member& member : view.members)
    if (member.id != view.member_id) host_.send(member.id, question);
  measure(std::nullopt, question);
}

void Examinations::receive(uint64_t from, const pb::DoctorMessage& message) {
  switch (message.kind()) {
    case pb::DoctorMessage::QUESTION:
      if (measurements_.size() < kMeasurementsMax) measure(from, message);
      return;
    case pb::DoctorMessage::REPORT:
      return on_report(from, message);
    case pb::DoctorMessage::PING: {
      pb::DoctorMessage pong = doctor_message(pb::DoctorMessage::PONG, message.id());
      pong.set_commit_index(host_.view().commit_index);
      pong.set_wall_unix_us(host_.now().wall_unix_us);
      return host_.send(from, pong);
    }
    case pb::DoctorMessage::PONG:
      return on_pong(from, message);
    default:
      return;  // A newer release may send other kinds.
  }
}

void Examinations::measure(std::optional<uint64_t> asked_by, const pb::DoctorMessage& question) {
  const ClusterView view = host_.view();
  const Instant deadline = host_.now().monotonic + kMeasureTimeout;
  measurements_.push_back({asked_by, question.id(), question.bundle(), deadline, view.commit_index, {}});
  for (const Member& member : view.members)
    if (member.id != view.member_id) ping(member.id, measurements_.back().probes[member.id]);
}

void Examinations::ping(uint64_t peer, Probe& probe) {
  probe.ping_id = next_id_++;
  probe.sent = host_.now();
  host_.send(peer, doctor_message(pb::DoctorMessage::PING, probe.ping_id));
}

void Examinations::on_pong(uint64_t from, const pb::DoctorMessage& pong) {
  for (Measurement& measurement : measurements_) {
    const auto found = measurement.probes.find(from);
    if (found == measurement.probes.end() || found->second.ping_id != pong.id()) continue;
    Probe& probe = found->second;
    const int64_t round_trip_us = (host_.now().monotonic - probe.sent.monotonic).us;
    if (probe.pongs == 0) measurement.commit_index = std::max(measurement.commit_index, pong.commit_index());
    if (probe.pongs == 0 || round_trip_us < probe.result.round_trip_us()) {
      probe.result.set_has_answered(true);
      probe.result.set_round_trip_us(round_trip_us);
      // The peer read its clock about halfway through the round trip (Cristian's algorithm).
      const int64_t peer_us = std::clamp<int64_t>(pong.wall_unix_us(), 0, INT64_MAX / 2);
      probe.result.set_clock_ahead_us(peer_us - probe.sent.wall_unix_us - round_trip_us / 2);
    }
    if (++probe.pongs < kPings) ping(from, probe);
  }
}

void Examinations::on_report(uint64_t from, const pb::DoctorMessage& report) {
  for (OpenCall& call : calls_)
    if (call.id == report.id()) call.reports[from] = report;
}

void Examinations::advance() {
  const ClusterView view = host_.view();
  const Instant now = host_.now().monotonic;
  observations_.observe(view, now);
  if (!is_busy()) return;
  std::erase_if(measurements_, [&](const Measurement& measurement) {
    const bool has_pongs = std::ranges::all_of(measurement.probes, [&](const auto& probe) {
      return probe.second.pongs >= kPings || !view.is_connected_to(probe.first);
    });
    const bool is_complete = has_pongs && view.applied_index >= measurement.commit_index;
    if (!is_complete && now < measurement.deadline) return false;
    report(measurement, view);
    return true;
  });
  std::erase_if(calls_, [&](OpenCall& call) {
    const bool has_reports = std::ranges::all_of(view.members, [&](const Member& member) {
      return call.reports.contains(member.id) || !view.is_connected_to(member.id);
    });
    if (!call.reports.contains(view.member_id) || (!has_reports && now < call.deadline)) return false;
    answer(call, view, now);
    return true;
  });
  if (shared_ && now - shared_at_ < kStaleAge) answer_pollers(Instant{now.us - kPollerWait.us});
}

void Examinations::report(const Measurement& measurement, const ClusterView& view) {
  pb::DoctorMessage message = doctor_message(pb::DoctorMessage::REPORT, measurement.question_id);
  v1::MemberReport& report = *message.mutable_report() = host_.describe(view, measurement.bundle);
  report.set_entries_behind(std::max(measurement.commit_index, view.applied_index) - view.applied_index);
  for (const auto& [id, probe] : measurement.probes) {
    v1::MemberReport::Peer& peer = *report.add_peers() = probe.result;
    peer.set_id(id);
    peer.set_is_connected(peer.has_answered() || view.is_connected_to(id));
  }
  if (const Result<unsigned> size = host_.wanted_size(); size.is_ok())
    message.set_wanted_size(*size);
  else
    message.set_wanted_size_error(printable_text(size.status().message()));
  if (measurement.asked_by) return host_.send(*measurement.asked_by, message);
  on_report(view.member_id, message);
}

void Examinations::answer(OpenCall& call, const ClusterView& view, Instant now) const {
  std::vector<Member> members = view.members;
  if (view.find(view.member_id) == nullptr) members.push_back({.id = view.member_id});  // It is joining.
  std::vector<SizeFile> sizes;
  v1::ExamineResponse response;
  response.set_examined_by(view.member_id);
  for (const Member& member : members) {
    v1::ExaminedMember& examined = *response.add_members();
    examined.set_id(member.id);
    examined.set_name(printable_text(member.name));
    examined.set_is_voter(member.is_voter);
    const auto report = call.reports.find(member.id);
    examined.set_is_connected(report != call.reports.end() || view.is_connected_to(member.id));
    if (!examined.is_connected()) observations_.add_down_time(examined, now);
    if (report == call.reports.end()) continue;
    *examined.mutable_report() = std::move(*report->second.mutable_report());
    sizes.push_back({member.id, report->second.wanted_size(), report->second.wanted_size_error()});
  }
  add_findings(call.request, response, observations_.is_compacted_regularly(now));
  add_size_findings(sizes, response);
  call.done(std::move(response));
}

}  // namespace rallypoint::server

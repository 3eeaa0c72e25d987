#include "rendezvous/job/evidence.h"

#include <algorithm>
#include <map>
#include <set>
#include <string_view>
#include <tuple>

#include "raft/base/yield.h"
#include "rendezvous/job_words.h"
#include "rendezvous/methods.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kEvidenceBytesMax = 256 << 10;
constexpr int64_t kOperationsMax = 16;
constexpr int64_t kPositionsMax = 32;
constexpr int64_t kRankRangesMax = 64;
constexpr int64_t kStillMsMax = int64_t{3660} * 24 * 3600 * 1000;
/// The stacks of all nodes share this, but each node gets between the next two.
constexpr uint32_t kRoundStackBytes = 8 << 20;
constexpr uint32_t kNodeStackBytesMin = 1 << 10;
constexpr uint32_t kNodeStackBytesMax = 32 << 10;
/// Of a diagnosis. Further groups are only counted.
constexpr int kStackGroupsMax = 16;
constexpr size_t kStackGroupsBytesMax = 32 << 10;
constexpr size_t kOneStackBytesMax = 4 << 10;
constexpr size_t kRankListBytesMax = 80;
constexpr size_t kExceptionBytesMax = 300;

Status check_at_most(const char* what, int64_t value, int64_t most) {
  if (value >= 0 && value <= most) return Status::ok();
  return Status::invalid_argument(
      "evidence: " + std::string(what) + " is " + std::to_string(value) +
      (most < 0 ? ", but the list is empty" : "; allowed are 0 to " + std::to_string(most)));
}

Status check_worker(const v1::WorkerEvidence& worker, const v1::NodeEvidence& node) {
  RALLY_RETURN_IF_ERROR(check_at_most("still_ms", worker.still_ms(), kStillMsMax));
  RALLY_RETURN_IF_ERROR(check_at_most("the number of operations", worker.operations_size(), kOperationsMax));
  RALLY_RETURN_IF_ERROR(check_at_most("the number of positions", worker.positions_size(), kPositionsMax));
  if (worker.has_stack())
    RALLY_RETURN_IF_ERROR(check_at_most("the index of a stack", worker.stack(), node.stacks_size() - 1));
  for (const auto& operation : worker.operations())
    if (!operation.is_p2p())
      RALLY_RETURN_IF_ERROR(check_at_most("the index of a group", operation.group(), node.groups_size() - 1));
  for (const auto& position : worker.positions())
    RALLY_RETURN_IF_ERROR(check_at_most("the index of a group", position.group(), node.groups_size() - 1));
  return Status::ok();
}

Status check_job_id(const std::string& job) {
  v1::ShowRequest show;
  show.set_job(job);
  return validate(show);
}

void cut_text(std::string& text, size_t bytes_max) {
  if (text.size() > bytes_max) text = bytes_max < 4 ? std::string() : shortened(text, bytes_max);
}

}  // namespace

Status validate(const v1::InquiryRequest& request) {
  return check_job_id(request.job());
}

Status validate(const v1::EvidenceRequest& request) {
  RALLY_RETURN_IF_ERROR(check_job_id(request.job()));
  if (!request.suspects() && !request.moved() && !request.has_evidence())
    return Status::invalid_argument("the request has none of suspects, evidence and moved; set one of them");
  RALLY_RETURN_IF_ERROR(
      check_at_most("the number of bytes", static_cast<int64_t>(request.ByteSizeLong()), kEvidenceBytesMax));
  const v1::NodeEvidence& node = request.evidence();
  for (const v1::ProcessGroup& group : node.groups())
    RALLY_RETURN_IF_ERROR(
        check_at_most("the number of a group's ranges", group.ranks_size(), kRankRangesMax));
  for (const v1::WorkerEvidence& worker : node.workers()) RALLY_RETURN_IF_ERROR(check_worker(worker, node));
  return Status::ok();
}

Status check_ranks(const v1::NodeEvidence& evidence, const v1::Seat& seat) {
  const uint32_t last = seat.first_rank() + seat.node().local_world_size() - 1;
  std::set<uint32_t> seen;
  for (const v1::WorkerEvidence& worker : evidence.workers())
    if (worker.rank() < seat.first_rank() || worker.rank() > last || !seen.insert(worker.rank()).second)
      return Status::invalid_argument("evidence: node \"" + seat.node().name() + "\" lists rank " +
                                      std::to_string(worker.rank()) + "; allowed are " +
                                      std::to_string(seat.first_rank()) + " to " + std::to_string(last) +
                                      ", each once");
  return Status::ok();
}

uint32_t stack_bytes_per_node(uint32_t nodes) {
  return std::clamp(kRoundStackBytes / std::max(nodes, 1U), kNodeStackBytesMin, kNodeStackBytesMax);
}

v1::NodeEvidence trimmed_evidence(v1::NodeEvidence evidence, uint32_t stack_bytes_max) {
  evidence.DiscardUnknownFields();
  size_t stack_bytes = 0;
  for (std::string& stack : *evidence.mutable_stacks()) {
    cut_text(stack, kOneStackBytesMax);
    stack_bytes += stack.size();
  }
  if (stack_bytes > stack_bytes_max)
    for (std::string& stack : *evidence.mutable_stacks())
      cut_text(stack, stack_bytes_max / static_cast<size_t>(evidence.stacks_size()));
  for (v1::WorkerEvidence& worker : *evidence.mutable_workers()) {
    cut_text(*worker.mutable_location(), kLocationBytesMax);
    cut_text(*worker.mutable_exception(), kExceptionBytesMax);
    for (auto& operation : *worker.mutable_operations()) {
      cut_text(*operation.mutable_name(), kLocationBytesMax);
      cut_text(*operation.mutable_shape(), kLocationBytesMax);
    }
  }
  return evidence;
}

bool clear_newer_fields(v1::NodeEvidence& evidence, ClusterVersion version) {
  const size_t bytes = evidence.ByteSizeLong();
  for (v1::WorkerEvidence& worker : *evidence.mutable_workers()) {
    if (version < since::kEndedScripts) worker.clear_has_ended();
    if (version >= since::kNcclVerdicts) continue;
    worker.clear_exception();
    worker.clear_is_starting();
  }
  return evidence.ByteSizeLong() != bytes;
}

void group_stacks(const v1::Round& round, const EvidenceBySeat& evidence, v1::Diagnosis& diagnosis) {
  struct Group {
    std::string_view text;
    std::vector<uint32_t> ranks;
    bool is_named = false;
  };
  const v1::Verdict& verdict = diagnosis.verdict();
  std::map<std::string_view, Group> by_text;
  for (const auto& [seat, node] : evidence) {
    yield_point();
    const bool is_named = round.seats(static_cast<int>(seat)).node().name() == verdict.node();
    for (const v1::WorkerEvidence& worker : node.workers()) {
      if (!worker.has_stack() || node.stacks(static_cast<int>(worker.stack())).empty()) continue;
      const std::string& text = node.stacks(static_cast<int>(worker.stack()));
      Group& group = by_text[text];
      group.text = text;
      group.ranks.push_back(worker.rank());
      group.is_named =
          group.is_named || (is_named && (!verdict.has_rank() || verdict.rank() == worker.rank()));
    }
  }
  std::vector<Group*> groups;
  for (auto& [text, group] : by_text) {
    std::ranges::sort(group.ranks);
    groups.push_back(&group);
  }
  std::ranges::sort(groups, {}, [](const Group* group) {
    return std::tuple(!group->is_named, group->ranks.size(), group->ranks.front());
  });
  size_t bytes = 0;
  for (const Group* group : groups) {
    bytes += group->text.size();
    if (diagnosis.stacks_size() == kStackGroupsMax || bytes > kStackGroupsBytesMax) break;
    v1::StackGroup& shown = *diagnosis.add_stacks();
    shown.set_text(std::string(group->text));
    shown.set_workers(static_cast<uint32_t>(group->ranks.size()));
    shown.set_ranks(rank_list_text(group->ranks));
  }
  diagnosis.set_stacks_left_out(static_cast<uint32_t>(std::ssize(groups) - diagnosis.stacks_size()));
}

std::string rank_list_text(const std::vector<uint32_t>& ranks) {
  std::string text;
  for (size_t first = 0, last = 0; first < ranks.size(); first = ++last) {
    if (text.size() > kRankListBytesMax) return text + ", ...";
    while (last + 1 < ranks.size() && ranks[last + 1] == ranks[last] + 1) ++last;
    text += (first == 0 ? "" : ", ") + std::to_string(ranks[first]);
    if (last != first) text += '-' + std::to_string(ranks[last]);
  }
  return text;
}

}  // namespace rallypoint::rendezvous

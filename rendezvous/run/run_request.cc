#include "rendezvous/run/run_request.h"

#include "raft/base/byte_order.h"
#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

/// What torchrun calls a run whose user gave it no name: unrelated jobs would meet under it.
constexpr std::string_view kDefaultIds[] = {"none", "default"};
/// Such a text becomes part of a cause, which may have 4096 bytes.
constexpr size_t kSaveTextBytesMax = 512;
constexpr int64_t kHoldMsMax = 3'600'000;
constexpr uint32_t kSaveMsMax = 24 * 3600 * 1000;

Status validate_id(const std::string& run) {
  if (run.empty() || run.size() > 256 || run.find('\0') != std::string::npos)
    return Status::invalid_argument("run has " + std::to_string(run.size()) +
                                    " bytes; allowed are 1 to 256, none of them zero");
  return Status::ok();
}

}  // namespace

Status validate_text(const char* name, const std::string& text) {
  if (text.size() > 4096)
    return Status::invalid_argument(std::string(name) + " has " + std::to_string(text.size()) +
                                    " bytes; allowed are 0 to 4096");
  return Status::ok();
}

Status validate(const v1::JoinRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  RALLY_RETURN_IF_ERROR(validate_text("job_key", request.job_key()));
  RALLY_RETURN_IF_ERROR(validate_text("dialect", request.dialect()));
  for (const std::string_view id : kDefaultIds)
    if (request.run() == id && request.job_key().empty())
      return Status::invalid_argument("run \"" + request.run() +
                                      "\" is what a run is called that was given no id, so unrelated jobs "
                                      "would meet: give it an id, or a job_key");
  RALLY_RETURN_IF_ERROR(validate_node(request.node()));
  return merged_config({}, request.config()).status();
}
Status validate(const v1::LeaveRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  return validate_text("reason", request.reason());
}
Status validate(const v1::CloseRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  RALLY_RETURN_IF_ERROR(validate_text("by", request.by()));
  return validate_text("reason", request.reason());
}
Status validate(const v1::ReopenRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  return validate_text("job_key", request.job_key());
}
Status validate(const v1::ConfigureRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::FailRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  return validate_text("reason", request.reason());
}
Status validate(const v1::PromiseRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  return validate_text("reason", request.reason());
}
Status validate(const v1::HoldRequest& request) {
  if (request.for_ms() < 1 || request.for_ms() > kHoldMsMax)
    return Status::invalid_argument("for_ms is " + std::to_string(request.for_ms()) + "; allowed are 1 to " +
                                    std::to_string(kHoldMsMax));
  return validate_id(request.run());
}
Status validate(const v1::ResumeRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::HealthRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  RALLY_RETURN_IF_ERROR(validate_node_name(request.node()));
  return validate_text("reason", request.reason());
}
Status validate(const v1::WatchRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::DescribeRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::NoticeRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::SaveRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  if (request.reason().size() > kSaveTextBytesMax)
    return Status::invalid_argument("reason has " + std::to_string(request.reason().size()) +
                                    " bytes; allowed are 0 to " + std::to_string(kSaveTextBytesMax));
  return Status::ok();
}
Status validate(const v1::AgreeRequest& request) {
  RALLY_RETURN_IF_ERROR(validate_id(request.run()));
  if (request.save() == 0) return Status::invalid_argument("save is 0; saves are numbered from 1");
  if (request.calls() >= uint64_t{1} << 62)
    return Status::invalid_argument("calls is " + std::to_string(request.calls()) + "; it must be below 2^62");
  if (request.refusal().size() > kSaveTextBytesMax)
    return Status::invalid_argument("refusal has " + std::to_string(request.refusal().size()) +
                                    " bytes; allowed are 0 to " + std::to_string(kSaveTextBytesMax));
  if (request.refusal().empty() && (request.save_ms() == 0 || request.save_ms() > kSaveMsMax))
    return Status::invalid_argument("save_ms is " + std::to_string(request.save_ms()) + "; allowed are 1 to " +
                                    std::to_string(kSaveMsMax));
  return Status::ok();
}
Status validate(const v1::ConfirmRequest& request) {
  return validate_id(request.run());
}
Status validate(const v1::CanSaveRequest& request) {
  return validate_id(request.run());
}

std::string AgentId::key() const {
  std::string key = run;
  key.push_back('\0');
  key += node;
  key.push_back('\0');
  append_big_endian<uint64_t>(key, incarnation);
  return key;
}

std::optional<AgentId> AgentId::of_key(std::string_view key) {
  if (key.size() < 10) return std::nullopt;
  AgentId agent;
  agent.incarnation = big_endian_at<uint64_t>(key, key.size() - 8);
  key.remove_suffix(9);
  const size_t end = key.find('\0');
  if (end == std::string_view::npos) return std::nullopt;
  agent.run = key.substr(0, end);
  agent.node = key.substr(end + 1);
  return agent;
}

std::optional<AgentId> agent_of(Kind kind, std::string_view request) {
  if (kind == Kind::kJoin) {
    v1::JoinRequest join;
    if (!join.ParseFromArray(request.data(), static_cast<int>(request.size()))) return std::nullopt;
    return AgentId{join.run(), join.node().name(), join.node().incarnation()};
  }
  if (kind != Kind::kWatch) return std::nullopt;
  v1::WatchRequest watch;
  if (!watch.ParseFromArray(request.data(), static_cast<int>(request.size())) || watch.node().empty())
    return std::nullopt;
  return AgentId{watch.run(), watch.node(), watch.incarnation()};
}

}  // namespace rallypoint::rendezvous

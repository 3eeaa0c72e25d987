// All methods are of one shape: one message is parsed, validated, and told by its plan whether it changes
// something; the node answers with the encoded response, perhaps much later (rendezvous/part.h). A new method
// is a row below and its plan.
#include "server/api/rally/services.h"

#include <algorithm>
#include <memory>
#include <vector>

#include "rendezvous/job/evidence.h"
#include "rendezvous/job/job_request.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/kinds.h"
#include "rendezvous/quota.pb.h"
#include "rendezvous/lighthouse/lighthouse_request.h"
#include "rendezvous/run/run_request.h"
#include "rendezvous/store/store_request.h"
#include "server/api/key_session.h"
#include "server/api/rally/examine.h"
#include "server/api/rally/inspect.h"
#include "server/api/rally/run_token.h"
#include "server/api/rally/series.h"
#include "server/api/rally/submit_call.h"

namespace rallypoint::server {
namespace {

using rendezvous::Kind;

constexpr size_t kIdempotencyKeyMax = 128;

/// Whether the request must go through the log, or what is wrong with it. It may fill in what the client left
/// out.
template <class Request>
using Plan = Result<bool> (*)(Request&);

/// Checks are what monitors of thousands of ranks send every second, all the time.
template <class Request>
bool is_patient(const Request& request) {
  if constexpr (std::is_same_v<Request, rallypoint::v1::StoreRequest>) return request.operation() == rallypoint::v1::STORE_CHECK;
  return false;
}

template <class Request>
class RallyHandler final : public RpcHandler {
 public:
  RallyHandler(Rpc& rpc, Kind kind, Plan<Request> plan, size_t bytes_max)
      : rpc_(rpc), kind_(kind), plan_(plan), bytes_max_(bytes_max) {}

  void on_message(std::string_view message) override {
    Request request;
    if (message.size() > bytes_max_)
      return rpc_.finish(Status::invalid_argument("the request has " + std::to_string(message.size()) +
                                                  " bytes; at most " + std::to_string(bytes_max_) +
                                                  " are allowed (option max-request-bytes)"));
    if (!request.ParseFromArray(message.data(), static_cast<int>(message.size())))
      return rpc_.finish(
          Status::internal("grpc: error unmarshalling request: malformed " + request.GetTypeName()));
    auto logged = plan_(request);
    if (!logged.is_ok()) return rpc_.finish(logged.status());
    const std::string_view key = rpc_.metadata("rallypoint-idempotency-key");
    if (key.size() > kIdempotencyKeyMax)
      return rpc_.finish(Status::invalid_argument("rallypoint-idempotency-key: at most 128 bytes"));
    called_ = true;
    // A question has a use for it too: there may be something to take by then.
    submit_rally_call(rpc_, request, RallyCall{rpc_.call(), kind_, Bytes(request.SerializeAsString()), *logged, rpc_.time_left(), std::string(key), is_patient(request),
                          !rpc_.metadata("rallypoint-movable").empty(), key_session(rpc_)});
  }
  void on_reply(Reply&& reply) override {
    if (const auto* message = std::get_if<Bytes>(&reply.body)) {
      rpc_.send(*message);
      return rpc_.finish(Status::ok());
    }
    const auto* status = std::get_if<Status>(&reply.body);
    if (status == nullptr || status->is_ok())
      return rpc_.finish(Status::internal("the node gave an answer of another kind"));
    // Whether it was done is not known; clients read Unavailable as that.
    rpc_.finish(status->code() == Code::kOutcomeUnknown ? Status::unavailable(status->message()) : *status);
  }
  void on_cancel() override {
    if (called_) rpc_.submit(CancelCall{rpc_.call()});
  }

 private:
  Rpc& rpc_;
  const Kind kind_;
  const Plan<Request> plan_;
  const size_t bytes_max_;
  bool called_ = false;
};

class Table {
 public:
  Table(RpcTable& table, const RallySettings& settings) : table_(table), settings_(settings) {}

  template <class Request, class Response>
  void add(std::string_view path, Kind kind, Permission permission,
           std::vector<std::string_view> gateway_paths, Plan<Request> plan) {
    RpcMethod method(permission);
    method.path = path;
    method.held = true;
    method.gateway_paths = std::move(gateway_paths);
    method.request = Request::descriptor();
    method.response = Response::descriptor();
    // The worker store takes what PyTorch's own server takes, whatever the limit for other requests is.
    if (kind == Kind::kStoreCall) method.message_bytes_max = rendezvous::StoreRequestLimits::kRequestBytesMax;
    method.make = [kind, plan, bytes_max = std::max(settings_.request_bytes_max, method.message_bytes_max)](Rpc& rpc) {
      return std::make_unique<RallyHandler<Request>>(rpc, kind, plan, bytes_max);
    };
    table_.add(std::move(method));
  }

 private:
  RpcTable& table_;
  const RallySettings& settings_;
};

Result<bool> plan_store(rallypoint::v1::StoreRequest& request) {
  RALLY_RETURN_IF_ERROR(rendezvous::validate(request));
  // This is not part of validate(), because older releases apply such a request from the log.
  if (request.keep() && request.attempt() != 0)
    return Status::invalid_argument("keep: the keys of attempt " + std::to_string(request.attempt()) +
                                    " end with it; only those of attempt 0 can be kept");
  return rendezvous::must_log(request);
}

/// A read that is validated where it is answered.
template <class Request>
Result<bool> plan_read(Request&) { return false; }

/// Requests to runs and jobs: which of them only ask, the table says.
template <class Request, bool logged>
Result<bool> plan(Request& request) {
  RALLY_RETURN_IF_ERROR(rendezvous::validate(request));
  return logged;
}

}  // namespace

void register_rally_services(RpcTable& table, const RallySettings& settings) {
  using enum Permission;
  Table t(table, settings);
  t.add<v1::StoreRequest, v1::StoreResponse>("/rallypoint.v1.Store/Call", Kind::kStoreCall, kRun,
                                             {"/store/call"}, plan_store);
  t.add<v1::ListStoresRequest, v1::ListStoresResponse>("/rallypoint.v1.Store/List", Kind::kListStores, kRun,
                                                       {"/store/list"}, plan_read);
  t.add<v1::SubmitRequest, v1::JobResponse>("/rallypoint.v1.Jobs/Submit", Kind::kSubmit, kRun, {"/jobs/submit"}, plan<v1::SubmitRequest, true>);
  t.add<v1::ListJobsRequest, v1::ListJobsResponse>("/rallypoint.v1.Jobs/List", Kind::kListJobs, kRun, {"/jobs/list"}, plan<v1::ListJobsRequest, false>);
  t.add<v1::ShowRequest, v1::JobResponse>("/rallypoint.v1.Jobs/Show", Kind::kShowJob, kRun, {"/jobs/show"}, plan<v1::ShowRequest, false>);
  t.add<v1::WaitJobRequest, v1::JobResponse>("/rallypoint.v1.Jobs/Wait", Kind::kWaitJob, kRun, {"/jobs/wait"}, plan<v1::WaitJobRequest, false>);
  t.add<v1::MoveRequest, v1::JobResponse>("/rallypoint.v1.Jobs/Move", Kind::kMoveJob, kRun, {"/jobs/move"}, plan<v1::MoveRequest, true>);
  t.add<v1::HistoryRequest, v1::HistoryResponse>("/rallypoint.v1.Jobs/History", Kind::kJobHistory, kRun, {"/jobs/history"}, plan<v1::HistoryRequest, false>);
  t.add<v1::SetParamRequest, v1::ParamResponse>("/rallypoint.v1.Jobs/SetParam", Kind::kSetParam, kRun, {"/jobs/param/set"}, plan<v1::SetParamRequest, true>);
  t.add<v1::GetParamRequest, v1::ParamResponse>("/rallypoint.v1.Jobs/GetParam", Kind::kGetParam, kRun, {"/jobs/param/get"}, plan<v1::GetParamRequest, false>);
  t.add<v1::ListParamsRequest, v1::ListParamsResponse>("/rallypoint.v1.Jobs/ListParams", Kind::kListParams, kRun, {"/jobs/param/list"}, plan<v1::ListParamsRequest, false>);
  t.add<v1::ReportRequest, v1::ReportResponse>("/rallypoint.v1.Jobs/Report", Kind::kReport, kRun, {"/jobs/report"}, plan<v1::ReportRequest, true>);
  t.add<v1::WorkersRequest, v1::WorkersResponse>("/rallypoint.v1.Jobs/Workers", Kind::kWorkers, kRun, {"/jobs/workers"}, plan<v1::WorkersRequest, false>);
  t.add<v1::BarrierRequest, v1::BarrierResponse>("/rallypoint.v1.Jobs/Barrier", Kind::kBarrier, kRun, {"/jobs/barrier"}, plan<v1::BarrierRequest, true>);
  t.add<v1::InquiryRequest, v1::InquiryResponse>("/rallypoint.v1.Jobs/Inquiry", Kind::kInquiry, kRun, {"/jobs/inquiry"}, plan<v1::InquiryRequest, false>);
  t.add<v1::EvidenceRequest, v1::EvidenceResponse>("/rallypoint.v1.Jobs/Evidence", Kind::kEvidence, kRun, {"/jobs/evidence"}, plan<v1::EvidenceRequest, false>);
  t.add<v1::JobSummariesRequest, v1::JobSummariesResponse>("/rallypoint.v1.JobStatus/Summaries", Kind::kJobSummaries, kRun, {"/jobs/summaries"}, plan_read);
  t.add<v1::JobDetailRequest, v1::JobDetailResponse>("/rallypoint.v1.JobStatus/Detail", Kind::kJobDetail, kRun, {"/jobs/detail"}, plan_read);
  t.add<v1::JobRoundsRequest, v1::JobRoundsResponse>("/rallypoint.v1.JobStatus/Rounds", Kind::kJobRounds, kRun, {"/jobs/rounds"}, plan_read);
  t.add<v1::JobNodesRequest, v1::JobNodesResponse>("/rallypoint.v1.JobStatus/Nodes", Kind::kJobNodes, kRun, {"/jobs/nodes"}, plan_read);
  t.add<v1::JobMapRequest, v1::JobMapResponse>("/rallypoint.v1.JobStatus/Map", Kind::kJobMap, kRun, {"/jobs/map"}, plan_read);
  t.add<v1::JobRanksRequest, v1::JobRanksResponse>("/rallypoint.v1.JobStatus/Ranks", Kind::kJobRanks, kRun, {"/jobs/ranks"}, plan_read);
  t.add<v1::JobBarriersRequest, v1::JobBarriersResponse>("/rallypoint.v1.JobStatus/Barriers", Kind::kJobBarriers, kRun, {"/jobs/barriers"}, plan_read);
  t.add<v1::JobParamsRequest, v1::JobParamsResponse>("/rallypoint.v1.JobStatus/Params", Kind::kJobParams, kRun, {"/jobs/param/page"}, plan_read);
  t.add<v1::BlamedNodesRequest, v1::BlamedNodesResponse>("/rallypoint.v1.JobStatus/BlamedNodes", Kind::kBlamedNodes, kRun, {"/nodes/blamed"}, plan_read);
  t.add<v1::IncidentsRequest, v1::IncidentsResponse>("/rallypoint.v1.JobStatus/Incidents", Kind::kIncidents, kRun, {"/nodes/incidents"}, plan_read);
  t.add<v1::JoinRequest, v1::JoinResponse>("/rallypoint.v1.Rendezvous/Join", Kind::kJoin, kRun,
                                           {"/rendezvous/join"}, plan<v1::JoinRequest, true>);
  t.add<v1::WatchRequest, v1::WatchResponse>("/rallypoint.v1.Rendezvous/Watch", Kind::kWatch, kRun,
                                             {"/rendezvous/watch"}, plan<v1::WatchRequest, false>);
  t.add<v1::LeaveRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Leave", Kind::kLeave, kRun,
                                           {"/rendezvous/leave"}, plan<v1::LeaveRequest, true>);
  t.add<v1::CloseRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Close", Kind::kClose, kRun,
                                           {"/rendezvous/close"}, plan<v1::CloseRequest, true>);
  t.add<v1::ReopenRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Reopen", Kind::kReopen, kRun,
                                            {"/rendezvous/reopen"}, plan<v1::ReopenRequest, true>);
  t.add<v1::ConfigureRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Configure", Kind::kConfigure, kRun,
                                               {"/rendezvous/configure"}, plan<v1::ConfigureRequest, true>);
  t.add<v1::FailRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Fail", Kind::kFail, kRun,
                                          {"/rendezvous/fail"}, plan<v1::FailRequest, true>);
  t.add<v1::PromiseRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Promise", Kind::kPromise, kRun,
                                             {"/rendezvous/promise"}, plan<v1::PromiseRequest, true>);
  t.add<v1::HealthRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Health", Kind::kHealth, kRun,
                                            {"/rendezvous/health"}, plan<v1::HealthRequest, true>);
  t.add<v1::DescribeRequest, v1::RunResponse>("/rallypoint.v1.Rendezvous/Describe", Kind::kDescribe, kRun,
                                              {"/rendezvous/describe"}, plan<v1::DescribeRequest, false>);
  t.add<v1::SetQuotaRequest, v1::QuotasResponse>("/rallypoint.v1.Quotas/Set", Kind::kSetQuota, kRoot, {"/quotas/set"}, [](v1::SetQuotaRequest&) -> Result<bool> { return true; });
  t.add<v1::ListQuotasRequest, v1::QuotasResponse>("/rallypoint.v1.Quotas/List", Kind::kListQuotas, kRun, {"/quotas/list"}, plan_read);
  t.add<v1::QuorumRequest, v1::QuorumResponse>("/rallypoint.v1.Lighthouse/Quorum", Kind::kQuorum, kRun,
                                               {"/lighthouse/quorum"}, plan<v1::QuorumRequest, false>);
  t.add<v1::HeartbeatRequest, v1::HeartbeatResponse>("/rallypoint.v1.Lighthouse/Heartbeat", Kind::kReplicaHeartbeat, kRun,
                                                     {"/lighthouse/heartbeat"}, plan<v1::HeartbeatRequest, false>);
  t.add<v1::ShowLighthouseRequest, v1::ShowLighthouseResponse>("/rallypoint.v1.Lighthouse/Show", Kind::kShowLighthouse, kRun,
                                                               {"/lighthouse/show"}, plan<v1::ShowLighthouseRequest, false>);
  add_inspect_methods(table, settings.clients);
  table.add(series_method(kRun));
  table.add(run_token_method(kRun, settings.tokens));
  add_token_methods(table);
  table.add(examine_method(kRoot));
}

}  // namespace rallypoint::server

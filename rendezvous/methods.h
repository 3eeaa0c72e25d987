// The table of training's RPCs: each is declared here once. Its registration, gateway route, rights, quota
// demand and audit follow from its row. rendezvous/method.h explains the columns, rendezvous/dispatch.h finds
// the rows, and server/CONTRIBUTING.md has the steps for a new one.
#pragma once

#include <cstdint>
#include <tuple>

#include "raft/base/status.h"
#include "rendezvous/drain.pb.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/lighthouse.pb.h"
#include "rendezvous/method.h"
#include "rendezvous/quota.pb.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"

/// The numbers are on disk, so never change one.
enum class rallypoint::service::Kind : uint32_t {
  kNone = 0,
  kJoin = 100,
  kWatch = 101,
  kLeave = 102,
  kClose = 103,
  kReopen = 104,
  kConfigure = 105,
  kFail = 106,
  kPromise = 107,
  kHealth = 108,
  kDescribe = 109,
  kLost = 110,
  kNotice = 111,
  kSave = 112,
  kAgree = 113,
  kConfirm = 114,
  kSetDrain = 115,
  kListDrains = 116,
  kPreviewDrain = 117,
  kHold = 118,
  kResume = 119,
  kCanSave = 120,
  kStoreCall = 200,
  kListStores = 201,
  kSubmit = 300,
  kListJobs = 301,
  kShowJob = 302,
  kWaitJob = 303,
  kMoveJob = 304,
  kJobHistory = 305,
  kSetParam = 306,
  kGetParam = 307,
  kListParams = 308,
  kReport = 309,
  kWorkers = 310,
  kBarrier = 311,
  kInquiry = 312,
  kEvidence = 313,
  kCountSteps = 314,
  kSample = 315,
  kJobSummaries = 350,
  kJobDetail = 351,
  kJobRounds = 352,
  kJobNodes = 353,
  kJobMap = 354,
  kJobRanks = 355,
  kJobBarriers = 356,
  kJobParams = 357,
  kBlamedNodes = 358,
  kIncidents = 359,
  kQuorumRecord = 400,
  kQuorum = 401,
  kReplicaHeartbeat = 402,
  kShowLighthouse = 403,
  kSetQuota = 900,
  kListQuotas = 901,
};

namespace rallypoint::rendezvous {

inline constexpr uint32_t kKindsPerPart = 100;

// The rules of each request that hold in every state. The receiving member checks them, and so does the state
// machine. InvalidArgument names the field, what it has and what is allowed.
// run/run_request.cc
Status validate(const v1::JoinRequest& request);
Status validate(const v1::WatchRequest& request);
Status validate(const v1::LeaveRequest& request);
Status validate(const v1::CloseRequest& request);
Status validate(const v1::ReopenRequest& request);
Status validate(const v1::ConfigureRequest& request);
Status validate(const v1::FailRequest& request);
Status validate(const v1::PromiseRequest& request);
Status validate(const v1::HoldRequest& request);
Status validate(const v1::ResumeRequest& request);
Status validate(const v1::HealthRequest& request);
Status validate(const v1::DescribeRequest& request);
Status validate(const v1::NoticeRequest& request);
Status validate(const v1::SaveRequest& request);
Status validate(const v1::AgreeRequest& request);
Status validate(const v1::ConfirmRequest& request);
Status validate(const v1::CanSaveRequest& request);
// run/drains.cc
Status validate(const v1::SetDrainRequest& request);
Status validate(const v1::ListDrainsRequest& request);
Status validate(const v1::PreviewDrainRequest& request);
// store/store_request.cc
Status validate(const v1::StoreRequest& request);
// job/job_request.cc
Status validate(const v1::SubmitRequest& request);
Status validate(const v1::ListJobsRequest& request);
Status validate(const v1::ShowRequest& request);
Status validate(const v1::WaitJobRequest& request);
Status validate(const v1::MoveRequest& request);
Status validate(const v1::HistoryRequest& request);
Status validate(const v1::SetParamRequest& request);
Status validate(const v1::GetParamRequest& request);
Status validate(const v1::ListParamsRequest& request);
Status validate(const v1::ReportRequest& request);
Status validate(const v1::CountStepsRequest& request);
Status validate(const v1::WorkersRequest& request);
Status validate(const v1::BarrierRequest& request);
// job/evidence.cc
Status validate(const v1::InquiryRequest& request);
Status validate(const v1::EvidenceRequest& request);
// job/job_samples.cc
Status validate(const v1::SampleRequest& request);
// lighthouse/lighthouse_request.cc
Status validate(const v1::QuorumRequest& request);
Status validate(const v1::HeartbeatRequest& request);
Status validate(const v1::ShowLighthouseRequest& request);

// clang-format off
inline constexpr std::tuple kMethods{
    // Runs
    write_row<v1::JoinRequest, v1::JoinResponse>(
        Kind::kJoin, "/rallypoint.v1.Rendezvous/Join", "/rendezvous/join", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kHeld, ClusterVersion::k1, Demand::kEstimated, Kept::kFlat),
    write_row<v1::LeaveRequest, v1::RunResponse>(
        Kind::kLeave, "/rallypoint.v1.Rendezvous/Leave", "/rendezvous/leave", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kNothing, Kept::kRun),
    write_row<v1::CloseRequest, v1::RunResponse>(
        Kind::kClose, "/rallypoint.v1.Rendezvous/Close", "/rendezvous/close", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kNothing, Kept::kRun),
    write_row<v1::ReopenRequest, v1::RunResponse>(
        Kind::kReopen, "/rallypoint.v1.Rendezvous/Reopen", "/rendezvous/reopen", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kRun),
    write_row<v1::ConfigureRequest, v1::RunResponse>(
        Kind::kConfigure, "/rallypoint.v1.Rendezvous/Configure", "/rendezvous/configure", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kRun),
    write_row<v1::FailRequest, v1::RunResponse>(
        Kind::kFail, "/rallypoint.v1.Rendezvous/Fail", "/rendezvous/fail", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kNothing, Kept::kRun),
    write_row<v1::PromiseRequest, v1::RunResponse>(
        Kind::kPromise, "/rallypoint.v1.Rendezvous/Promise", "/rendezvous/promise", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kHistory, Kept::kRun),
    write_row<v1::HoldRequest, v1::RunResponse>(
        Kind::kHold, "/rallypoint.v1.Rendezvous/Hold", "/rendezvous/hold", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, since::kHolds, Demand::kNothing, Kept::kRun),
    write_row<v1::ResumeRequest, v1::ResumeResponse>(
        Kind::kResume, "/rallypoint.v1.Rendezvous/Resume", "/rendezvous/resume", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kHeld, since::kInterruptions, Demand::kNothing, Kept::kFlat),
    write_row<v1::HealthRequest, v1::RunResponse>(
        Kind::kHealth, "/rallypoint.v1.Rendezvous/Health", "/rendezvous/health", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kRun),
    read_row<v1::WatchRequest, v1::WatchResponse>(
        Kind::kWatch, "/rallypoint.v1.Rendezvous/Watch", "/rendezvous/watch", Handler::kRuns,
        Rights::kByRequest, Answered::kHeld),
    read_row<v1::DescribeRequest, v1::RunResponse>(
        Kind::kDescribe, "/rallypoint.v1.Rendezvous/Describe", "/rendezvous/describe", Handler::kRuns,
        Rights::kReadRun, Answered::kLookup),
    leader_row<v1::Lost>(Kind::kLost, Handler::kRuns, ClusterVersion::k1, Demand::kNothing),

    // Planned saves and moves
    write_row<v1::NoticeRequest, v1::RunResponse>(
        Kind::kNotice, "/rallypoint.v1.Rendezvous/Notice", "/rendezvous/notice", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, since::kPlannedMoves, Demand::kNothing, Kept::kRun),
    write_row<v1::SaveRequest, v1::RunResponse>(
        Kind::kSave, "/rallypoint.v1.Rendezvous/Save", "/rendezvous/save", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, since::kPlannedMoves, Demand::kHistory, Kept::kRun),
    write_row<v1::AgreeRequest, v1::AgreeResponse>(
        Kind::kAgree, "/rallypoint.v1.Rendezvous/Agree", "/rendezvous/agree", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kHeld, since::kPlannedMoves, Demand::kNothing, Kept::kFlat),
    write_row<v1::ConfirmRequest, v1::ConfirmResponse>(
        Kind::kConfirm, "/rallypoint.v1.Rendezvous/Confirm", "/rendezvous/confirm", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kHeld, since::kPlannedMoves, Demand::kNothing, Kept::kFlat),
    write_row<v1::CanSaveRequest, v1::RunResponse>(
        Kind::kCanSave, "/rallypoint.v1.Rendezvous/CanSave", "/rendezvous/can-save", Handler::kRuns,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, since::kConfirmedSaves, Demand::kNothing, Kept::kRun),
    write_row<v1::SetDrainRequest, v1::SetDrainResponse>(
        Kind::kSetDrain, "/rallypoint.v1.Drains/Set", "/drains/set", Handler::kRuns,
        Rights::kRoot, Logged::kAlways, Answered::kAtOnce, since::kPlannedMoves, Demand::kNothing, Kept::kOwnSize),
    read_row<v1::ListDrainsRequest, v1::ListDrainsResponse>(
        Kind::kListDrains, "/rallypoint.v1.Drains/List", "/drains/list", Handler::kRuns,
        Rights::kUser, Answered::kListing),
    read_row<v1::PreviewDrainRequest, v1::PreviewDrainResponse>(
        Kind::kPreviewDrain, "/rallypoint.v1.Drains/Preview", "/drains/preview", Handler::kRuns,
        Rights::kRoot, Answered::kListing),

    // Worker stores
    write_row<v1::StoreRequest, v1::StoreResponse>(
        Kind::kStoreCall, "/rallypoint.v1.Store/Call", "/store/call", Handler::kStore,
        Rights::kByRequest, Logged::kByRequest, Answered::kByRequest, ClusterVersion::k1, Demand::kEstimated, Kept::kOwnSize),
    read_row<v1::ListStoresRequest, v1::ListStoresResponse>(
        Kind::kListStores, "/rallypoint.v1.Store/List", "/store/list", Handler::kStore,
        Rights::kReadableRuns, Answered::kListing),

    // Jobs
    write_row<v1::SubmitRequest, v1::JobResponse>(
        Kind::kSubmit, "/rallypoint.v1.Jobs/Submit", "/jobs/submit", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kJob),
    write_row<v1::MoveRequest, v1::JobResponse>(
        Kind::kMoveJob, "/rallypoint.v1.Jobs/Move", "/jobs/move", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kJob),
    write_row<v1::SetParamRequest, v1::ParamResponse>(
        Kind::kSetParam, "/rallypoint.v1.Jobs/SetParam", "/jobs/param/set", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kOwnSize),
    write_row<v1::ReportRequest, v1::ReportResponse>(
        Kind::kReport, "/rallypoint.v1.Jobs/Report", "/jobs/report", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, ClusterVersion::k1, Demand::kEstimated, Kept::kOwnSize),
    write_row<v1::CountStepsRequest, v1::CountStepsResponse>(
        Kind::kCountSteps, "/rallypoint.v1.Jobs/CountSteps", "/jobs/steps", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kAtOnce, since::kCountedSteps, Demand::kHistory, Kept::kFlat),
    write_row<v1::BarrierRequest, v1::BarrierResponse>(
        Kind::kBarrier, "/rallypoint.v1.Jobs/Barrier", "/jobs/barrier", Handler::kJobs,
        Rights::kWriteRun, Logged::kAlways, Answered::kHeld, ClusterVersion::k1, Demand::kEstimated, Kept::kOwnSize),
    write_row<v1::EvidenceRequest, v1::EvidenceResponse>(
        Kind::kEvidence, "/rallypoint.v1.Jobs/Evidence", "/jobs/evidence", Handler::kJobs,
        Rights::kWriteRun, Logged::kIfNeeded, Answered::kAtOnce, since::kVerdicts, Demand::kHistory, Kept::kFlat),
    write_row<v1::SampleRequest, v1::SampleResponse>(
        Kind::kSample, "/rallypoint.v1.Jobs/Sample", "/jobs/sample", Handler::kJobs,
        Rights::kWriteRun, Logged::kIfNeeded, Answered::kAtOnce, since::kSlowRanks, Demand::kHistory, Kept::kFlat),
    read_row<v1::ListJobsRequest, v1::ListJobsResponse>(
        Kind::kListJobs, "/rallypoint.v1.Jobs/List", "/jobs/list", Handler::kJobs,
        Rights::kReadableRuns, Answered::kListing),
    read_row<v1::ShowRequest, v1::JobResponse>(
        Kind::kShowJob, "/rallypoint.v1.Jobs/Show", "/jobs/show", Handler::kJobs,
        Rights::kReadRun, Answered::kLookup),
    read_row<v1::WaitJobRequest, v1::JobResponse>(
        Kind::kWaitJob, "/rallypoint.v1.Jobs/Wait", "/jobs/wait", Handler::kJobs,
        Rights::kReadRun, Answered::kLookup),
    read_row<v1::HistoryRequest, v1::HistoryResponse>(
        Kind::kJobHistory, "/rallypoint.v1.Jobs/History", "/jobs/history", Handler::kJobs,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::GetParamRequest, v1::ParamResponse>(
        Kind::kGetParam, "/rallypoint.v1.Jobs/GetParam", "/jobs/param/get", Handler::kJobs,
        Rights::kReadRun, Answered::kLookup),
    read_row<v1::ListParamsRequest, v1::ListParamsResponse>(
        Kind::kListParams, "/rallypoint.v1.Jobs/ListParams", "/jobs/param/list", Handler::kJobs,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::WorkersRequest, v1::WorkersResponse>(
        Kind::kWorkers, "/rallypoint.v1.Jobs/Workers", "/jobs/workers", Handler::kJobs,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::InquiryRequest, v1::InquiryResponse>(
        Kind::kInquiry, "/rallypoint.v1.Jobs/Inquiry", "/jobs/inquiry", Handler::kJobs,
        Rights::kWriteRun, Answered::kHeld),

    // The status of jobs
    read_row<v1::JobSummariesRequest, v1::JobSummariesResponse>(
        Kind::kJobSummaries, "/rallypoint.v1.JobStatus/Summaries", "/jobs/summaries", Handler::kJobStatus,
        Rights::kReadableRuns, Answered::kListing),
    read_row<v1::JobDetailRequest, v1::JobDetailResponse>(
        Kind::kJobDetail, "/rallypoint.v1.JobStatus/Detail", "/jobs/detail", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobRoundsRequest, v1::JobRoundsResponse>(
        Kind::kJobRounds, "/rallypoint.v1.JobStatus/Rounds", "/jobs/rounds", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobNodesRequest, v1::JobNodesResponse>(
        Kind::kJobNodes, "/rallypoint.v1.JobStatus/Nodes", "/jobs/nodes", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobMapRequest, v1::JobMapResponse>(
        Kind::kJobMap, "/rallypoint.v1.JobStatus/Map", "/jobs/map", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobRanksRequest, v1::JobRanksResponse>(
        Kind::kJobRanks, "/rallypoint.v1.JobStatus/Ranks", "/jobs/ranks", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobBarriersRequest, v1::JobBarriersResponse>(
        Kind::kJobBarriers, "/rallypoint.v1.JobStatus/Barriers", "/jobs/barriers", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::JobParamsRequest, v1::JobParamsResponse>(
        Kind::kJobParams, "/rallypoint.v1.JobStatus/Params", "/jobs/param/page", Handler::kJobStatus,
        Rights::kReadRun, Answered::kListing),
    read_row<v1::BlamedNodesRequest, v1::BlamedNodesResponse>(
        Kind::kBlamedNodes, "/rallypoint.v1.JobStatus/BlamedNodes", "/nodes/blamed", Handler::kJobStatus,
        Rights::kReadableRuns, Answered::kListing),
    read_row<v1::IncidentsRequest, v1::IncidentsResponse>(
        Kind::kIncidents, "/rallypoint.v1.JobStatus/Incidents", "/nodes/incidents", Handler::kJobStatus,
        Rights::kReadableRuns, Answered::kListing),

    // Lighthouses
    read_row<v1::QuorumRequest, v1::QuorumResponse>(
        Kind::kQuorum, "/rallypoint.v1.Lighthouse/Quorum", "/lighthouse/quorum", Handler::kLighthouse,
        Rights::kWriteRun, Answered::kHeld),
    read_row<v1::HeartbeatRequest, v1::HeartbeatResponse>(
        Kind::kReplicaHeartbeat, "/rallypoint.v1.Lighthouse/Heartbeat", "/lighthouse/heartbeat", Handler::kLighthouse,
        Rights::kWriteRun, Answered::kAtOnce),
    read_row<v1::ShowLighthouseRequest, v1::ShowLighthouseResponse>(
        Kind::kShowLighthouse, "/rallypoint.v1.Lighthouse/Show", "/lighthouse/show", Handler::kLighthouse,
        Rights::kReadRun, Answered::kAtOnce),
    leader_row<v1::QuorumRecord>(
        Kind::kQuorumRecord, Handler::kLighthouse, since::kLighthouses, Demand::kHistory),

    // Quotas
    write_row<v1::SetQuotaRequest, v1::QuotasResponse>(
        Kind::kSetQuota, "/rallypoint.v1.Quotas/Set", "/quotas/set", Handler::kQuotas,
        Rights::kRoot, Logged::kAlways, Answered::kAtOnce, since::kQuotas, Demand::kHistory, Kept::kFlat),
    read_row<v1::ListQuotasRequest, v1::QuotasResponse>(
        Kind::kListQuotas, "/rallypoint.v1.Quotas/List", "/quotas/list", Handler::kQuotas,
        Rights::kReadableRuns, Answered::kAtOnce),

    // Tokens
    member_row<v1::TokenRequest, v1::TokenResponse>(
        "/rallypoint.v1.Rendezvous/Token", "/rendezvous/token", Handler::kOwn, Rights::kWriteRun),
};
// clang-format on

}  // namespace rallypoint::rendezvous

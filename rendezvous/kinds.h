// What a request of rallypoint.v1 is, in the log and between the layers: one number per method. A hundred numbers belong to
// each part of the state (rendezvous/part.h). The numbers are on disk: never change one.
#pragma once

#include <cstdint>

namespace rallypoint::rendezvous {

inline constexpr uint32_t kKindsPerPart = 100;

enum class Kind : uint32_t {
  kNone = 0,
  kJoin = 100,       ///< v1.JoinRequest
  kWatch = 101,      ///< v1.WatchRequest; never in the log
  kLeave = 102,      ///< v1.LeaveRequest
  kClose = 103,      ///< v1.CloseRequest
  kReopen = 104,     ///< v1.ReopenRequest
  kConfigure = 105,  ///< v1.ConfigureRequest
  kFail = 106,       ///< v1.FailRequest
  kPromise = 107,    ///< v1.PromiseRequest
  kHealth = 108,     ///< v1.HealthRequest
  kDescribe = 109,   ///< v1.DescribeRequest; never in the log
  kLost = 110,       ///< v1.Lost; only from a leader
  kStoreCall = 200,  ///< v1.StoreRequest
  kListStores = 201,  ///< v1.ListStoresRequest; never in the log
  kSubmit = 300,      ///< v1.SubmitRequest
  kListJobs = 301,    ///< v1.ListJobsRequest; this and what is so marked is never in the log
  kShowJob = 302,     ///< v1.ShowRequest; never
  kWaitJob = 303,     ///< v1.WaitJobRequest; never
  kMoveJob = 304,     ///< v1.MoveRequest
  kJobHistory = 305,  ///< v1.HistoryRequest; never
  kSetParam = 306,    ///< v1.SetParamRequest
  kGetParam = 307,    ///< v1.GetParamRequest; never
  kListParams = 308,  ///< v1.ListParamsRequest; never
  kReport = 309,      ///< v1.ReportRequest
  kWorkers = 310,     ///< v1.WorkersRequest; never
  kBarrier = 311,     ///< v1.BarrierRequest
  kInquiry = 312,     ///< v1.InquiryRequest; never
  kEvidence = 313,    ///< v1.EvidenceRequest; only since cluster version 5
  // The service JobStatus. None of these is ever in the log.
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
  // The service Quotas. It is no part, because quotas cover keys too (server/state/quotas.h).
  kSetQuota = 900,    ///< v1.SetQuotaRequest; since cluster version 5
  kListQuotas = 901,  ///< v1.ListQuotasRequest; never in the log
  // The service Lighthouse. The leader answers its calls, which are never in the log.
  kQuorumRecord = 400,      ///< v1.QuorumRecord; only from a leader
  kQuorum = 401,            ///< v1.QuorumRequest
  kReplicaHeartbeat = 402,  ///< v1.HeartbeatRequest
  kShowLighthouse = 403,    ///< v1.ShowLighthouseRequest
};

constexpr bool is_lighthouse_call(Kind kind) { return kind >= Kind::kQuorum && kind <= Kind::kShowLighthouse; }
constexpr bool is_job_status(Kind kind) { return kind >= Kind::kJobSummaries && kind <= Kind::kIncidents; }
/// True if the request names no run, and its answer covers those that the caller may read.
constexpr bool spans_runs(Kind kind) {
  return kind == Kind::kListQuotas || kind == Kind::kListJobs || kind == Kind::kListStores || kind == Kind::kJobSummaries || kind == Kind::kBlamedNodes || kind == Kind::kIncidents;
}

}  // namespace rallypoint::rendezvous

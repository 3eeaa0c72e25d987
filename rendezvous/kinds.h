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
};

}  // namespace rallypoint::rendezvous

// The methods of rallypoint.v1 with their types, for client/method.h's call():
//
//   call(channel, kShowJob, request, {}, [](Result<v1::JobResponse> answer) { ... });
#pragma once

#include "client/method.h"
#include "rendezvous/drain.pb.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"

namespace rallypoint::client {

inline constexpr Method<v1::JoinRequest, v1::JoinResponse> kJoin{"/rallypoint.v1.Rendezvous/Join"};  ///< by its incarnation it is the same join
inline constexpr Method<v1::WatchRequest, v1::WatchResponse> kWatchRound{"/rallypoint.v1.Rendezvous/Watch"};
inline constexpr Method<v1::LeaveRequest, v1::RunResponse> kLeave{"/rallypoint.v1.Rendezvous/Leave", true};
inline constexpr Method<v1::CloseRequest, v1::RunResponse> kClose{"/rallypoint.v1.Rendezvous/Close", true};
inline constexpr Method<v1::ReopenRequest, v1::RunResponse> kReopen{"/rallypoint.v1.Rendezvous/Reopen", true};
inline constexpr Method<v1::ConfigureRequest, v1::RunResponse> kConfigure{"/rallypoint.v1.Rendezvous/Configure", true};
inline constexpr Method<v1::FailRequest, v1::RunResponse> kFail{"/rallypoint.v1.Rendezvous/Fail", true};
inline constexpr Method<v1::PromiseRequest, v1::RunResponse> kPromise{"/rallypoint.v1.Rendezvous/Promise", true};
inline constexpr Method<v1::HoldRequest, v1::RunResponse> kHoldRound{"/rallypoint.v1.Rendezvous/Hold", true};
inline constexpr Method<v1::HealthRequest, v1::RunResponse> kHealth{"/rallypoint.v1.Rendezvous/Health", true};
inline constexpr Method<v1::DescribeRequest, v1::RunResponse> kDescribe{"/rallypoint.v1.Rendezvous/Describe"};
inline constexpr Method<v1::TokenRequest, v1::TokenResponse> kRunToken{"/rallypoint.v1.Rendezvous/Token"};
inline constexpr Method<v1::NoticeRequest, v1::RunResponse> kGiveNotice{"/rallypoint.v1.Rendezvous/Notice", true};
inline constexpr Method<v1::CanSaveRequest, v1::RunResponse> kCanSave{"/rallypoint.v1.Rendezvous/CanSave", true};
inline constexpr Method<v1::SaveRequest, v1::RunResponse> kAskForSave{"/rallypoint.v1.Rendezvous/Save", true};
inline constexpr Method<v1::AgreeRequest, v1::AgreeResponse> kAgreeOnSave{"/rallypoint.v1.Rendezvous/Agree"};  ///< a node's second offer changes nothing
inline constexpr Method<v1::ConfirmRequest, v1::ConfirmResponse> kConfirmSave{"/rallypoint.v1.Rendezvous/Confirm"};
inline constexpr Method<v1::SetDrainRequest, v1::SetDrainResponse> kSetDrain{"/rallypoint.v1.Drains/Set", true};
inline constexpr Method<v1::ListDrainsRequest, v1::ListDrainsResponse> kListDrains{"/rallypoint.v1.Drains/List"};
inline constexpr Method<v1::PreviewDrainRequest, v1::PreviewDrainResponse> kPreviewDrain{"/rallypoint.v1.Drains/Preview"};

inline constexpr Method<v1::SubmitRequest, v1::JobResponse> kSubmitJob{"/rallypoint.v1.Jobs/Submit", true};
inline constexpr Method<v1::ListJobsRequest, v1::ListJobsResponse> kListJobs{"/rallypoint.v1.Jobs/List"};
inline constexpr Method<v1::ShowRequest, v1::JobResponse> kShowJob{"/rallypoint.v1.Jobs/Show"};
inline constexpr Method<v1::WaitJobRequest, v1::JobResponse> kWaitJob{"/rallypoint.v1.Jobs/Wait"};
inline constexpr Method<v1::MoveRequest, v1::JobResponse> kMoveJob{"/rallypoint.v1.Jobs/Move", true};
inline constexpr Method<v1::HistoryRequest, v1::HistoryResponse> kJobHistory{"/rallypoint.v1.Jobs/History"};
inline constexpr Method<v1::SetParamRequest, v1::ParamResponse> kSetParam{"/rallypoint.v1.Jobs/SetParam", true};
inline constexpr Method<v1::GetParamRequest, v1::ParamResponse> kGetParam{"/rallypoint.v1.Jobs/GetParam"};
inline constexpr Method<v1::ListParamsRequest, v1::ListParamsResponse> kListParams{"/rallypoint.v1.Jobs/ListParams"};
inline constexpr Method<v1::ReportRequest, v1::ReportResponse> kReport{"/rallypoint.v1.Jobs/Report", true};
/// One with a number is as good as done once, however often it comes; so it needs no answer that is kept.
inline bool changes(const Method<v1::ReportRequest, v1::ReportResponse>&, const v1::ReportRequest& request) { return request.number() == 0; }
inline constexpr Method<v1::WorkersRequest, v1::WorkersResponse> kWorkers{"/rallypoint.v1.Jobs/Workers"};
inline constexpr Method<v1::BarrierRequest, v1::BarrierResponse> kBarrier{"/rallypoint.v1.Jobs/Barrier"};  ///< by its party's name it is the same call

inline constexpr Method<v1::ListStoresRequest, v1::ListStoresResponse> kListStores{"/rallypoint.v1.Store/List"};
/// Whether it changes something depends on the operation: see changes().
inline constexpr Method<v1::StoreRequest, v1::StoreResponse> kStoreCall{"/rallypoint.v1.Store/Call"};
/// Of the store: whether a second time would not be the same as once.
bool changes(const v1::StoreRequest& request);
inline bool changes(const Method<v1::StoreRequest, v1::StoreResponse>&, const v1::StoreRequest& request) { return changes(request); }
inline bool changes_last(const Method<v1::StoreRequest, v1::StoreResponse>&, const v1::StoreRequest& request) { return request.operation() == v1::STORE_QUEUE_POP; }

}  // namespace rallypoint::client

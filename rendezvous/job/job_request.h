// What may be asked of the jobs: the rules of each request, the same for the service and for the log.
//
// Pure.
#pragma once

#include "raft/base/status.h"
#include "rendezvous/job.pb.h"

namespace rallypoint::rendezvous {

/// InvalidArgument names the field, what it has and what is allowed.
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
Status validate(const v1::WorkersRequest& request);
Status validate(const v1::BarrierRequest& request);

}  // namespace rallypoint::rendezvous

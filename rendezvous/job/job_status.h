// The calls of the service JobStatus (rendezvous/job_status.proto). They only read the state.
//
// Pure and single-threaded. The caller checks the right to read the job that a request names. Answers that
// span jobs are filtered here.
#pragma once

#include <string>
#include <utility>

#include "rendezvous/job/job_scans.h"
#include "rendezvous/methods.h"

namespace rallypoint::rendezvous {

class JobStatusCall {
 public:
  /// Requires a kind of Handler::kJobStatus.
  JobStatusCall(Kind kind, std::string request) : kind_(kind), request_(std::move(request)) {}
  /// Does one slice of the work. Call it until it returns a response or an error.
  SlicedAnswer step(const JobsView& view, JobScans& shared);
  /// About the memory that its scans keep alive.
  [[nodiscard]] size_t bytes_held() const;

 private:
  Kind kind_;
  std::string request_;
  ScanContext::Held scans_;
};

// job_summaries.cc
SlicedAnswer answer_call(const v1::JobSummariesRequest& request, ScanContext& context);
// job_nodes.cc
SlicedAnswer answer_call(const v1::JobNodesRequest& request, const Job& job, ScanContext& context);
SlicedAnswer answer_call(const v1::JobMapRequest& request, const Job& job, ScanContext& context);
SlicedAnswer answer_call(const v1::JobRanksRequest& request, const Job& job, ScanContext& context);
// job_incidents.cc
SlicedAnswer answer_call(const v1::BlamedNodesRequest& request, ScanContext& context);
SlicedAnswer answer_call(const v1::IncidentsRequest& request, ScanContext& context);

}  // namespace rallypoint::rendezvous

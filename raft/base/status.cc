#include "raft/base/status.h"

#include "raft/base/reason.h"

namespace rallypoint {

const char* code_name(Code code) {
  switch (code) {
    case Code::kOk: return "OK";
    case Code::kCancelled: return "Canceled";
    case Code::kUnknown: return "Unknown";
    case Code::kInvalidArgument: return "InvalidArgument";
    case Code::kDeadlineExceeded: return "DeadlineExceeded";
    case Code::kNotFound: return "NotFound";
    case Code::kAlreadyExists: return "AlreadyExists";
    case Code::kPermissionDenied: return "PermissionDenied";
    case Code::kResourceExhausted: return "ResourceExhausted";
    case Code::kFailedPrecondition: return "FailedPrecondition";
    case Code::kAborted: return "Aborted";
    case Code::kOutOfRange: return "OutOfRange";
    case Code::kUnimplemented: return "Unimplemented";
    case Code::kInternal: return "Internal";
    case Code::kUnavailable: return "Unavailable";
    case Code::kDataLoss: return "DataLoss";
    case Code::kUnauthenticated: return "Unauthenticated";
    case Code::kOutcomeUnknown: return "OutcomeUnknown";
  }
  return "Code?";
}

Status Status::of(Reason reason) {
#define RALLY_ETCD_STATUS(value, name, code, text) \
  if (reason == Reason::value) return {Code::code, text, reason};
  RALLY_ETCD_REASONS(RALLY_ETCD_STATUS)
#undef RALLY_ETCD_STATUS
  RALLY_CHECK(reason == Reason::kNone, "reason", reason_name(reason));
  return ok();
}

std::string Status::to_string() const {
  if (is_ok()) return "OK";
  return std::string(code_name(code_)) + ": " + message_;
}

}  // namespace rallypoint

// The rules of `rallypoint doctor`, which turn the reports of the members into findings. Pure.
//
// findings.cc lists the checks. cluster_checks.cc has those that compare members, and member_checks.cc those
// that judge each member alone.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "rendezvous/doctor.pb.h"

namespace rallypoint::server {

/// Runs all checks on `response.members()`, in which the member `examined_by` must have a report.
/// It also sets each member's `is_running`. For `is_compacted_regularly`, see observations.h.
void add_findings(const v1::ExamineRequest& request, v1::ExamineResponse& response,
                  bool is_compacted_regularly = false);

/// What a member has read in its --wanted-size-file.
struct SizeFile {
  uint64_t member_id = 0;
  unsigned size = 0;  ///< 0 without the option, or with an error
  std::string error;
};
/// Adds the check "size" if any member has such a file. Requires that `response` lists these members.
void add_size_findings(const std::vector<SizeFile>& files, v1::ExamineResponse& response);

/// Returns valid UTF-8 on one line. Protobuf refuses other strings, and names and paths may be any bytes.
std::string printable_text(std::string_view bytes);

}  // namespace rallypoint::server

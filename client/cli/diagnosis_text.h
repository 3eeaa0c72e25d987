// The verdicts and stacks of a job, as `job show` prints them. The server words the verdicts. Pure.
#pragma once

#include <cstddef>
#include <string>

#include "rendezvous/job_status.pb.h"

namespace rallypoint::client::cli {

/// The cause, with the verdict's line of code if the cause does not have it.
std::string with_location(const std::string& cause, const v1::Verdict& verdict);
/// Removes the verdict from a sentence that quotes it, also if the server has cut the quote. Where the
/// sentence would be incomplete, it then points to diagnosis_text().
std::string without_verdict(std::string text, const v1::Verdict& verdict);
/// The verdict on the last failure, and the last or suspected hang with its stacks. Empty if there is
/// neither. A width of 0 means no limit.
std::string diagnosis_text(const v1::JobDetailResponse& detail, size_t width);

}  // namespace rallypoint::client::cli

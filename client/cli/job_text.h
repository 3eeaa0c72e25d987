// Jobs as people read them: a list, one job with its members and ranks, a line of its history, the page of `top`. Pure: the
// wall clock comes in, and only for "how long ago".
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::client::cli {

/// What is known of one job. No run: nobody has joined yet.
struct JobView {
  v1::Job job;
  std::optional<v1::RunResponse> run;
  v1::WorkersResponse workers;
};

/// "running": without its prefix, in small letters.
std::string state_name(v1::JobState state);
[[nodiscard]] bool is_final(v1::JobState state);

std::string job_list(const std::vector<v1::Job>& jobs, int64_t now_us, size_t width = 0);
std::string event_line(const v1::JobEvent& event);
/// A page of at most `lines` lines of at most `width` columns (0 = as many as it takes). Nodes that something is wrong with come
/// first, so that they are on it even if there are thousands.
std::string job_page(const JobView& view, int64_t now_us, size_t lines, size_t width);

/// 2026-01-31 12:00:00Z
std::string wall_time(int64_t us);

}  // namespace rallypoint::client::cli

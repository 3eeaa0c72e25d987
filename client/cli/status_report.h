// Judges the answers of a survey: which members can vote, who leads, whether there are two clusters, and what
// the operator should do next. Pure.
#pragma once

#include <string>
#include <vector>

#include "client/cli/survey.h"
#include "client/cli/table.h"
#include "raft/base/compat.h"

namespace rallypoint::client::cli {

struct StatusReport {
  /// The listed members, and then the servers that answer without being one of them.
  Table table;
  /// The probes of the servers in the second part of the table.
  std::vector<const Probe*> unlisted;
  Words member_errors;  ///< What the servers say about themselves, each after its name.
  Words findings;       ///< What only the comparison of the answers shows.
  std::string summary;
  std::string error;  ///< Empty if there is one cluster, with a majority and a leader.
  std::string advice;
};

/// The report refers to `probes`.
StatusReport judge_status(const std::vector<Probe>& probes, Compat compat = Compat::kNone);

}  // namespace rallypoint::client::cli

#include "rendezvous/job/job_waits.h"

#include <algorithm>

#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

/// The nodes that keep a forming run from starting.
struct Absences {
  NameList awaited;  ///< They have a seat in the broken round, and have not rejoined.
  NameList gone;     ///< They had one.
  NameList drained;
  NameList parked;         ///< for another reason
  int64_t give_up_us = 0;  ///< when the first waiting agent times out
};

Absences absences_of(const Run& run) {
  Absences found;
  for (const auto& [name, node] : run.nodes()) {
    if (node.row.hold_until_us() != 0) continue;
    if (node.row.state() == v1::SEATED)
      found.awaited.add(name);
    else if (node.row.drained())
      found.drained.add(name);
    else if (node.is_present() && node.is_parked())
      found.parked.add(name);
    else if (node.is_present())
      found.give_up_us = earliest_set({found.give_up_us, run.join_deadline(node)});
    else if (node.row.last_round() == run.row().last_round())
      found.gone.add(name);
  }
  return found;
}

void add_drained(std::string& why, const Absences& absences) {
  if (absences.drained.size() != 0) add_clause(why, "leaves out " + absences.drained.text() + " (drained)");
}

}  // namespace

std::string why_it_forms(const Run& run, int64_t now_us) {
  const v1::Run& row = run.row();
  const Absences absences = absences_of(run);
  const uint32_t expected = run.counts().ready + run.counts().seated - run.counts().drained;
  const uint32_t missing = row.config().min_nodes() - std::min(expected, row.config().min_nodes());
  std::string why;
  if (missing != 0) why = "needs " + count_text(missing, "more node");
  if (missing != 0 && absences.gone.size() != 0) why += " (gone: " + absences.gone.text() + ")";
  if (run.counts().holding != 0)
    add_clause(why, "waits for " + holders_text(run.nodes(), run.counts().holding));
  if (absences.awaited.size() != 0) add_clause(why, "waits for " + absences.awaited.text() + " to rejoin");
  add_drained(why, absences);
  if (absences.parked.size() != 0) add_clause(why, "leaves out " + absences.parked.text());
  if (missing != 0) {
    if (absences.give_up_us != 0) add_clause(why, "gives up in " + span_text(absences.give_up_us - now_us));
  } else if (row.backoff_until_us() > now_us) {
    add_clause(why, "pauses for another " + span_text(row.backoff_until_us() - now_us) + " after " +
                        count_text(row.failures(), "failure"));
  } else if (absences.awaited.size() == 0 && run.counts().holding == 0) {
    add_clause(why, "starts in " + span_text(run.last_call_end_us() - now_us) + ", or when " +
                        count_text(row.config().max_nodes(), "node") + " have come");
  }
  return why;
}

std::string why_it_is_empty(const v1::Run& run, int64_t now_us) {
  std::string why = "no agent is left: launch the job again, or cancel it";
  if (const int64_t abandon_us = run.config().abandon_ms() * 1000; abandon_us != 0)
    why += "; it fails in " + span_text(run.empty_since_us() + abandon_us - now_us);
  return why;
}

void add_drained_nodes(std::string& text, const Run& run) {
  add_drained(text, absences_of(run));
}

}  // namespace rallypoint::rendezvous

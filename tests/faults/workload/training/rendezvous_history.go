package training

import (
	"math"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// phase orders the states of a run: each round first runs and then is over.
type phase int64

const unboundedPhase = phase(math.MaxInt64)

func running(round int64) phase { return phase(2 * round) }
func over(round int64) phase    { return phase(2*round + 1) }

func (r runResponse) phase() phase {
	if r.Run.State == runRunning {
		return running(r.Run.LastRound)
	}
	return over(r.Run.LastRound)
}

// view says that the run had a phase from Low to High at some moment of the call.
type view struct {
	history.Call
	Low, High phase
}

type joinStart struct {
	At         time.Duration
	AfterRound int64
}

// seating is the answer to a Join.
type seating struct {
	history.Call
	AfterRound int64
	Round      round
	Own        seat
}

type seenEnd struct {
	roundEnd
	At time.Duration
}

// endRequest is a call that may end a round. A Leave names no round.
type endRequest struct {
	At          time.Duration
	Round, Kind int64
	Node        string
}

// delay is a time in which a member showed news to reads, but did not answer the call that waited for it.
type delay struct {
	At     time.Duration
	Method string
	Length time.Duration
}

// proof is a write after which the round still ran. A loss that the leader had decided would have preceded the write.
type proof struct {
	At    time.Duration
	Round int64
}

type death struct {
	At time.Duration
	// Term is the Raft term just before the death.
	Term uint64
	// Present has the probes after which the agent was still in the run.
	Present []rules.Probe
	// Disturbed is true if the agent had no confirmed call when it died, if the term changed,
	// or if its member failed a call before the death was noticed.
	Disturbed bool
	Noticed   time.Duration
}

type agentRecord struct {
	Node  node
	Joins []joinStart
	Seats []seating
	Views []view
	Ends  []seenEnd
	// Contacts are linearizable reads at a member that held a call of the agent all the while.
	Contacts []history.Call
	Proofs   []proof
	// Unanswered has the ends of the calls that may still reach a member.
	Unanswered []time.Duration
	Delays     []delay
	Requests   []endRequest
	Death      *death
}

type rendezvousHistory struct {
	Agents   []*agentRecord
	Requests []endRequest
	// Breaks are the acknowledged calls of Fail and Leave.
	Breaks []view
	// Stuck is true if new agents got no common round on the healed cluster.
	Stuck  bool
	Faults rules.Faults
}

// runHistories adds up the verdicts of several runs.
type runHistories []*rendezvousHistory

func (all runHistories) Judge() []history.Verdict {
	sums := all[0].Judge()
	for _, run := range all[1:] {
		for i, verdict := range run.Judge() {
			sums[i].Checked += verdict.Checked
			sums[i].Violations = append(sums[i].Violations, verdict.Violations...)
			sums[i].Undecided += verdict.Undecided
		}
	}
	return sums
}

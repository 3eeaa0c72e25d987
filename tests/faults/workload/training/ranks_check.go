package training

import (
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// delaysReports has the faults in which a member may read through the leader while its report is late by more than
// fenceMargin. raft/base/liveness.h assumes that this does not happen.
var delaysReports = map[string]bool{"packet-loss": true, "packet-delay": true, "link-slow": true, "partition-flapping": true}

// holding is a period in which the workers of an agent run.
type holding struct {
	Node        string
	Round, Rank int64
	From, To    time.Duration
	// Moves has the times at which a member has confirmed a new watch after the agent had lost one.
	Moves []time.Duration
}

// rankHistory belongs to one run.
type rankHistory struct {
	Holdings []holding
	Faults   rules.Faults
}

func (h *rankHistory) Judge() []history.Verdict {
	verdict := history.Verdict{Property: "Two agents never run workers with the same rank", Checked: len(h.Holdings)}
	sorted := append([]holding(nil), h.Holdings...)
	sort.SliceStable(sorted, func(i, j int) bool { return sorted[i].From < sorted[j].From })
	for index, first := range sorted {
		for _, second := range sorted[index+1:] {
			if second.From >= first.To {
				break
			}
			if first.Rank == second.Rank && !h.isExcused(first, second) {
				rules.Violate(&verdict, "%s in round %d and %s in round %d both had rank %d from %v to %v",
					first.Node, first.Round, second.Node, second.Round, first.Rank, second.From, earlier(first.To, second.To))
			}
		}
	}
	return []history.Verdict{verdict}
}

// isExcused is true if a fault has broken an assumption of raft/base/liveness.h. The second holding began during the first.
func (h *rankHistory) isExcused(first, second holding) bool {
	if first.Round >= second.Round {
		return false
	}
	// A leader with a fast clock ends its longest wait early.
	if first.To-second.From <= allFrozenTime-h.Faults.Shortest(allFrozenTime, second.From-allFrozenTime, second.From) {
		return true
	}
	// The leader may have given the agent up because it has not heard of the new watch.
	for _, move := range first.Moves {
		for _, fault := range h.Faults {
			isRecent := move <= second.From && second.From <= move+graceTime+noticeSlack
			if isRecent && delaysReports[fault.Kind] && fault.Start <= move+fenceMargin && move <= fault.End {
				return true
			}
		}
	}
	return false
}

package service

import (
	"fmt"
	"math/bits"
	"slices"
	"time"

	"rallypoint/faults/history"
)

// settleTime is the time after a change of the faults in which nothing is demanded.
const settleTime = 5 * time.Second

// period is a time in which a majority is healthy and the faults have not changed for settleTime.
type period struct {
	From, To time.Duration
	// Faults describes the active faults.
	Faults []string
}

func (p period) String() string {
	return fmt.Sprintf("%.1f to %.1f s, with the faults %q", p.From.Seconds(), p.To.Seconds(), p.Faults)
}

// overlap returns how much of a wait lies in the period. It is negative if they do not meet.
func (p period) overlap(from, to time.Duration) time.Duration {
	if from < p.From {
		from = p.From
	}
	if to > p.To {
		to = p.To
	}
	return to - from
}

// conditions is what the nemesis has done to the members, which are the hosts 1 to Members.
type conditions struct {
	Members    int
	Faults     []history.Fault
	Recoveries []time.Duration
	// End is the time at which the clients have stopped.
	End time.Duration
}

func (c conditions) periods() (periods []period) {
	changes := []time.Duration{0, c.End}
	for _, fault := range c.Faults {
		changes = append(changes, fault.Start, fault.End)
		if steady := fault.Steady; steady != nil && steady.From < steady.To {
			changes = append(changes, steady.From, steady.To)
		}
	}
	slices.Sort(changes)
	for index := 1; index < len(changes) && changes[index] <= c.End; index++ {
		from, to := changes[index-1]+settleTime, changes[index]
		// The end of an aftermath is no change, but it may complete the majority.
		for from < to && !c.hasHealthyMajority(from) {
			from = c.nextEndOfAftermath(from)
		}
		if from < to {
			periods = append(periods, period{from, to, c.describe(from)})
		}
	}
	return periods
}

func (c conditions) hasHealthyMajority(at time.Duration) bool {
	// Each mask has the bits of hosts that cannot all be in a healthy majority.
	var excluded []uint
	for _, fault := range c.Faults {
		if at < fault.Start || at >= c.endOfAftermath(fault) {
			continue
		}
		steady := fault.Steady
		if steady == nil || at < fault.End && (at < steady.From || at >= steady.To) {
			return false
		}
		for _, host := range steady.Sick {
			excluded = append(excluded, 1<<(host-1))
		}
		for _, pair := range steady.Cut {
			excluded = append(excluded, 1<<(pair[0]-1)|1<<(pair[1]-1))
		}
	}
	for group := uint(0); group < 1<<c.Members; group++ {
		healthy := bits.OnesCount(group) > c.Members/2
		for _, mask := range excluded {
			healthy = healthy && group&mask != mask
		}
		if healthy {
			return true
		}
	}
	return false
}

// endOfAftermath returns the time from which a fault no longer makes its members sick.
func (c conditions) endOfAftermath(fault history.Fault) time.Duration {
	if fault.Steady == nil {
		return fault.End
	}
	end := fault.End + fault.Steady.Aftermath
	for _, recovery := range c.Recoveries {
		if fault.End <= recovery && recovery < end {
			end = recovery
		}
	}
	return end
}

func (c conditions) nextEndOfAftermath(after time.Duration) time.Duration {
	next := c.End
	for _, fault := range c.Faults {
		if end := c.endOfAftermath(fault); after < end && end < next {
			next = end
		}
	}
	return next
}

func (c conditions) describe(at time.Duration) (faults []string) {
	for _, fault := range c.Faults {
		if fault.Start <= at && at < fault.End {
			faults = append(faults, fault.Kind+": "+fault.Detail)
		}
	}
	return faults
}

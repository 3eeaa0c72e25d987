package service

import (
	"slices"
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

const (
	// delayMax is the deadline of a call, and the longest wait for an event or a lock.
	delayMax = 5 * time.Second
	leaseTTL = 10 * time.Second
	// The client renews a lease after a third of its TTL. It looks for due renewals twice a second.
	renewalInterval = leaseTTL/3 + time.Second
)

type call struct {
	Method     string
	Start, End time.Duration
	// Error is empty if the call has succeeded.
	Error string `json:",omitempty"`
}

// tick is a version of the watched key, with the time at which a client has learned of it.
type tick struct {
	Version int64
	At      time.Duration
}

// watch is one watch of the library, which may move between members. It must get the versions after After.
type watch struct {
	Client     string
	After      int64
	Start, End time.Duration
	Events     []tick
	// Error is empty unless the library has ended the watch.
	Error string `json:",omitempty"`
}

type lease struct {
	Client string
	// Renewals begins with the grant.
	Renewals []time.Duration
	End      time.Duration
	// Lost is true if the library has given the lease up at End.
	Lost bool
}

type serviceHistory struct {
	conditions
	Calls []call
	// Ticks are the acknowledged writes of the watched key.
	Ticks   []tick
	Watches []watch
	// Acquisitions has the times at which any client has got the lock. Each holder releases it at once.
	Acquisitions []time.Duration
	Leases       []lease
}

func (h *serviceHistory) Judge() []history.Verdict {
	slices.Sort(h.Acquisitions)
	calls := history.Verdict{Property: "With a healthy majority, no call of etcd's client fails"}
	events := history.Verdict{Property: "With a healthy majority, watches go on and no event is over 5 s late"}
	locks := history.Verdict{Property: "With a healthy majority, no lock is over 5 s late"}
	leases := history.Verdict{Property: "With a healthy majority, no lease is lost"}
	for _, judged := range h.periods() {
		h.checkCalls(&calls, judged)
		h.checkDelays(&events, judged)
		h.checkLock(&locks, judged)
		h.checkLeases(&leases, judged)
	}
	return []history.Verdict{calls, events, locks, leases, h.checkSequences()}
}

// checkCalls leaves out a call that outlasts the period, because the next fault may end it.
func (h *serviceHistory) checkCalls(verdict *history.Verdict, judged period) {
	for _, call := range h.Calls {
		if call.Start < judged.From || call.End > judged.To {
			continue
		}
		verdict.Checked++
		if call.Error != "" {
			rules.Violate(verdict, "a %s from %v to %v failed (%v): %s", call.Method, call.Start, call.End, judged, call.Error)
		}
	}
}

func (h *serviceHistory) checkDelays(verdict *history.Verdict, judged period) {
	for _, watch := range h.Watches {
		if watch.End < judged.From || watch.Start > judged.To {
			continue
		}
		if watch.Error != "" && watch.End <= judged.To {
			rules.Violate(verdict, "the watch of %s ended at %v (%v): %s", watch.Client, watch.End, judged, watch.Error)
		}
		var longest time.Duration
		for _, written := range h.Ticks {
			if wait := judged.overlap(written.At, watch.arrival(written.Version)); written.Version > watch.After && written.At <= judged.To {
				if wait >= 0 || written.At >= judged.From {
					verdict.Checked++
				}
				if wait > longest {
					longest = wait
				}
			}
		}
		if longest > delayMax {
			rules.Violate(verdict, "the watch of %s waited at least %v for an event (%v)", watch.Client, longest, judged)
		}
	}
}

// arrival returns the end of the watch for a version that has not arrived.
func (w watch) arrival(version int64) time.Duration {
	if index := sort.Search(len(w.Events), func(i int) bool { return w.Events[i].Version >= version }); index < len(w.Events) {
		return w.Events[index].At
	}
	return w.End
}

// checkSequences judges the whole run, because no fault excuses a missing event.
func (h *serviceHistory) checkSequences() history.Verdict {
	verdict := history.Verdict{Property: "A watch of etcd's client skips and repeats no event when it moves"}
	for _, watch := range h.Watches {
		last := watch.After
		for _, event := range watch.Events {
			verdict.Checked++
			if event.Version != last+1 {
				rules.Violate(&verdict, "the watch of %s got version %d after %d at %v", watch.Client, event.Version, last, event.At)
			}
			last = event.Version
		}
	}
	return verdict
}

// checkLock measures the times without a new holder. A waiter that is not served blocks all behind it.
func (h *serviceHistory) checkLock(verdict *history.Verdict, judged period) {
	var last time.Duration
	for _, next := range append(append([]time.Duration(nil), h.Acquisitions...), h.End) {
		wait := judged.overlap(last, next)
		if wait >= 0 {
			verdict.Checked++
		}
		if wait > delayMax {
			rules.Violate(verdict, "nobody got the lock from %v to %v (%v)", last, next, judged)
		}
		last = next
	}
}

// checkLeases leaves out a lease whose renewal was overdue before the last change, and has not succeeded since.
func (h *serviceHistory) checkLeases(verdict *history.Verdict, judged period) {
	for _, lease := range h.Leases {
		renewed := lease.Renewals[len(lease.Renewals)-1]
		if lease.End < judged.From || lease.Renewals[0] > judged.To || renewed < judged.From-settleTime-renewalInterval {
			continue
		}
		verdict.Checked++
		if lease.Lost && lease.End <= judged.To {
			rules.Violate(verdict, "%s lost its lease at %v, after a last renewal at %v (%v)", lease.Client, lease.End, renewed, judged)
		}
	}
}

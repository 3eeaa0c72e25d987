package rules

import (
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	// driftMemory is how long a drift matters after its end: a new leader adds the time since the last entry.
	driftMemory = 5 * time.Second
	// servingGapMax is the longest time for two successive probes that counts as uninterrupted service.
	servingGapMax = 1200 * time.Millisecond
)

// Faults are the faults of a run.
type Faults []history.Fault

// Calm returns true if no fault was active in the period.
func (f Faults) Calm(from, to time.Duration) bool {
	for _, fault := range f {
		if fault.Start <= to && from <= fault.End {
			return false
		}
	}
	return true
}

func (f Faults) drift(from, to time.Duration) float64 {
	for _, fault := range f {
		if fault.Start <= to && from <= fault.End+driftMemory && fault.Kind == "clock-drift" {
			return workload.MaxClockDrift
		}
	}
	return 0
}

// Shortest returns the least real time that a member's timeout can take within the period.
func (f Faults) Shortest(timeout, from, to time.Duration) time.Duration {
	return time.Duration(float64(timeout) / (1 + f.drift(from, to)))
}

// Longest returns the most real time that a running member's timeout can take within the period.
func (f Faults) Longest(timeout, from, to time.Duration) time.Duration {
	return time.Duration(float64(timeout) / (1 - f.drift(from, to)))
}

// Probe is a successful write. It shows that the leader of Term was able to commit.
type Probe struct {
	history.Call
	Term uint64
}

// Served returns the longest time for which one leader has provably worked. Deadlines count only this
// time, because nothing expires in an outage and a new leader may restart a timeout. The probes are in
// the order of their execution.
func Served(probes []Probe) (longest time.Duration) {
	byTerm := map[uint64]time.Duration{}
	var counted time.Duration
	for i := 1; i < len(probes); i++ {
		before, probe := probes[i-1], probes[i]
		if counted < before.Start {
			counted = before.Start
		}
		if before.Term == probe.Term && probe.End-before.Start <= servingGapMax && counted < probe.Start {
			byTerm[probe.Term] += probe.Start - counted
		}
		if longest < byTerm[probe.Term] {
			longest = byTerm[probe.Term]
		}
	}
	return longest
}

// Maxima finds the greatest value among those with a key below a bound. Keys are often times.
type Maxima[K, V ~int64] struct {
	points   []point[K, V]
	prepared bool
}

type point[K, V ~int64] struct {
	key   K
	value V
}

// Add adds a value. The next Below sorts all of them.
func (m *Maxima[K, V]) Add(key K, value V) {
	m.points, m.prepared = append(m.points, point[K, V]{key, value}), false
}

// Below returns the greatest value with a key below the bound, or 0.
func (m *Maxima[K, V]) Below(bound K) V {
	points := m.points
	if !m.prepared {
		sort.Slice(points, func(i, j int) bool { return points[i].key < points[j].key })
		for i := 1; i < len(points); i++ {
			if points[i].value < points[i-1].value {
				points[i].value = points[i-1].value
			}
		}
		m.prepared = true
	}
	count := sort.Search(len(points), func(i int) bool { return points[i].key >= bound })
	if count == 0 {
		return 0
	}
	return points[count-1].value
}

// Seconds converts a time of an example history.
func Seconds(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// At returns a short successful call for an example history.
func At(seconds float64) history.Call {
	return history.Call{Start: Seconds(seconds), End: Seconds(seconds + 0.01)}
}

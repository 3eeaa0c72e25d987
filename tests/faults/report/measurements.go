package report

import (
	"math"
	"sort"
	"time"

	"rallypoint/faults/history"
)

// Longer runs get longer intervals, so the size of a report does not depend on the number of calls.
const intervalsMax = 400

// A timeAxis divides the longest run into intervals, each of which becomes one point of a line.
type timeAxis struct{ end, interval time.Duration }

func newTimeAxis(results []history.Result) timeAxis {
	end := time.Second
	extend := func(to time.Duration) {
		if to > end {
			end = to
		}
	}
	for _, result := range results {
		extend(result.Duration)
		for _, call := range result.Calls {
			extend(call.End)
		}
		for _, fault := range result.Faults {
			extend(fault.End)
		}
		for _, sample := range result.Samples {
			extend(sample.Time)
		}
	}
	return timeAxis{end, roundUpDuration(end / intervalsMax)}
}

func roundUpDuration(least time.Duration) time.Duration {
	for _, seconds := range []float64{0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800} {
		if seconds >= least.Seconds() {
			return time.Duration(seconds * float64(time.Second))
		}
	}
	return least.Truncate(time.Hour) + time.Hour
}

// index counts the end of an interval as a part of it.
func (a timeAxis) index(moment time.Duration) int { return int((moment - 1) / a.interval) }

// A series has one value per interval. NaN means that nothing was measured.
type series []float64

func (a timeAxis) newSeries() series {
	values := make(series, a.index(a.end)+1)
	for i := range values {
		values[i] = math.NaN()
	}
	return values
}

func (s series) raise(index int, value float64) {
	if math.IsNaN(s[index]) || value > s[index] {
		s[index] = value
	}
}

func (s series) highest() float64 {
	result := series{math.NaN()}
	for _, value := range s {
		result.raise(0, value)
	}
	return result[0]
}

// measurements are in calls per second, seconds and bytes. A call counts in the interval in which it ends.
type measurements struct {
	outcomes                  map[history.Outcome]int
	overloaded                int
	totalMedian, totalP99     float64
	writes, reads, unanswered series
	median, p99, slowest      series
	writeGap, memory, disk    series
}

func measure(result history.Result, axis timeAxis) measurements {
	m := measurements{outcomes: map[history.Outcome]int{}}
	for _, values := range []*series{&m.writes, &m.reads, &m.unanswered, &m.median, &m.p99, &m.slowest, &m.writeGap, &m.memory, &m.disk} {
		*values = axis.newSeries()
	}
	for _, sample := range result.Samples {
		m.memory.raise(axis.index(sample.Time), float64(sample.MemoryBytes))
		m.disk.raise(axis.index(sample.Time), float64(sample.DiskBytes))
	}
	calls := append([]history.Call(nil), result.Calls...)
	sort.Slice(calls, func(i, j int) bool { return calls[i].End < calls[j].End })
	m.addThroughput(calls, axis)
	m.addLatencies(calls, axis)
	m.addWriteGaps(calls, axis)
	return m
}

func (m *measurements) addThroughput(sorted []history.Call, axis timeAxis) {
	next := 0
	for _, call := range sorted {
		index := axis.index(call.End)
		for ; next <= index; next++ {
			m.writes[next], m.reads[next], m.unanswered[next] = 0, 0, 0
		}
		rate := m.reads
		if call.Outcome != history.OK {
			rate = m.unanswered
		} else if call.Write {
			rate = m.writes
		}
		rate[index] += 1 / axis.interval.Seconds()
		m.outcomes[call.Outcome]++
		if call.Overloaded {
			m.overloaded++
		}
	}
}

func (m *measurements) addLatencies(calls []history.Call, axis timeAxis) {
	intervals := make([][]float64, len(m.median))
	for _, call := range calls {
		if index := axis.index(call.End); call.Outcome == history.OK {
			intervals[index] = append(intervals[index], (call.End - call.Start).Seconds())
		}
	}
	var all []float64
	for i, latencies := range intervals {
		m.median[i], m.p99[i], m.slowest[i] = percentiles(latencies)
		all = append(all, latencies...)
	}
	m.totalMedian, m.totalP99, _ = percentiles(all)
}

func percentiles(values []float64) (median, p99, highest float64) {
	if len(values) == 0 {
		return math.NaN(), math.NaN(), math.NaN()
	}
	sort.Float64s(values)
	at := func(percent int) float64 { return values[(len(values)*percent-1)/100] }
	return at(50), at(99), at(100)
}

// addWriteGaps covers the time from the first write to the end of the last one, whether or not these were acknowledged.
// It shows the outages that are too short to lower the throughput of a long interval.
func (m *measurements) addWriteGaps(sorted []history.Call, axis timeAxis) {
	since, next := time.Duration(-1), 0
	for _, call := range sorted {
		if !call.Write {
			continue
		}
		if since < 0 {
			since, next = call.Start, axis.index(call.Start)
		}
		for ; next < axis.index(call.End); next++ {
			m.writeGap.raise(next, (time.Duration(next+1)*axis.interval - since).Seconds())
		}
		m.writeGap.raise(next, (call.End - since).Seconds())
		if call.Outcome == history.OK {
			since = call.End
		}
	}
}

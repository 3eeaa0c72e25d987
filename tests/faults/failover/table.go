package failover

import (
	"fmt"
	"math"
	"sort"
	"strings"
	"time"
)

// Column holds all trials of one server.
type Column struct {
	Server string
	Trials []Trial
}

// never stands for something that did not happen during the fault.
const never = time.Duration(math.MaxInt64)

var rows = []struct {
	title string
	fault Fault // A row without one covers all trials.
	cell  func([]Trial) string
}{
	{"kill -9: time without writes", Kill, times(gap)},
	{"partition: time without writes", Partition, times(gap)},
	{"freeze: time without writes", Freeze, times(gap)},
	{"disk stall of 10 s: time without writes", DiskStall, times(gap)},
	{"disk stall of 10 s: time until a new leader serves writes", DiskStall, times(moved)},
	{"disk stall of 10 s: time without writes at the stalled member", DiskStall, times(gapAtLeader)},
	{"disk stall of 10 s: keys of renewed leases lost", DiskStall, leaseCell},
	{"freeze of 10 s: keys of renewed leases lost", LongFreeze, leaseCell},
	{"freeze of 10 s: writes through followers lost", LongFreeze, putCell},
	{"all faults: acknowledged writes lost", "", func(trials []Trial) string { return fmt.Sprint(sum(trials).lostPromises()) }},
}

// Table returns the results as Markdown. All columns must have the same faults.
func Table(columns []Column) string {
	var text strings.Builder
	text.WriteString("| fault of the leader; times are median / p99 / maximum | trials |")
	for _, column := range columns {
		text.WriteString(" " + column.Server + " |")
	}
	text.WriteString("\n|---|---|" + strings.Repeat("---|", len(columns)) + "\n")
	for _, row := range rows {
		count := len(columns[0].trialsOf(row.fault))
		if count == 0 {
			continue
		}
		text.WriteString(fmt.Sprintf("| %s | %d |", row.title, count))
		for _, column := range columns {
			text.WriteString(" " + row.cell(column.trialsOf(row.fault)) + " |")
		}
		text.WriteString("\n")
	}
	return text.String()
}

// HasLostData is true if an acknowledged write or the key of a renewed lease was missing.
func (c Column) HasLostData() bool {
	total := sum(c.Trials)
	return total.lostPromises() > 0 || total.Leases.Missing > 0
}

func (t Trial) lostPromises() int { return t.Puts.Promised + t.PutsAtLeader.Promised }

func (c Column) trialsOf(fault Fault) (trials []Trial) {
	for _, trial := range c.Trials {
		if fault == "" || trial.Fault == fault {
			trials = append(trials, trial)
		}
	}
	return trials
}

func gap(trial Trial) time.Duration         { return trial.Gap }
func gapAtLeader(trial Trial) time.Duration { return trial.GapAtLeader }

func moved(trial Trial) time.Duration {
	if trial.Moved == 0 {
		return never
	}
	return trial.Moved
}

// times returns a cell with percentiles by the nearest-rank method.
func times(value func(Trial) time.Duration) func([]Trial) string {
	return func(trials []Trial) string {
		sort.Slice(trials, func(a, b int) bool { return value(trials[a]) < value(trials[b]) })
		var parts []string
		for _, percent := range []int{50, 99, 100} {
			parts = append(parts, formatTime(value(trials[(len(trials)*percent+99)/100-1])))
		}
		return strings.Join(parts, " / ")
	}
}

func formatTime(duration time.Duration) string {
	switch {
	case duration == never:
		return "never"
	case duration < 300*time.Millisecond:
		return fmt.Sprintf("%.0f ms", duration.Seconds()*1000)
	default:
		return fmt.Sprintf("%.2f s", duration.Seconds())
	}
}

func leaseCell(trials []Trial) string {
	return sum(trials).Leases.text("within the TTL of a confirmed renewal")
}

func putCell(trials []Trial) string { return sum(trials).Puts.text("of them acknowledged") }

func sum(trials []Trial) (total Trial) {
	for _, trial := range trials {
		total.Puts.add(trial.Puts)
		total.PutsAtLeader.add(trial.PutsAtLeader)
		total.Leases.add(trial.Leases)
	}
	return total
}

func (l *Losses) add(other Losses) {
	*l = Losses{l.Total + other.Total, l.Missing + other.Missing, l.Promised + other.Promised}
}

func (l Losses) text(promise string) string {
	if l.Missing == 0 {
		return fmt.Sprintf("0 of %d", l.Total)
	}
	return fmt.Sprintf("%d of %d, %d %s", l.Missing, l.Total, l.Promised, promise)
}

package runner

import (
	"fmt"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/nemesis"
)

const (
	progressDelayMax = 5 * time.Second
	memoryBytesMax   = 512 << 20
	diskBytesMax     = 1 << 30
	// In a run of this length, each rule of a workload must have had a case.
	conclusiveDurationMin = time.Minute
)

// observations is the history of the cluster itself, apart from the workloads.
type observations struct {
	Recoveries []recovery
	Hashes     []cluster.Hashes
	Samples    []history.Sample
	Starts     int
	Exits      []cluster.Exit
	Accesses   []nemesis.Access
	Requests   []nemesis.Requests
	// Floods is nil in a run without overloads.
	Floods *nemesis.Floods
}

// recovery describes the cluster after an episode.
type recovery struct {
	Time time.Duration
	// FirstWrite is the time until any member acknowledged a write.
	FirstWrite time.Duration
	// SpaceAllowance is how much later that may be because disks were full.
	SpaceAllowance time.Duration
	// Failures has an entry for each member that needed a repair.
	Failures []string
}

// judge makes a verdict from a function that describes a wrong item and returns "" for a correct one.
func judge[Item any](property string, items []Item, violation func(Item) string) history.Verdict {
	verdict := history.Verdict{Property: property, Checked: len(items)}
	for _, item := range items {
		if text := violation(item); text != "" {
			verdict.Violations = append(verdict.Violations, text)
		}
	}
	return verdict
}

func (o *observations) check() []history.Verdict {
	exits := judge("A member stops only for a reason, and never crashes", o.Exits, wrongExit)
	exits.Checked = o.Starts
	verdicts := []history.Verdict{
		judge("Writes resume within 5 election timeouts after faults", o.Recoveries, slowRecovery),
		judge("Each member recovers without an operator", o.Recoveries, failedRecovery),
		judge("All members have equal hashes", o.Hashes, unequalHashes),
		judge("A member needs at most 512 MiB of memory and 1 GiB of disk", o.Samples, excessiveUse),
		exits,
		judge("Each kind of maintenance succeeds at times", o.Requests, neverSucceeded),
	}
	if len(o.Accesses) > 0 {
		verdicts = append(verdicts, judge("Changed permissions apply on all members at once", o.Accesses, wrongAccess))
	}
	if o.Floods != nil {
		verdicts = append(verdicts, judgeRefusals(o.Floods))
	}
	return verdicts
}

func judgeRefusals(floods *nemesis.Floods) history.Verdict {
	return judge("The refused writes of a flood are never executed", floods.Refused, func(number int64) string {
		if !floods.Stored[number] {
			return ""
		}
		return fmt.Sprintf("Write %d was refused, but its value was found in a key.", number)
	})
}

// requireCases keeps a server from passing by answering all calls of a kind with errors.
func requireCases(verdict history.Verdict, duration time.Duration) history.Verdict {
	if verdict.Checked == 0 && !verdict.Rare && verdict.Undecided == "" && duration >= conclusiveDurationMin {
		verdict.Undecided = "no call that this rule judges has succeeded"
	}
	return verdict
}

func slowRecovery(r recovery) string {
	if r.FirstWrite <= progressDelayMax+r.SpaceAllowance {
		return ""
	}
	return fmt.Sprintf("The faults ended at %.1f s, and no write succeeded for %.1f s.", r.Time.Seconds(), r.FirstWrite.Seconds())
}

func failedRecovery(r recovery) string {
	if len(r.Failures) == 0 {
		return ""
	}
	return fmt.Sprintf("After the faults that ended at %.1f s: %v", r.Time.Seconds(), r.Failures)
}

func unequalHashes(h cluster.Hashes) string {
	distinct := map[uint32]bool{}
	for _, value := range h.Values {
		distinct[value] = true
	}
	if len(distinct) <= 1 {
		return ""
	}
	return fmt.Sprintf("The hashes at revision %d are %v.", h.Revision, h.Values)
}

func excessiveUse(s history.Sample) string {
	if s.MemoryBytes <= memoryBytesMax && s.DiskBytes <= diskBytesMax {
		return ""
	}
	return fmt.Sprintf("At %.1f s: %d MiB of memory and %d MiB of disk.", s.Time.Seconds(), s.MemoryBytes>>20, s.DiskBytes>>20)
}

func wrongExit(e cluster.Exit) string {
	if e.Expected && !e.Crashed {
		return ""
	}
	return fmt.Sprintf("%s ended with %s. Its log ends with: %s", e.Member, e.Status, e.LogTail)
}

func neverSucceeded(r nemesis.Requests) string {
	if r.Successes > 0 {
		return ""
	}
	return fmt.Sprintf("All %d requests of the fault %s have failed.", r.Attempts, r.Kind)
}

func wrongAccess(a nemesis.Access) string {
	if a.Permitted == a.Accepted {
		return ""
	}
	return fmt.Sprintf("A write of %s through %s: permitted is %t, but accepted is %t.", a.User, a.Member, a.Permitted, a.Accepted)
}

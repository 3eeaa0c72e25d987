package runner

import (
	"errors"
	"fmt"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/nemesis"
)

// SelfTest proves on corrupted histories that the checkers of the cluster and of all workloads detect errors.
func SelfTest() error {
	if !accepts(correctObservations()) {
		return errors.New("the cluster's checkers reject a correct history")
	}
	for name, corrupt := range map[string]func(*observations){
		"a slow recovery":    func(o *observations) { o.Recoveries[0].FirstWrite = 6 * time.Second },
		"a late resumption":  func(o *observations) { o.Recoveries[1].FirstWrite = 21 * time.Second },
		"a broken member":    func(o *observations) { o.Recoveries[0].Failures = []string{"m1 serves no write"} },
		"unequal hashes":     func(o *observations) { o.Hashes[0].Values["m2"]++ },
		"too much memory":    func(o *observations) { o.Samples[0].MemoryBytes = 600 << 20 },
		"too much disk":      func(o *observations) { o.Samples[0].DiskBytes = 2 << 30 },
		"failing snapshots":  func(o *observations) { o.Requests[0].Successes = 0 },
		"a crash":            func(o *observations) { o.Exits[0].Crashed = true },
		"an unexpected exit": func(o *observations) { o.Exits[0].Expected = false },
		"a forbidden write":  func(o *observations) { o.Accesses[0].Permitted = false },
		"a stored refusal":   func(o *observations) { o.Floods.Stored[2] = true },
		"a wrong refusal":    func(o *observations) { o.Accesses[0].Accepted = false },
	} {
		corrupted := correctObservations()
		if corrupt(corrupted); accepts(corrupted) {
			return fmt.Errorf("the cluster's checkers accept %s", name)
		}
	}
	if requireCases(history.Verdict{}, conclusiveDurationMin).Undecided == "" {
		return errors.New("a rule without cases passes")
	}
	for _, kind := range Workloads {
		if err := kind.SelfTest(); err != nil {
			return fmt.Errorf("the checker of the workload %s is wrong: %w", kind.Name, err)
		}
	}
	return nil
}

func accepts(o *observations) bool { return history.Result{Verdicts: o.check()}.Passed() }

func correctObservations() *observations {
	return &observations{
		Recoveries: []recovery{{FirstWrite: time.Second}, {FirstWrite: 19 * time.Second, SpaceAllowance: resumeDelayMax}},
		Hashes:     []cluster.Hashes{{Revision: 7, Values: map[string]uint32{"m1": 5, "m2": 5, "m3": 5}}},
		Samples:    []history.Sample{{MemoryBytes: 50 << 20, DiskBytes: 100 << 20}},
		Requests:   []nemesis.Requests{{Kind: "snapshot", Attempts: 100, Successes: 1}},
		Floods:     &nemesis.Floods{Refused: []int64{2}, Stored: map[int64]bool{1: true, 3: true}},
		Starts:     4,
		Exits:      []cluster.Exit{{Member: "m1", Expected: true}},
		Accesses:   []nemesis.Access{{Permitted: true, Accepted: true}},
	}
}

package history

import "time"

// Sample is the state of the members at one time.
type Sample struct {
	Time time.Duration
	// Leader names the member that claims leadership in the highest term. It is empty if none does.
	Leader string
	Term   uint64
	// MemoryBytes and DiskBytes are the highest values among the members.
	MemoryBytes, DiskBytes int64
}

// Result is all that one run has shown about one server.
type Result struct {
	// Server is the name and version, such as "etcd 3.4.23".
	Server string
	// Command repeats the run.
	Command  string
	Duration time.Duration
	// Error says why the run could not be completed. It is empty otherwise.
	Error string
	// Skipped lists the workloads and faults that did not run, each with its reason.
	Skipped  []string
	Verdicts []Verdict
	Calls    []Call
	Faults   []Fault
	Samples  []Sample
}

// Passed is true if the run was completed and each checker finished without finding an error.
func (r Result) Passed() bool {
	for _, verdict := range r.Verdicts {
		if len(verdict.Violations) > 0 || verdict.Undecided != "" {
			return false
		}
	}
	return r.Error == ""
}

// Package history records what happened in a run, on one time axis.
package history

import (
	"sync"
	"time"
)

// Outcome says what a client knows about one of its calls.
type Outcome int

const (
	// OK means that the call was executed and answered.
	OK Outcome = iota
	// Failed means that the call has certainly changed nothing.
	Failed
	// Unknown means that the call may take effect at any time after its start, or never.
	Unknown
)

// Call is one request of a workload. All times count from the start of the run.
type Call struct {
	Start, End time.Duration
	Write      bool
	Outcome    Outcome
	// Overloaded is true if the call has failed because a member had too many requests.
	Overloaded bool `json:",omitempty"`
}

// Fault is a period in which one fault was active.
type Fault struct {
	Start, End time.Duration
	Kind       string
	Detail     string
	// Steady is nil for a fault that keeps changing, or that no server can hide from its clients.
	Steady *Steady `json:",omitempty"`
}

// Steady is the part of a fault in which it does not change.
type Steady struct {
	From, To time.Duration
	// Sick has the hosts of the members that the fault harms.
	Sick []int
	// Cut has pairs of further hosts that do not reach each other.
	Cut [][2]int
	// Aftermath is how long the members may stay sick after the fault.
	Aftermath time.Duration
}

// Refounding is a fault in which an operator has replaced the cluster with another one.
type Refounding struct {
	Kind string
	// Old and New are cluster ids.
	Old, New uint64
	// The new cluster must have all writes that were acknowledged before Keeps. It is 0 if that cluster begins empty.
	Keeps time.Duration
	// At End, all members were in the new cluster.
	End time.Duration
}

// Timeline is the clock of a run and its log of calls and faults. Any goroutine may use it.
type Timeline struct {
	start       time.Time
	mutex       sync.Mutex
	calls       []Call
	faults      []Fault
	refoundings []Refounding
	recoveries  []time.Duration
}

// NewTimeline returns a timeline that starts now.
func NewTimeline() *Timeline { return &Timeline{start: time.Now()} }

// Now returns the monotonic time since the start of the run. Clock faults do not affect it.
func (t *Timeline) Now() time.Duration { return time.Since(t.start) }

// At converts a time of this process.
func (t *Timeline) At(instant time.Time) time.Duration { return instant.Sub(t.start) }

// AddCall records a call that has ended.
func (t *Timeline) AddCall(call Call) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.calls = append(t.calls, call)
}

// AddFault records a fault that has ended.
func (t *Timeline) AddFault(fault Fault) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.faults = append(t.faults, fault)
}

// AddRefounding records a refounding that has ended.
func (t *Timeline) AddRefounding(refounding Refounding) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.refoundings = append(t.refoundings, refounding)
}

// AddRecovery records that no fault is active and that each member has just served a write.
func (t *Timeline) AddRecovery() {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.recoveries = append(t.recoveries, t.Now())
}

// Recoveries returns a copy of the times of the recoveries, in ascending order.
func (t *Timeline) Recoveries() []time.Duration {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return append([]time.Duration(nil), t.recoveries...)
}

// Refoundings returns a copy of the refoundings, in the order in which they were added.
func (t *Timeline) Refoundings() []Refounding {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return append([]Refounding(nil), t.refoundings...)
}

// Calls returns a copy of the calls, in the order in which they were added.
func (t *Timeline) Calls() []Call {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return append([]Call(nil), t.calls...)
}

// Faults returns a copy of the faults, in the order in which they were added.
func (t *Timeline) Faults() []Fault {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return append([]Fault(nil), t.faults...)
}

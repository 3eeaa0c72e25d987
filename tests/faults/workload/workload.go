// Package workload defines what the runner and the workloads know of each other.
// The workloads and their checkers are in the packages below it.
package workload

import (
	"context"
	"crypto/tls"
	"hash/fnv"
	"math/rand"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"rallypoint/faults/history"
)

// MaxClockDrift bounds how much faster or slower than real time a member's monotonic clock runs.
// It drifts only during faults of the kind "clock-drift".
const MaxClockDrift = 0.2

// A gRPC client closes a silent connection after the sum of these times. grpc-go allows no shorter KeepaliveTime.
const KeepaliveTime, KeepaliveTimeout = 10 * time.Second, CallTimeout

const pauseStep = 200 * time.Millisecond

// Workload is a group of clients with the checkers of their history.
type Workload interface {
	// Setup runs on the healthy cluster before the first fault.
	Setup(ctx context.Context) error
	// Run sends calls during the faults. It returns when ctx has ended and all its clients have stopped.
	Run(ctx context.Context)
	// Check runs on the healed cluster. It makes the final reads, saves its history in Env.Dir and judges it.
	Check(ctx context.Context) []history.Verdict
}

// Filler is a workload that fills the disks. Any goroutine may call these methods during Run.
type Filler interface {
	// SetPaused stops or resumes the writes that add data.
	SetPaused(paused bool)
	// FreeSpace deletes most of the data and compacts. It tries until it succeeds or ctx ends.
	FreeSpace(ctx context.Context) error
}

// Spreader is a workload that judges the service during steady faults.
type Spreader interface {
	// Spread gives each member some of the streams, which faults have moved to others. It requires a healthy
	// cluster, and may be called during Run.
	Spread(ctx context.Context) error
}

// API names an interface that not every server has.
type API string

// The interfaces that a workload or a fault can need.
const (
	V3         API = "etcd v3"
	V2         API = "etcd v2"
	Rallypoint API = "rallypoint.v1"
	// Joining stands for --join, --wanted-size-file and the command recover.
	Joining API = "--join"
)

// Kind describes a workload. Its keys begin with its name, so that workloads can share a cluster.
type Kind struct {
	Name  string
	Needs API
	// FollowsClusterIDs is true if the checkers allow for faults that replace the cluster.
	FollowsClusterIDs bool
	// FillsDisks is true if the workload is a Filler. It runs only on small disks.
	FillsDisks bool
	// JudgesService is true if the workload is a Spreader. It runs neither on small disks nor with older releases.
	JudgesService bool
	New           func(env *Env) Workload
	// SelfTest returns an error unless the checkers accept a correct history and reject each corrupted one.
	SelfTest func() error
}

// Endpoint is the client port of one host. Its member may be down, removed or replaced at any time.
type Endpoint struct {
	URL string
	// Conn is shared by the workloads. It reconnects quickly and never repeats a call.
	Conn *grpc.ClientConn
}

// Env is what a workload gets from the runner. Any goroutine may use it.
type Env struct {
	Endpoints []Endpoint
	// TLS holds the certificate of the user root. It is nil if the cluster does not use TLS.
	TLS      *tls.Config
	Timeline *history.Timeline
	Seed     int64
	// Dir is the directory for histories and visualizations.
	Dir string
	// Rate is the usual number of calls per second of one workload.
	Rate float64
	// DiskBytes is the size of each member's disk, or 0 if it is too large to fill.
	DiskBytes int64
	// Overloaded makes Pause ten times shorter.
	Overloaded atomic.Bool
}

// Random returns a generator that depends only on the seed and the name. It is for one goroutine.
func (e *Env) Random(name string) *rand.Rand {
	hash := fnv.New64a()
	hash.Write([]byte(name))
	return rand.New(rand.NewSource(e.Seed ^ int64(hash.Sum64())))
}

// Pause waits between two calls, so that the given number of clients reach Rate together.
// It returns false if ctx has ended.
func (e *Env) Pause(ctx context.Context, random *rand.Rand, clients int) bool {
	left := time.Duration(random.ExpFloat64() * float64(clients) / e.Rate * float64(time.Second))
	// It waits in steps, because an overload can begin and end within one pause.
	for {
		speed := time.Duration(1)
		if e.Overloaded.Load() {
			speed = 10
		}
		if left <= speed*pauseStep {
			return Sleep(ctx, left/speed)
		}
		if !Sleep(ctx, pauseStep) {
			return false
		}
		left -= speed * pauseStep
	}
}

// Sleep waits for the duration. It returns false as soon as ctx has ended.
func Sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return ctx.Err() == nil
	}
}

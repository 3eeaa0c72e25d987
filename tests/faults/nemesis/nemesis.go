// Package nemesis injects faults into a cluster, in episodes:
//
//	lane 1     | partition   | kill | disk-slow          |
//	lane 2     | pause | clock-jump      | power-loss    |
//	exclusive       | member-wipe ..........................|
//
// A steady episode has only one fault, which harms a minority.
// Between two episodes the runner checks that the cluster recovers.
package nemesis

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"sync/atomic"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// A run fails if an exclusive fault is not repaired within this time.
const repairTimeout = 90 * time.Second

// Nemesis is used by one goroutine.
type Nemesis struct {
	// These fields hold what the faults have observed. They may be read between episodes.
	Accesses []Access
	Hashes   []cluster.Hashes
	Requests map[string]*Requests
	Floods   *Floods

	lanesActive, exclusiveActive atomic.Bool

	cluster *cluster.Cluster
	env     *workload.Env
	kinds   []Kind
	planner *planner
	steady  *steadyPlanner
}

// New returns a nemesis that uses the given kinds.
func New(target *cluster.Cluster, env *workload.Env, kinds []Kind) *Nemesis {
	requests := map[string]*Requests{}
	for _, kind := range kinds {
		requests[kind.Name] = &Requests{Kind: kind.Name}
	}
	return &Nemesis{Requests: requests, Floods: &Floods{Stored: map[int64]bool{}},
		cluster: target, env: env, kinds: kinds, planner: newPlanner(kinds, env.Random("nemesis")),
		steady: newSteadyPlanner(kinds, env.Random("nemesis/steady"))}
}

// RunEpisode requires a complete, healthy cluster. It calls healed as soon as all but the exclusive fault are over,
// unless that one stops the service.
func (n *Nemesis) RunEpisode(healed func()) (err error) {
	planned := n.planner.next()
	var main Kind
	for _, step := range planned.exclusive {
		main = step.kind
	}
	if main.RunsAlone {
		planned.lanes = [laneCount][]step{}
	}
	accesses := len(n.Accesses)
	lanes, exclusive := make(chan error), make(chan error)
	for _, steps := range planned.lanes {
		go func(steps []step) { lanes <- n.runSteps(steps) }(steps)
	}
	n.lanesActive.Store(true)
	n.exclusiveActive.Store(true)
	go func() {
		err := n.runSteps(planned.exclusive)
		n.exclusiveActive.Store(false)
		exclusive <- err
	}()
	for range planned.lanes {
		if laneErr := <-lanes; laneErr != nil {
			err = laneErr
		}
	}
	n.lanesActive.Store(false)
	if !main.StopsService {
		healed()
	}
	if exclusiveErr := <-exclusive; exclusiveErr != nil {
		return exclusiveErr
	}
	if main.StopsService {
		healed()
	}
	if main.ReplacesCluster {
		n.Accesses = n.Accesses[:accesses] // The changes of permissions may be among the lost writes.
	}
	return err
}

// AwaitsRepair is true while an exclusive fault outlasts the other faults of its episode. Any goroutine may call it.
func (n *Nemesis) AwaitsRepair() bool { return n.exclusiveActive.Load() && !n.lanesActive.Load() }

// RepeatFailedRequests repeats, on the healed cluster, each kind of request that has never succeeded.
func (n *Nemesis) RepeatFailedRequests() error {
	var steps []step
	for _, kind := range n.kinds {
		if requests := n.Requests[kind.Name]; requests.Attempts > 0 && requests.Successes == 0 {
			steps = append(steps, step{kind: kind, duration: faultDurationMax, seed: n.env.Seed})
		}
	}
	return n.runSteps(steps)
}

func (n *Nemesis) runSteps(steps []step) error {
	for _, step := range steps {
		if step.kind.inject == nil {
			continue
		}
		active := &fault{Nemesis: n, step: step, random: rand.New(rand.NewSource(step.seed))}
		timeout := step.duration
		if step.kind.Exclusive {
			timeout = repairTimeout
			time.Sleep(between(active.random, 0, faultDurationMax))
		}
		start := n.env.Timeline.Now()
		active.deadline = start + timeout
		var cancel context.CancelFunc
		active.ctx, cancel = context.WithTimeout(context.Background(), timeout)
		err := step.kind.inject(active)
		cancel()
		end := n.env.Timeline.Now()
		log.Printf("%.3f to %.3f s: %s: %s", start.Seconds(), end.Seconds(), step.kind.Name, active.detail)
		n.env.Timeline.AddFault(history.Fault{Start: start, End: end, Kind: step.kind.Name, Detail: active.detail, Steady: active.steadyPart})
		if err != nil {
			return fmt.Errorf("%s at %.1f s: %w", step.kind.Name, start.Seconds(), err)
		}
	}
	return nil
}

// fault is a step while it runs.
type fault struct {
	*Nemesis
	step
	// ctx ends after the step's duration, or for an exclusive fault after repairTimeout.
	ctx context.Context
	// deadline is the end of ctx on the timeline.
	deadline time.Duration
	random   *rand.Rand
	detail   string
	// steadyPart is nil unless the fault has called settle.
	steadyPart *history.Steady
}

func (f *fault) describe(format string, values ...any) { f.detail = fmt.Sprintf(format, values...) }

// pick chooses members. Half of the time it puts the leader first, because faults of the leader matter most.
func (f *fault) pick(count int) (members []*cluster.Member) {
	for _, index := range f.random.Perm(len(f.cluster.Members)) {
		members = append(members, f.cluster.Members[index])
	}
	if f.random.Intn(2) == 0 {
		leader := cluster.LeaderOf(f.cluster.Statuses())
		for index, member := range members {
			if member == leader {
				members[0], members[index] = leader, members[0]
			}
		}
	}
	f.describe("%v", members[:count])
	return members[:count]
}

func (f *fault) pickOne() *cluster.Member { return f.pick(1)[0] }

func (f *fault) pickMinority() []*cluster.Member { return f.pick(1 + f.random.Intn(f.cluster.Nodes/2)) }

// pickSome chooses one member, a majority or all. In a steady episode it chooses a minority.
func (f *fault) pickSome() []*cluster.Member {
	if f.alone {
		return f.pickMinority()
	}
	counts := []int{1, 1, f.cluster.Nodes/2 + 1, f.cluster.Nodes}
	return f.pick(counts[f.random.Intn(len(counts))])
}

// hold waits for the end of the fault and then undoes it.
func (f *fault) hold(undo func()) error {
	<-f.ctx.Done()
	undo()
	return nil
}

// holdEach begins a fault on all the members at once and holds it.
func (f *fault) holdEach(members []*cluster.Member, begin func(*cluster.Member) (undo func())) error {
	cluster.Each(members, func(member *cluster.Member) {
		defer begin(member)()
		<-f.ctx.Done()
	})
	return nil
}

// wait pauses for a random part of a second. It returns false when the fault is over.
func (f *fault) wait() bool {
	return workload.Sleep(f.ctx, between(f.random, 50*time.Millisecond, time.Second))
}

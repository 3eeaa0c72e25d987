package nemesis

import (
	"math/rand"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// keepaliveDelay is how long clients keep a connection to a frozen member.
const keepaliveDelay = workload.KeepaliveTime + workload.KeepaliveTimeout

// steadyPlanner chooses the faults of steady episodes by the seed alone. The kinds take turns.
type steadyPlanner struct {
	random *rand.Rand
	queue  []Kind
}

func newSteadyPlanner(kinds []Kind, random *rand.Rand) *steadyPlanner {
	planner := &steadyPlanner{random: random}
	for _, index := range random.Perm(len(kinds)) {
		if kinds[index].SteadyFor > 0 {
			planner.queue = append(planner.queue, kinds[index])
		}
	}
	return planner
}

// next shortens a long fault, so that it ends no later than an ordinary episode that begins after the time left.
func (p *steadyPlanner) next(left time.Duration) step {
	kind := p.queue[0]
	p.queue = append(p.queue[1:], kind)
	planned := step{kind: kind, duration: kind.SteadyFor, seed: p.random.Int63(), alone: true}
	if left < 0 {
		left = 0
	}
	if planned.duration > left+episodeDuration {
		planned.duration = left + episodeDuration
	}
	return planned
}

// HasSteadyKinds is true if one of the kinds can fill a steady episode.
func (n *Nemesis) HasSteadyKinds() bool { return len(n.steady.queue) > 0 }

// RunSteadyEpisode harms a minority with one fault, for long enough to judge the service of the other members.
// It requires HasSteadyKinds and a complete, healthy cluster. left is the time in which episodes may still begin.
func (n *Nemesis) RunSteadyEpisode(left time.Duration) error {
	return n.runSteps([]step{n.steady.next(left)})
}

// settle records that the fault harms only these members, and that it does not change from now until its end.
func (f *fault) settle(sick ...*cluster.Member) *history.Steady {
	f.steadyPart = &history.Steady{From: f.env.Timeline.Now(), To: f.deadline}
	for _, member := range sick {
		f.steadyPart.Sick = append(f.steadyPart.Sick, member.Host)
	}
	return f.steadyPart
}

// holdSteadily is holdEach for a fault that harms only these members.
func (f *fault) holdSteadily(members []*cluster.Member, begin func(*cluster.Member) (undo func())) error {
	f.settle(members...)
	return f.holdEach(members, begin)
}

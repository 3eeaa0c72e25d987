package nemesis

import (
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

func killOne(f *fault) error { return f.holdEach(f.pick(1), (*cluster.Member).Kill) }

func killMajority(f *fault) error {
	return f.stopRepeatedly(f.pick(f.cluster.Nodes/2+1), (*cluster.Member).Kill)
}

func killAll(f *fault) error {
	return f.stopRepeatedly(f.pick(f.cluster.Nodes), (*cluster.Member).Kill)
}

func cutPower(f *fault) error { return f.stopRepeatedly(f.pickSome(), (*cluster.Member).CutPower) }

func pause(f *fault) error { return f.holdEach(f.pickMinority(), (*cluster.Member).Pause) }

// stopRepeatedly stops the members at once and restarts each at its own time. Some stops hit their recovery.
func (f *fault) stopRepeatedly(members []*cluster.Member, stop func(*cluster.Member) (restart func())) error {
	for count := 1; ; count++ {
		downtimes := map[*cluster.Member]time.Duration{}
		for _, member := range members {
			downtimes[member] = between(f.random, 0, 2*time.Second)
		}
		cluster.Each(members, func(member *cluster.Member) {
			defer stop(member)()
			workload.Sleep(f.ctx, downtimes[member])
		})
		if !f.wait() {
			f.describe("%v, %d times", members, count)
			return nil
		}
	}
}

func overload(f *fault) error {
	f.describe("ten times the load")
	f.env.Overloaded.Store(true)
	return f.hold(func() { f.env.Overloaded.Store(false) })
}

package nemesis

import (
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

func killOne(f *fault) error { return f.holdSteadily(f.pick(1), (*cluster.Member).Kill) }

func killMajority(f *fault) error {
	return f.stopRepeatedly(f.pick(f.cluster.Nodes/2+1), (*cluster.Member).Kill)
}

func killAll(f *fault) error {
	return f.stopRepeatedly(f.pick(f.cluster.Nodes), (*cluster.Member).Kill)
}

// cutPower slows down the last syncs, so that the disks have unsynced data even under a light load.
func cutPower(f *fault) error {
	slowPeriod := between(f.random, 0, 200*time.Millisecond)
	return f.stopRepeatedly(f.pickSome(), func(member *cluster.Member) func() {
		defer member.SlowDisk(40 * time.Millisecond)()
		time.Sleep(slowPeriod)
		return member.CutPower()
	})
}

// pause becomes steady only when the clients have closed their connections, because a frozen member cannot send them away.
func pause(f *fault) error {
	members := f.pickMinority()
	f.settle(members...).From += keepaliveDelay
	return f.holdEach(members, (*cluster.Member).Pause)
}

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

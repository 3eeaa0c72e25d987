package main

// A member catches up with a cluster that has -n pods and takes -rate writes a second.

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"syscall"
	"time"
)

// startLoadedCluster returns a function that ends the load. It rewrites 1,000 pods, and compacts every 5 s.
func startLoadedCluster() (stopLoad func()) {
	const burst, burstsMax = 20, 50
	if *rate < burst {
		must(fmt.Errorf("-rate is %d; this work needs at least %d", *rate, burst))
	}
	fill(startCluster(3))
	for _, m := range members {
		m.client(0).countKeys(pods) // It returns when the member has all.
	}
	leader := findLeader()
	isDistant.Store(true)
	var isStopped atomic.Bool
	began, term, taken := time.Now(), leader.client(0).status().term, &latencies{}
	wait := inBackground(func() {
		spread(burst*burstsMax, burst*burstsMax, func(caller int) {
			for i := caller; !isStopped.Load(); i += burst * burstsMax {
				time.Sleep(time.Until(dueTime(began, i-i%burst, *rate)))
				if isStopped.Load() {
					return
				}
				sent := time.Now()
				revision := leader.client(i).put(keyOf(pods, caller), *valueBytes)
				taken.add(time.Since(sent))
				if i%(5**rate) == 0 {
					leader.client(i).compact(revision)
				}
			}
		})
	})
	return func() {
		isStopped.Store(true)
		report("writes/s meanwhile", float64(taken.count())/time.Since(began).Seconds())
		wait()
		report("their p99, ms", taken.milliseconds(.99))
		report("elections", float64(leader.client(0).status().term-term))
	}
}

// startAndMeasure reports an infinite time if the member has not caught up after -wait.
func startAndMeasure(m *member) {
	began, seconds, heapMB := time.Now(), math.Inf(1), 0.0
	m.start()
	if waitFor(*patience, func() bool {
		heapMB = math.Max(heapMB, members[0].heapMB())
		return m.servesReads()
	}) {
		seconds = time.Since(began).Seconds()
	}
	report("seconds to a linearizable read", seconds)
	report("the leader's peak heap, MB", heapMB)
}

// returnFollower stops a follower for -time.
func returnFollower() {
	stopLoad := startLoadedCluster()
	follower := members[2]
	follower.stop(syscall.SIGTERM)
	time.Sleep(*duration)
	startAndMeasure(follower)
	stopLoad()
}

// joinMember adds a fourth member. It is no learner, because those of etcd serve no linearizable reads.
func joinMember() {
	stopLoad := startLoadedCluster()
	leader, added := members[0].client(0), newMember()
	// etcd refuses until its members have been connected for 5 s.
	if !waitFor(*patience, func() bool { return leader.try("Cluster/MemberAdd", message{}.text(1, added.peerURL)) != nil }) {
		must(errors.New("the cluster does not accept a new member"))
	}
	added.arguments = append(added.arguments, "--initial-cluster", initialCluster(), "--initial-cluster-state", "existing")
	startAndMeasure(added)
	stopLoad()
}

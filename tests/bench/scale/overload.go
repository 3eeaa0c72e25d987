package main

// The open mix at three times the capacity, beside clients that ask for little. ../OVERLOAD.md defines the figures.

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	overloadFactor, capacityCallers = 3, 500
	latenessMillisecondsMax         = 100
	answeredShare                   = "answered in time, % of the capacity"
	recoverySeconds, recoveryMax    = "seconds of recovery", 20 * time.Second
)

type coreSet [16]uint64

// splitCores returns one of the allowed cores, and the others.
func splitCores() (one, others coreSet) {
	if runtime.NumCPU() < 2 {
		must(errors.New("overload without -disk needs two cores, but has one"))
	}
	_, _, errno := syscall.Syscall(syscall.SYS_SCHED_GETAFFINITY, 0, unsafe.Sizeof(others), uintptr(unsafe.Pointer(&others)))
	mustSucceed("sched_getaffinity", errno)
	for i := 0; one == (coreSet{}); i++ {
		one[i] = others[i] & -others[i]
		others[i] &^= one[i]
	}
	return one, others
}

// moveTo also holds for the processes that are started afterwards.
func moveTo(cores coreSet) {
	threads, err := os.ReadDir("/proc/self/task")
	must(err)
	for _, thread := range threads {
		id, err := strconv.Atoi(thread.Name())
		must(err)
		_, _, errno := syscall.RawSyscall(syscall.SYS_SCHED_SETAFFINITY, uintptr(id), unsafe.Sizeof(cores), uintptr(unsafe.Pointer(&cores)))
		mustSucceed("sched_setaffinity", errno)
	}
}

func startLimitedCluster() {
	if *diskRate > 0 {
		runtime.GOMAXPROCS(1 + *memberCount) // Each simulated disk blocks a thread.
		if startCluster(*memberCount).writtenBytes() == 0 {
			must(fmt.Errorf("Linux counts no written bytes in %s; set TMPDIR to a folder on a disk", folder))
		}
		return
	}
	one, others := splitCores()
	runtime.GOMAXPROCS(runtime.NumCPU() - 1)
	moveTo(one)
	startCluster(*memberCount)
	moveTo(others)
}

// answersPerSecond waits for both times, and counts in the second.
func (x *openMix) answersPerSecond(skipped, counted time.Duration) float64 {
	time.Sleep(skipped)
	began, before := time.Now(), x.answered.Load()
	time.Sleep(counted)
	return float64(x.answered.Load()-before) / time.Since(began).Seconds()
}

func (x *openMix) measureCapacity() float64 {
	var isMeasured atomic.Bool
	wait := inBackground(func() {
		spread(capacityCallers, capacityCallers, func(caller int) {
			for !isMeasured.Load() {
				x.write(caller)
			}
		})
	})
	capacity := x.answersPerSecond(time.Second, time.Duration(math.Max(5, duration.Seconds()/3)*1e9))
	isMeasured.Store(true)
	wait()
	if capacity == 0 {
		must(errors.New("no write was answered while the capacity was measured"))
	}
	return capacity
}

// secondsOfRecovery is infinite after recoveryMax.
func (x *openMix) secondsOfRecovery() (seconds float64) {
	const goodRoundsMin, roundTimeMax = 10, time.Second
	for began, goodRounds := time.Now(), 0; goodRounds < goodRoundsMin; time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > recoveryMax {
			return math.Inf(1)
		}
		var hasFailed atomic.Bool
		roundBegan := time.Now()
		spread(len(x.queues), len(x.queues), func(connection int) {
			if !x.write(connection) {
				hasFailed.Store(true)
			}
		})
		if goodRounds++; hasFailed.Load() || time.Since(roundBegan) > roundTimeMax {
			goodRounds = 0
		} else if goodRounds == 1 {
			seconds = time.Since(began).Seconds()
		}
	}
	return seconds
}

// quietClients have a connection each, and make their calls for -time.
type quietClients struct {
	puts               outcomes
	answered, revision atomic.Int64
	renewals           latencies
	lostLeases         atomic.Int64
	running            sync.WaitGroup
}

func startQuietClients() *quietClients {
	q, leases := &quietClients{}, make([]int64, len(members))
	spread(len(members), len(members), func(i int) { leases[i] = members[i].client(0).grant(10) })
	for i, m := range members {
		q.running.Add(2)
		go q.put(dial(m.address), "/quiet/"+m.name)
		go q.renew(dial(m.address), leases[i])
	}
	return q
}

func (q *quietClients) put(c *client, key string) {
	defer q.running.Done()
	const perSecond = 20
	began, callers := time.Now(), int(perSecond*callTimeout.Seconds())+1 // No put waits for another.
	spread(callers, int(perSecond*duration.Seconds()), func(i int) {
		due := dueTime(began, i, perSecond)
		time.Sleep(time.Until(due))
		answer := c.tryUntil(due.Add(callTimeout), "KV/Put", keyed(key).bytes(2, randomValue(leaseBytes)))
		q.puts.record(time.Since(due), answer != nil)
		if answer != nil {
			q.answered.Add(1)
			raise(&q.revision, answer.revision())
		}
	})
}

func (q *quietClients) renew(c *client, lease int64) {
	defer q.running.Done()
	for began := time.Now(); time.Since(began) < *duration; time.Sleep(200 * time.Millisecond) {
		asked, answer := time.Now(), message(nil)
		waitFor(*patience, func() bool {
			answer = c.tryInTime("Lease/LeaseKeepAlive", message{}.number(1, lease))
			return answer != nil
		})
		q.renewals.add(time.Since(asked))
		if secondsLeft := answer.numberAt(3); secondsLeft <= 0 {
			q.lostLeases.Add(1)
			return
		}
	}
}

// reportLastingOverload waits for both times, and counts in the second.
func (x *openMix) reportLastingOverload(quiet *quietClients, capacity float64, skipped, counted time.Duration) {
	// Each applied write makes one revision. So do the revocations of event leases, which are a thousand times rarer.
	applied := func() int64 { return max(x.revision.Load(), quiet.revision.Load()) }
	acknowledged := func() int64 { return x.answered.Load() - x.conflicts.Load() + quiet.answered.Load() }
	time.Sleep(skipped)
	began, cpu, ownCPU := time.Now(), sumOfMembers((*member).cpuMicroseconds), ownCPUSeconds()
	appliedBefore, acknowledgedBefore, conflicts := applied(), acknowledged(), x.conflicts.Load()
	report(answeredShare, 100*x.answersPerSecond(0, counted)/capacity)
	seconds := time.Since(began).Seconds()
	report("failed compares, % of the capacity", 100*float64(x.conflicts.Load()-conflicts)/seconds/capacity)
	if writes := applied() - appliedBefore; writes > 0 {
		report("applied writes that were answered too late, %", max(0, 100-100*float64(acknowledged()-acknowledgedBefore)/float64(writes)))
	}
	report("CPU of the members, % of a core", (sumOfMembers((*member).cpuMicroseconds)-cpu)/seconds/1e4)
	report("CPU of the load program, % of a core", 100*(ownCPUSeconds()-ownCPU)/seconds)
}

func runOverload() {
	if *duration <= 0 {
		must(errors.New("the work 'overload' needs -time"))
	}
	startLimitedCluster()
	x, capacity := newOpenMix(), float64(*rate)
	areDisksSlow.Store(true)
	if capacity <= 0 {
		capacity = x.measureCapacity()
	}
	report("capacity, writes/s", capacity)
	// With so many open writes, a collection would delay the quiet clients by tenths of a second.
	runtime.GC()
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(2 << 30)
	firstTerm, quiet := members[0].client(0).status().term, startQuietClients()
	// At first the queues are short, so even a server without admission answers in time.
	skipped := time.Duration(smallest(int(2*callTimeout), int(*duration/2)))
	wait := inBackground(func() { x.reportLastingOverload(quiet, capacity, skipped, *duration-skipped) })
	x.queueTimes.clear()
	all := x.offer(overloadFactor*capacity, *duration)
	recovery := x.secondsOfRecovery()
	wait()
	x.unanswered.Wait()
	quiet.running.Wait()
	fmt.Printf("of %d writes, %d were refused and %d timed out; quiet puts: %v; renewals: %v\n",
		all.count(), all.refused.Load(), all.late.Load(), &quiet.puts.latencies, &quiet.renewals)
	report("longest renewal, ms", quiet.renewals.milliseconds(1))
	report("lost leases", float64(quiet.lostLeases.Load()))
	report("elections", float64(members[0].client(0).status().term-firstTerm))
	report(recoverySeconds, recovery)
	report("failures of quiet clients", quiet.puts.failures())
	report("p99 of quiet clients, ms", quiet.puts.milliseconds(.99))
	x.reportGets()
	report("cancelled watchers", float64(x.seen.canceled.Load()))
	report("p99 of the wait for a connection, ms", x.queueTimes.milliseconds(.99))
	report("p99 of the load program's lateness, ms", x.lateness.milliseconds(.99))
	if x.lateness.milliseconds(.99) > latenessMillisecondsMax {
		must(errors.New("the load program was too late, so these figures are not those of the members; use an idle machine"))
	}
}

package main

// The mix is a model of Kubernetes 1.38 with -n nodes and ten pods each. Its shares and sizes are assumed.
//
// A period stands for five minutes. In it each node has 30 lease updates (500 B), a status (6 KB), 6 events
// (700 B, 1,000 on one etcd lease) and 9 writes of pods: a random pod is deleted, and its successor is created
// and updated four times. Then the period before is compacted. Events last two periods instead of twelve.
// Each member has one API server, which caches all but the events (watch_cache.go), and counts each kind five
// times a period. Each node also makes five gets in a period. objects.go makes the values.

import (
	"fmt"
	"math"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"
)

const (
	nodeLeases, nodes, events = "/registry/leases/", "/registry/minions/", "/registry/events/"

	leaseBytes, nodeBytes, eventBytes = 500, 6000, 700
	leaseWrites, nodeWrites           = 30, 1
	eventWrites, podWrites            = 6, 9
	writesPerNode                     = leaseWrites + nodeWrites + eventWrites + podWrites
	getsPerNode                       = 5
	mixCallers                        = 250
)

type object struct {
	key      string
	revision int64
}

// A mixCaller owns some nodes and their pods.
type mixCaller struct {
	*mix
	client              *client
	leases, nodes, pods []object
	pod, podWritesLeft  int
}

type mix struct {
	callers                    []mixCaller
	serial, sentBytes, watched atomic.Int64
	apiServers
	settled latencies // of all periods but the first

	leaseMutex  sync.Mutex
	eventLeases []int64 // of this period
	eventCount  int
}

// period has the figures of one. Those of a single member are from the first leader.
type period struct {
	writes, seconds, cpu, sentBytes, writtenBytes float64
	usedMB, diskMB, heapMB, p99                   float64
}

func (x *mix) newObject(prefix string) object {
	return object{key: keyOf(prefix, int(x.serial.Add(1)))}
}

func (c *mixCaller) write(o *object) { c.update(o, objectFor(o.key)) }

func (c *mixCaller) update(o *object, value []byte) {
	o.revision = c.client.update(o.key, o.revision, value, 0)
	c.sentBytes.Add(int64(len(value) + len(o.key)))
	c.watched.Add(1)
}

func (c *mixCaller) create(prefix string, n int) []object {
	made := make([]object, n)
	for i := range made {
		made[i] = c.newObject(prefix)
		c.write(&made[i])
	}
	return made
}

func (c *mixCaller) writeAny(turn int) {
	c.mayStartGet()
	switch kind := rand.Intn(writesPerNode); {
	case kind < leaseWrites:
		c.write(&c.leases[turn%len(c.leases)])
	case kind < leaseWrites+nodeWrites:
		c.write(&c.nodes[rand.Intn(len(c.nodes))])
	case kind < leaseWrites+nodeWrites+eventWrites:
		key := c.newObject(events).key
		members[0].client(turn).update(key, 0, objectFor(key), c.eventLease())
		c.sentBytes.Add(int64(eventBytes + len(key)))
	case c.podWritesLeft == 0:
		c.pod, c.podWritesLeft = rand.Intn(len(c.pods)), 5
		c.update(&c.pods[c.pod], nil)
		c.pods[c.pod] = c.newObject(pods)
	default:
		c.podWritesLeft--
		c.write(&c.pods[c.pod])
	}
}

func (x *mix) eventLease() int64 {
	x.leaseMutex.Lock()
	defer x.leaseMutex.Unlock()
	if x.eventCount++; x.eventCount%1000 == 1 {
		x.eventLeases = append(x.eventLeases, members[0].client(0).grant(3660))
	}
	return x.eventLeases[len(x.eventLeases)-1]
}

func newMix() *mix {
	makeObjects()
	x := &mix{callers: make([]mixCaller, smallest(mixCallers, *count))}
	share := *count / len(x.callers)
	spread(len(x.callers), len(x.callers), func(i int) {
		c := &x.callers[i]
		c.mix, c.client = x, members[i%len(members)].client(i)
		c.leases, c.nodes = c.create(nodeLeases, share), c.create(nodes, share)
		c.pods = c.create(pods, 10*share)
	})
	x.watched.Store(0)
	return x
}

// sendWrites is paced by -rate. A paced write's time counts from when it was due, so a stall delays all behind it.
func (x *mix) sendWrites(writes int, record func(time.Duration)) {
	began, callers, kinds := time.Now(), len(x.callers), []string{nodeLeases, nodes, pods, events}
	writesPerCount := writes / (5 * len(kinds))
	spread(callers, writes, func(i int) {
		if i%writesPerCount == 0 {
			for _, m := range members {
				m.client(i).countKeys(kinds[i/writesPerCount%len(kinds)])
			}
		}
		due := time.Now()
		if *rate > 0 {
			due = dueTime(began, i, *rate)
			time.Sleep(time.Until(due))
		}
		x.callers[i%callers].writeAny(i / callers)
		record(time.Since(due))
	})
	if wanted := x.watched.Load() * int64(len(members)); !waitFor(*patience, func() bool { return x.seen.events.Load() >= wanted }) {
		must(fmt.Errorf("%d of %d events have arrived; %d watchers were canceled, and %d calls have failed",
			x.seen.events.Load(), wanted, x.seen.canceled.Load(), failedCalls.Load()))
	}
}

func (x *mix) runPeriod(number int) period {
	m, writes, taken := members[0], writesPerNode*len(x.callers)*len(x.callers[0].nodes), &latencies{}
	began, cpu, written := time.Now(), sumOfMembers((*member).cpuMicroseconds), m.writtenBytes()
	node, engine := m.threadMicroseconds("node"), m.threadMicroseconds("rocksdb")
	x.sendWrites(writes, func(d time.Duration) {
		if taken.add(d); number > 1 {
			x.settled.add(d)
		}
	})
	p := period{writes: float64(writes), seconds: time.Since(began).Seconds(),
		cpu: sumOfMembers((*member).cpuMicroseconds) - cpu, sentBytes: float64(x.sentBytes.Swap(0)),
		writtenBytes: m.writtenBytes() - written, usedMB: m.client(0).status().usedMB, diskMB: m.diskMB(),
		heapMB: m.heapMB(), p99: taken.milliseconds(.99)}
	fmt.Printf("%3d | %6.0f | %5.1f %5.1f %5.1f | %.2f | %5.0f %5.0f %5.0f %5.0f | %.0f %d | %v\n", number,
		p.writes/p.seconds, p.cpu/p.writes, (m.threadMicroseconds("node")-node)/p.writes,
		(m.threadMicroseconds("rocksdb")-engine)/p.writes, p.writtenBytes/p.sentBytes, p.usedMB, p.diskMB,
		m.diskMB(".sst", ".blob"), p.heapMB, sumOfMembers((*member).writeStalls), m.client(0).status().term, taken)
	return p
}

// sampleDisks returns a function that reports the means so far. A data directory grows and shrinks with each flush
// and compaction, so a peak would depend on the moment. The mix keeps the same history at any rate.
func sampleDisks() (reportMeans func()) {
	var isDone atomic.Bool
	var samples, allMB, engineMB float64
	wait := inBackground(func() {
		for more := true; more; more = !isDone.Load() {
			for _, m := range members {
				samples, allMB, engineMB = samples+1, allMB+m.diskMB(), engineMB+m.diskMB(".sst", ".blob", "/snap/db")
			}
			time.Sleep(250 * time.Millisecond)
		}
	})
	return func() {
		isDone.Store(true)
		wait()
		report("mean disk, MB", allMB/samples)
		report("mean disk without the log, MB", engineMB/samples)
	}
}

func runMix() {
	c := startCluster(*memberCount).client(0)
	x := newMix()
	isDistant.Store(true)
	compactAt, firstTerm := c.put("compact_rev_key", 8), c.status().term
	x.startCaches(compactAt)
	fmt.Println("period | writes/s | µs per write: all members, node thread, RocksDB | written/sent | " +
		"MB: in use, disk, RocksDB, heap | stalls, term | latency")
	x.sentBytes.Store(0)
	var all []period
	var oldLeases []int64
	var reportDisks func()
	began, waitForCleanup := time.Now(), func() {}
	for len(all) < 3 || time.Since(began) < *duration || *duration == 0 && len(all) < *periods {
		all = append(all, x.runPeriod(len(all)+1))
		if len(all) == 1 {
			reportDisks = sampleDisks()
		}
		waitForCleanup()
		revision, leases := compactAt, oldLeases
		compactAt, oldLeases, x.eventLeases, x.eventCount = c.status().revision, x.eventLeases, nil, 0
		waitForCleanup = inBackground(func() {
			c.compact(revision)
			for _, lease := range leases {
				c.revoke(lease)
			}
		})
	}
	waitForCleanup()
	reportDisks()
	reportPeriods(all[1:])
	report("p99, ms", x.settled.milliseconds(.99))
	x.reportGets()
	report("write stalls", sumOfMembers((*member).writeStalls))
	report("elections", float64(c.status().term-firstTerm))
}

// summary has the sums of the counts, and the peaks of the sizes and times.
func summary(periods []period) (all period) {
	for _, p := range periods {
		all = period{all.writes + p.writes, all.seconds + p.seconds, all.cpu + p.cpu, all.sentBytes + p.sentBytes,
			all.writtenBytes + p.writtenBytes, math.Max(all.usedMB, p.usedMB), math.Max(all.diskMB, p.diskMB),
			math.Max(all.heapMB, p.heapMB), math.Max(all.p99, p.p99)}
	}
	return all
}

func reportPeriods(periods []period) {
	all, early, late := summary(periods), summary(periods[:len(periods)/2]), summary(periods[len(periods)/2:])
	report("writes/s", all.writes/all.seconds)
	report("µs of CPU per write", all.cpu/all.writes)
	report("bytes written per byte", all.writtenBytes/all.sentBytes)
	report("peak disk over peak data in use", all.diskMB/all.usedMB)
	report("peak heap, MB", all.heapMB)
	report("peak heap, second half over first", late.heapMB/early.heapMB)
	report("peak disk, second half over first", late.diskMB/early.diskMB)
	report("p99 of the worst period, ms", all.p99)
}

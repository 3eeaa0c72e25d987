package main

// The mix of mix.go in an open loop: writes are due at random times, however many are unanswered. So a slow
// server gets no less load, and a stall counts for each write that it delays. A period lasts 5 s.

import (
	"errors"
	"math/rand"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	openPeriod, warmUp   = 5 * time.Second, 3 * time.Second
	connectionsPerMember = 4
	writesPerPod         = 5
	// A write fails at once if so many wait for its connection.
	queuedWritesMax = 1 << 16
)

type pooledObject struct {
	object
	writes int
}

// A pool has the objects of one kind that have no open write.
type pool struct {
	prefix string
	idle   []pooledObject
}

type openWrite struct {
	pooledObject
	home       *pool // nil for an event
	isDeletion bool
	lease      int64
	due        time.Time
	onEnd      func(taken time.Duration, isAnswered bool)
}

type openMix struct {
	queues                    []chan *openWrite // one for each connection
	unanswered                sync.WaitGroup
	answered, conflicts       atomic.Int64 // A conflict is an answer that says that the compare has failed.
	revision                  atomic.Int64 // the highest of all answers
	queueTimes                latencies    // from when a write was due until its connection took it
	lateness                  latencies    // the part of that time for which this program was busy
	eventLease, eventsOnLease atomic.Int64
	apiServers

	mutex                        sync.Mutex // for the rest
	leases, nodes, pods, newPods pool
	serial, podTurn              int
}

// newOpenMix loads the data, and starts all but the writes.
func newOpenMix() *openMix {
	makeObjects()
	x := &openMix{newPods: pool{prefix: pods}}
	x.leases, x.nodes = x.load(nodeLeases, *count), x.load(nodes, *count)
	x.pods = x.load(pods, 10**count)
	c := findLeader().client(0)
	x.eventLease.Store(c.grant(3660))
	x.revision.Store(c.status().revision)
	isDistant.Store(true)
	x.startCaches(x.revision.Load())
	for _, m := range members {
		for range connectionsPerMember {
			queue := make(chan *openWrite, queuedWritesMax)
			x.queues = append(x.queues, queue)
			go x.sendQueued(m, queue)
		}
		go countKinds(m.client(1))
	}
	go x.compactPeriodically(c)
	go x.replaceEventLeases(c)
	return x
}

func (x *openMix) load(prefix string, n int) pool {
	made := make([]pooledObject, n)
	spread(mixCallers, n, func(i int) {
		key := keyOf(prefix, x.serial+1+i)
		made[i].object = object{key, members[0].client(i).update(key, 0, objectFor(key), 0)}
	})
	x.serial += n
	return pool{prefix, made}
}

func countKinds(c *client) {
	kinds := []string{nodeLeases, nodes, pods, events}
	for i := 0; ; i++ {
		time.Sleep(openPeriod / time.Duration(5*len(kinds)))
		c.tryInTime("KV/Range", prefixed(kinds[i%len(kinds)]).number(9, 1))
	}
}

func (x *openMix) compactPeriodically(c *client) {
	for {
		revision := x.revision.Load()
		time.Sleep(openPeriod)
		c.tryInTime("KV/Compact", message{}.number(1, revision))
	}
}

func (x *openMix) replaceEventLeases(c *client) {
	for range time.Tick(100 * time.Millisecond) {
		if x.eventsOnLease.Load() < 1000 {
			continue
		}
		if answer := c.tryInTime("Lease/LeaseGrant", message{}.number(1, 3660)); answer != nil {
			full := x.eventLease.Swap(answer.numberAt(2))
			x.eventsOnLease.Store(0)
			time.AfterFunc(2*openPeriod, func() { c.tryInTime("Lease/LeaseRevoke", message{}.number(1, full)) })
		}
	}
}

func (x *openMix) create(prefix string, home *pool) *openWrite {
	x.serial++
	w := &openWrite{home: home}
	w.key = keyOf(prefix, x.serial)
	return w
}

// change creates an object if none is idle, so that no write waits for another.
func (x *openMix) change(p *pool) *openWrite {
	if len(p.idle) == 0 {
		return x.create(p.prefix, p)
	}
	chosen := rand.Intn(len(p.idle))
	w := &openWrite{pooledObject: p.idle[chosen], home: p}
	p.idle[chosen] = p.idle[0]
	p.idle = p.idle[1:]
	return w
}

func (x *openMix) chooseWrite() *openWrite {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	switch kind := rand.Intn(writesPerNode); {
	case kind < leaseWrites:
		return x.change(&x.leases)
	case kind < leaseWrites+nodeWrites:
		return x.change(&x.nodes)
	case kind < leaseWrites+nodeWrites+eventWrites:
		w := x.create(events, nil)
		w.lease = x.eventLease.Load()
		return w
	}
	switch x.podTurn++; x.podTurn % (writesPerPod + 1) {
	case 0:
		w := x.change(&x.pods)
		w.isDeletion = true
		return w
	case 1:
		return x.create(pods, &x.newPods)
	}
	return x.change(&x.newPods)
}

// start never waits, and onEnd must not wait either.
func (x *openMix) start(connection int, due time.Time, onEnd func(time.Duration, bool)) {
	x.mayStartGet()
	w := x.chooseWrite()
	w.due, w.onEnd = due, onEnd
	x.unanswered.Add(1)
	select {
	case x.queues[connection%len(x.queues)] <- w:
	default:
		x.finish(w, nil)
	}
}

// write waits for the answer.
func (x *openMix) write(connection int) (isAnswered bool) {
	done := make(chan bool, 1)
	x.start(connection, time.Now(), func(_ time.Duration, isAnswered bool) { done <- isAnswered })
	return <-done
}

func (x *openMix) sendQueued(m *member, queue chan *openWrite) {
	defer exitOnPanic()
	var request, framed []byte // They are reused, because the connection copies them.
	for c := dial(m.address); ; {
		w := <-queue
		if time.Since(w.due) >= callTimeout { // Its request would only take time from the writes behind it.
			x.queueTimes.add(callTimeout)
			x.finish(w, nil)
			continue
		}
		if c.hasClosed() {
			c = dial(m.address)
		}
		var value []byte
		if !w.isDeletion {
			value = objectFor(w.key)
		}
		request = appendUpdate(request[:0], w.key, w.revision, value, w.lease)
		framed = appendFramed(framed[:0], request)
		c.openWith("KV/Txn", framed,
			&stream{deadline: w.due.Add(callTimeout), onEnd: func(answer message) { x.finish(w, answer) }})
		x.queueTimes.add(time.Since(w.due))
	}
}

func (x *openMix) finish(w *openWrite, answer message) {
	defer x.unanswered.Done()
	w.onEnd(time.Since(w.due), answer != nil)
	if answer != nil {
		x.answered.Add(1)
		raise(&x.revision, answer.revision())
		if !hasSucceeded(answer) {
			x.conflicts.Add(1)
		}
		w.revision, w.writes = revisionAfterUpdate(answer), w.writes+1
		switch {
		case w.home == nil:
			x.eventsOnLease.Add(1)
		case w.isDeletion:
			w.home = nil
		case w.home == &x.newPods && w.writes == writesPerPod:
			w.home = &x.pods
		}
	}
	if w.home != nil && w.revision != 0 {
		x.mutex.Lock()
		defer x.mutex.Unlock()
		w.home.idle = append(w.home.idle, w.pooledObject)
	}
}

// outcomes counts a failed call with the whole timeout.
type outcomes struct {
	latencies
	refused, late atomic.Int64
}

func (o *outcomes) record(taken time.Duration, isAnswered bool) {
	switch {
	case isAnswered:
		o.add(taken)
		return
	case taken < callTimeout*9/10: // The server's own timeout can come a little before ours.
		o.refused.Add(1)
	default:
		o.late.Add(1)
	}
	o.add(callTimeout)
}

func (o *outcomes) failures() float64 { return float64(o.refused.Load() + o.late.Load()) }

// offer starts writes at the times of a Poisson process. It does not wait for the last answers.
func (x *openMix) offer(perSecond float64, length time.Duration) *outcomes {
	all := &outcomes{}
	atRandomTimes(perSecond, length, func(due time.Time) {
		x.lateness.add(time.Since(due))
		x.start(rand.Int(), due, all.record)
	})
	return all
}

func runOpenMix() {
	if *rate <= 0 || *duration <= 0 {
		must(errors.New("the work 'open' needs -rate and -time"))
	}
	startCluster(*memberCount)
	x := newOpenMix()
	runtime.GOMAXPROCS(1) // Further threads would spin on the members' cores.
	x.offer(float64(*rate), warmUp)
	began, cpu, answered := time.Now(), sumOfMembers((*member).cpuMicroseconds), x.answered.Load()
	all := x.offer(float64(*rate), *duration)
	cpu, answered = sumOfMembers((*member).cpuMicroseconds)-cpu, x.answered.Load()-answered
	report("answered writes/s", float64(answered)/time.Since(began).Seconds())
	x.unanswered.Wait()
	report("p50, ms", all.milliseconds(.5))
	report("p99, ms", all.milliseconds(.99))
	report("p99.9, ms", all.milliseconds(.999))
	if answered > 0 {
		report("µs of CPU per write", cpu/float64(answered))
	}
	report("failed writes", all.failures())
	report("failed writes, %", 100*all.failures()/float64(all.count()))
	x.reportGets()
	report("cancelled watchers", float64(x.seen.canceled.Load()))
}

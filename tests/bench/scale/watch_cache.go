package main

// The watch caches of Kubernetes 1.38 (k8s.io/apiserver v0.38.0, pkg/storage/cacher). An API server has one for each
// kind but events, on a connection of its own. It watches without prev_kv. A get asks the member only for the
// revision, and waits until the cache has reached it. While gets wait, the cache asks for a progress
// notification every 100 ms. After 3 s, a get reads its key from the member instead.

import (
	"math/rand"
	"sync"
	"sync/atomic"
	"time"
)

const progressPeriod, cacheWaitMax = 100 * time.Millisecond, 3 * time.Second

type waitingGet struct {
	revision int64
	isServed chan struct{}
}

type watchCache struct {
	prefix string
	client *client
	stream *stream

	mutex    sync.Mutex // for the rest; never held while the client is locked anew
	revision int64
	waiting  []waitingGet
}

// apiServers has one API server for each member.
type apiServers struct {
	caches    []*watchCache
	seen      watchCounts
	gets      latencies
	fallbacks atomic.Int64 // gets that no cache has served
	openGets  sync.WaitGroup
}

func (a *apiServers) startCaches(revision int64) {
	const fromRevision, progressNotify = 3, 4
	for _, m := range members {
		for _, prefix := range []string{nodeLeases, nodes, pods} {
			c := &watchCache{prefix: prefix, client: dial(m.address), revision: revision}
			c.stream = &stream{onEnd: a.seen.countEnd, onMessage: func(response message) {
				a.seen.count(response)
				c.advance(response)
			}}
			request := prefixed(prefix).number(fromRevision, revision+1).number(progressNotify, 1)
			c.client.open("Watch/Watch", message{}.bytes(1, request), c.stream)
			a.caches = append(a.caches, c)
			go c.askForProgress()
		}
	}
}

// advance takes a WatchResponse.
func (c *watchCache) advance(response message) {
	const created, canceled, events, keyValue, modRevision = 3, 4, 11, 2, 3
	revision := response.revision()
	if lastEvent := response.at(events); lastEvent != nil {
		revision = lastEvent.at(keyValue).numberAt(modRevision)
	} else if response.numberAt(created) != 0 || response.numberAt(canceled) != 0 {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.revision = max(c.revision, revision)
	for len(c.waiting) > 0 && c.waiting[0].revision <= c.revision {
		close(c.waiting[0].isServed)
		c.waiting = c.waiting[1:]
	}
}

func (c *watchCache) askForProgress() {
	const progressRequest = 3
	for range time.Tick(progressPeriod) {
		c.mutex.Lock()
		isWanted := len(c.waiting) > 0
		c.mutex.Unlock()
		if isWanted {
			c.client.send(c.stream, message{}.bytes(progressRequest, nil))
		}
	}
}

// reaches is false if the cache is still behind after cacheWaitMax.
func (c *watchCache) reaches(revision int64) bool {
	c.mutex.Lock()
	if c.revision >= revision {
		c.mutex.Unlock()
		return true
	}
	get := waitingGet{revision, make(chan struct{})}
	c.waiting = append(c.waiting, get)
	c.mutex.Unlock()
	select {
	case <-get.isServed:
		return true
	case <-time.After(cacheWaitMax):
		return false
	}
}

// mayStartGet is called once for each write. It does not wait, because the gets have callers of their own.
func (a *apiServers) mayStartGet() {
	if rand.Intn(writesPerNode) >= getsPerNode {
		return
	}
	a.openGets.Go(func() {
		defer exitOnPanic()
		began, c := time.Now(), a.caches[rand.Intn(len(a.caches))]
		if answer := c.client.tryInTime("KV/Range", keyed(c.prefix)); answer == nil || !c.reaches(answer.revision()) {
			a.fallbacks.Add(1)
			c.client.tryInTime("KV/Range", keyed(keyOf(c.prefix, rand.Intn(*count))))
		}
		a.gets.add(time.Since(began))
	})
}

func (a *apiServers) reportGets() {
	a.openGets.Wait()
	report("p99 of gets, ms", a.gets.milliseconds(.99))
	report("gets that no cache has served", float64(a.fallbacks.Load()))
}

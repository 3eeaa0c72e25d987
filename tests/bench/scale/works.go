package main

// The short works. All but the last have one member.

import (
	"errors"
	"fmt"
	"math"
	"math/rand"
	"sync/atomic"
	"syscall"
	"time"
)

// rewriteAndCompact makes -periods times -n puts to random ones of -n pods, and compacts all history each time.
func rewriteAndCompact() {
	m := startCluster(1)
	fill(m)
	cpu, written, diskMB, usedMB := m.cpuMicroseconds(), m.writtenBytes(), 0.0, 0.0
	for number := 1; number <= *periods; number++ {
		spread(64, *count, func(i int) { m.client(i).put(keyOf(pods, rand.Intn(*count)), *valueBytes) })
		status := m.client(0).status()
		diskMB, usedMB = math.Max(diskMB, m.diskMB()), math.Max(usedMB, status.usedMB)
		fmt.Printf("%d: %.0f MB in use, %.0f MB on disk, %.0f stalls\n", number, status.usedMB, m.diskMB(), m.writeStalls())
		m.client(0).compactPhysically(status.revision)
	}
	puts := float64(*periods * *count)
	report("write stalls", m.writeStalls())
	report("µs of CPU per write", (m.cpuMicroseconds()-cpu)/puts)
	report("bytes written per byte", (m.writtenBytes()-written)/puts/float64(*valueBytes))
	report("peak disk over peak data in use", diskMB/usedMB)
}

// updateColdValues restarts a member on a disk whose reads take 1 ms, and updates each of -n pods beside a watcher.
// It means nothing for etcd, which maps its file.
func updateColdValues() {
	m := startCluster(1)
	revisions := fill(m)
	m.readDelay = time.Millisecond
	m.restart()
	if m.threadMicroseconds("node") == 0 {
		must(errors.New("no thread is named node; this work is only for Rallypoint"))
	}
	var seen watchCounts
	dial(m.address).watch(pods, 0, &seen)
	waitFor(*patience, func() bool { return seen.created.Load() == 1 })
	order, began, reads := rand.Perm(*count), time.Now(), m.sumOfThreads("node", "io", "syscr:")
	spread(250, *count, func(i int) {
		m.client(i).update(keyOf(pods, order[i]), revisions[order[i]], randomValue(*valueBytes), 0)
	})
	if !waitFor(*patience, func() bool { return seen.withPrevious.Load() == int64(*count) }) {
		must(fmt.Errorf("%d of %d events have arrived with prev_kv", seen.withPrevious.Load(), *count))
	}
	report("watched updates/s", float64(*count)/time.Since(began).Seconds())
	report("reads of the node thread per update", (m.sumOfThreads("node", "io", "syscr:")-reads)/float64(*count))
}

// listBesideCreations reads pages of -n keys at one revision, before and after 2 % more keys have been created.
func listBesideCreations() {
	const pageKeys = 500
	m, pages := startCluster(1), smallest(40, (*count+pageKeys-1)/pageKeys)
	fill(m)
	revision := m.client(0).status().revision
	foreground := func() float64 { return m.cpuMicroseconds() - m.threadMicroseconds("rocksdb") }
	list := func() float64 {
		cpu, from := foreground(), pods
		for range pages {
			from = m.client(0).readPage(from, endOf(pods), pageKeys, revision) + "\x00"
		}
		return (foreground() - cpu) / float64(pages)
	}
	list() // It fills the caches.
	quiet := list()
	spread(250, *count/50, func(i int) { m.client(i).put(keyOf(pods, *count+i), *valueBytes) })
	changed := list()
	report("µs of CPU per page", changed)
	report("times the CPU without new keys", changed/quiet)
}

// keepHistory updates each of -n keys -periods times, and compacts. The heap is measured after restarts, without caches.
func keepHistory() {
	m, oldRevisions := startCluster(1), float64(*count**periods)
	restartedHeapMB := func() float64 {
		m.client(0).call("Maintenance/Defragment", nil) // It flushes, so that the start replays nothing into memtables.
		m.restart()
		time.Sleep(time.Second)
		return m.heapMB()
	}
	fill(m)
	keysMB := restartedHeapMB()
	for i := 0; i < *periods; i++ {
		fill(m)
	}
	report("bytes of heap per old revision", (restartedHeapMB()-keysMB)*1e6/oldRevisions)
	began := time.Now()
	m.client(0).compactPhysically(m.client(0).status().revision)
	report("compacted rows/s", oldRevisions/time.Since(began).Seconds())
	time.Sleep(*duration)
	report("disk over data in use afterwards", m.diskMB()/m.client(0).status().usedMB)
}

// loadAndRestart writes -n pods, restarts, and reads some of them. The page cache stays as it is.
func loadAndRestart() {
	m, heapMB := startCluster(1), 0.0
	var isLoaded atomic.Bool
	wait := inBackground(func() {
		for ; !isLoaded.Load(); time.Sleep(100 * time.Millisecond) {
			heapMB = math.Max(heapMB, m.heapMB())
		}
	})
	began := time.Now()
	fill(m)
	isLoaded.Store(true)
	report("MB/s of the load", float64(*count)*float64(*valueBytes)/1e6/time.Since(began).Seconds())
	wait()
	report("peak heap of the load, MB", heapMB)
	report("write stalls", m.writeStalls())
	report("seconds of a start", m.restart().Seconds())
	report("heap after the start, MB", m.heapMB())
	if found := m.client(0).countKeys(pods); found != int64(*count) {
		must(fmt.Errorf("%d of %d keys are there after the start", found, *count))
	}
	spread(64, *count/100, func(i int) { m.client(i).get(keyOf(pods, rand.Intn(*count))) })
	files := 0
	m.eachFile(func(string, *syscall.Stat_t) { files++ })
	report("files", float64(files))
	report("descriptors after random gets", float64(m.descriptors()))
}

// makeSmallCalls has 64 callers at the leader. Each has its own connection, or they share four ("packed").
func makeSmallCalls() {
	const callers = 64
	m := startCluster(*memberCount)
	fill(m)
	run := func(kind string, clients []*client, call func(c *client, key string)) {
		var calls atomic.Int64
		began, cpu := time.Now(), m.cpuMicroseconds()
		spread(callers, callers, func(caller int) {
			for more := true; more; more = time.Since(began) < *duration {
				call(clients[caller%len(clients)], keyOf(pods, rand.Intn(*count)))
				calls.Add(1)
			}
		})
		report(kind+"s/s", float64(calls.Load())/time.Since(began).Seconds())
		report("µs of the leader per "+kind, (m.cpuMicroseconds()-cpu)/float64(calls.Load()))
	}
	own := make([]*client, callers)
	for i := range own {
		own[i] = dial(m.address)
	}
	put := func(c *client, key string) { c.put(key, *valueBytes) }
	run("get", own, (*client).get)
	run("packed get", m.clients, (*client).get)
	run("put", own, put)
	run("packed put", m.clients, put)
}

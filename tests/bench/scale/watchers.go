package main

// A burst of watchers, as when a large Kubernetes restarts. -n watchers of ranges are created at the leader on 100
// connections, and then the connections close. All bounds differ, and no write meets a range. Another client
// makes one put after the other at the same member.

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

const (
	watcherConnections = 100
	creationWait       = "longest wait of a put during creation, ms"
	closingWait        = "longest wait of a put during closing, ms"
)

// putUntilEndOfInput runs in a process of its own, because the goroutines that send the burst would delay it. It
// prints a line after its first put, and the longest wait at the end. The wait of a put includes its retries.
func putUntilEndOfInput(address string) {
	const pause = 5 * time.Millisecond // So the puts take little of the member's time.
	var isDone atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		isDone.Store(true)
	}()
	c, longest := dial(address), time.Duration(0)
	put := func() {
		request := keyed("/probe").bytes(2, randomValue(256))
		if !waitFor(*patience, func() bool { return c.tryInTime("KV/Put", request) != nil }) {
			must(fmt.Errorf("no put has succeeded for %v", *patience))
		}
	}
	put()
	fmt.Println(0)
	for ; !isDone.Load(); time.Sleep(pause) {
		began := time.Now()
		put()
		longest = max(longest, time.Since(began))
	}
	fmt.Println(int64(longest))
}

// longestPut makes puts at the member while `work` runs.
func longestPut(m *member, work func()) (longest time.Duration) {
	program, err := os.Executable()
	must(err)
	probe := exec.Command(program, "probe", m.address)
	input, err := probe.StdinPipe()
	must(err)
	output, err := probe.StdoutPipe()
	must(err)
	must(probe.Start())
	_, err = fmt.Fscanln(output, &longest)
	must(err)
	work()
	must(input.Close())
	_, err = fmt.Fscanln(output, &longest)
	must(err)
	must(probe.Wait())
	return longest
}

// coresUsed waits for `length`, and returns the member's CPU time per time.
func (m *member) coresUsed(length time.Duration) float64 {
	began, cpu := time.Now(), m.cpuMicroseconds()
	time.Sleep(length)
	return (m.cpuMicroseconds() - cpu) / float64(time.Since(began).Microseconds())
}

// waitUntilQuiet returns when the quiet second began. A member may do the work of a closed connection much later.
func (m *member) waitUntilQuiet(usualCores float64) (since time.Time) {
	const coresMore = 0.05
	began := time.Now()
	for since = began; time.Since(since) < time.Second; {
		if m.coresUsed(200*time.Millisecond) > 1.5*usualCores+coresMore {
			since = time.Now()
		}
		if time.Since(began) > *patience {
			must(fmt.Errorf("%s is still busy after %v", m.name, *patience))
		}
	}
	return since
}

// watchRequests returns those of one connection, as the bytes of a stream.
func watchRequests(connection int) (requests []byte) {
	for i := connection; i < *count; i += watcherConnections {
		key := keyOf(pods, i)
		requests = appendFramed(requests, message{}.bytes(1, keyed(key+"/a").text(2, key+"/q")))
	}
	return requests
}

func runWatcherBurst() {
	m := startCluster(*memberCount)
	var seen watchCounts
	links, requests := make([]*client, watcherConnections), make([][]byte, watcherConnections)
	for i := range links {
		links[i], requests[i] = dial(m.address), watchRequests(i)
	}
	time.Sleep(5 * time.Second) // New members fill their next log file, which delays syncs.
	c, usualCores := m.client(0), 0.0
	longestPut(m, func() { usualCores = m.coresUsed(time.Second) })
	firstTerm, heapMB := c.status().term, m.heapMB()

	began := time.Now()
	report(creationWait, milliseconds(longestPut(m, func() {
		spread(len(links), len(links), func(i int) {
			links[i].openWith("Watch/Watch", requests[i], &stream{onEnd: seen.countEnd, onMessage: seen.count})
		})
		waitFor(*patience, func() bool { return seen.created.Load() == int64(*count) || seen.canceled.Load() > 0 })
		if seen.created.Load() != int64(*count) || seen.canceled.Load() > 0 {
			must(fmt.Errorf("%d of %d watchers were created, and %d were cancelled", seen.created.Load(), *count, seen.canceled.Load()))
		}
		report("seconds of creation", time.Since(began).Seconds())
		m.waitUntilQuiet(usualCores)
	})))
	report("bytes of heap per watcher", (m.heapMB()-heapMB)*1e6/float64(*count))

	began = time.Now()
	report(closingWait, milliseconds(longestPut(m, func() {
		for _, link := range links {
			link.close()
		}
		report("seconds of closing", m.waitUntilQuiet(usualCores).Sub(began).Seconds())
	})))
	report("elections", float64(c.status().term-firstTerm))
}

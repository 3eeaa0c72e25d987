package main

// Small calls at the leader, among -n keys with values of -value bytes. The callers share four connections.
// The work needs only Put, Range and Status, so it also runs on the store in ../dragonboat.

import (
	"errors"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"sync"
	"time"
)

type smallCall struct {
	name, method string
	requests     []message // They are made in advance, so that a call costs this program little.
}

func (c smallCall) anyRequest() message { return c.requests[rand.Intn(len(c.requests))] }

// fromCallers has callers that each wait for their last call.
func (c smallCall) fromCallers(m *member, callers int) {
	run := func(length time.Duration) *latencies {
		began, taken := time.Now(), &latencies{}
		spread(callers, callers, func(caller int) {
			for sent := began; sent.Sub(began) < length; {
				m.client(caller).call(c.method, c.anyRequest())
				now := time.Now()
				taken.add(now.Sub(sent))
				sent = now
			}
		})
		return taken
	}
	run(*duration / 10) // It warms up.
	began, cpu := time.Now(), sumOfMembers((*member).cpuMicroseconds)
	taken, label := run(*duration), fmt.Sprintf("%s from %d", c.name, callers)
	report(label+", calls/s", float64(taken.count())/time.Since(began).Seconds())
	report(label+", µs of CPU", (sumOfMembers((*member).cpuMicroseconds)-cpu)/float64(taken.count()))
	report(label+", median ms", taken.milliseconds(.5))
}

// atRate starts calls at the times of a Poisson process. A call's time counts from when it was due.
func (c smallCall) atRate(m *member, perSecond int) {
	var all outcomes
	var unanswered sync.WaitGroup
	atRandomTimes(float64(perSecond), *duration, func(due time.Time) {
		unanswered.Add(1)
		m.client(rand.Int()).open(c.method, c.anyRequest(), &stream{deadline: due.Add(callTimeout), onEnd: func(answer message) {
			all.record(time.Since(due), answer != nil)
			unanswered.Done()
		}})
	})
	unanswered.Wait()
	failedCalls.Add(int64(all.failures()))
	label := fmt.Sprintf("%s at %d a second", c.name, perSecond)
	report(label+", median ms", all.milliseconds(.5))
	report(label+", p99 ms", all.milliseconds(.99))
}

// parseLoad takes one item of -calls.
func parseLoad(text string, calls map[string]smallCall) func(*member) {
	if at := strings.IndexAny(text, ":@"); at >= 0 {
		call, isKnown := calls[text[:at]]
		if n, err := strconv.Atoi(text[at+1:]); isKnown && err == nil && n > 0 {
			if text[at] == '@' {
				return func(m *member) { call.atRate(m, n) }
			}
			return func(m *member) { call.fromCallers(m, n) }
		}
	}
	must(fmt.Errorf("-calls has %q; write put or get, and then :CALLERS or @RATE", text))
	return nil
}

func runSmallCalls() {
	if *duration <= 0 {
		must(errors.New("the work 'small' needs -time"))
	}
	put, get := smallCall{name: "put", method: "KV/Put"}, smallCall{name: "get", method: "KV/Range"}
	for i := range *count {
		put.requests = append(put.requests, keyed(keyOf(pods, i)).bytes(2, randomValue(*valueBytes)))
		get.requests = append(get.requests, keyed(keyOf(pods, i)))
	}
	var loads []func(*member)
	for text := range strings.SplitSeq(*smallLoads, ",") {
		loads = append(loads, parseLoad(text, map[string]smallCall{"put": put, "get": get}))
	}
	m := startCluster(*memberCount)
	spread(256, *count, func(i int) { m.client(i).call(put.method, put.requests[i]) })
	isDistant.Store(true)
	areDisksSlow.Store(true)
	for _, load := range loads {
		load(m)
	}
	if *roundTrip > 0 {
		report("median of the simulated round trips, ms", 2*relayTimes.milliseconds(.5))
	}
	if *syncTime > 0 {
		if syncDelays.count() == 0 {
			must(errors.New("no member has called fsync or fdatasync, so -sync has delayed nothing"))
		}
		report("median of the simulated syncs, ms", syncDelays.milliseconds(.5))
	}
}

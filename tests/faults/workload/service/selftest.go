package service

import (
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

func steadyFault(from, to float64, sick ...int) history.Fault {
	start, end := rules.Seconds(from), rules.Seconds(to)
	return history.Fault{Start: start, End: end, Steady: &history.Steady{From: start, To: end, Sick: sick}}
}

// example has one of each case in every second. Member 1 is sick from 2 to 20 s, so the service is judged from 7 to 20 s.
func example() *serviceHistory {
	const seconds = 22
	end := seconds * time.Second
	h := &serviceHistory{Members: 3, Faults: []history.Fault{steadyFault(2, 20, 1)}, End: end,
		Watches: []watch{{End: end}}, Leases: []lease{{End: end}}}
	for second := range int64(seconds) {
		at := time.Duration(second) * time.Second
		h.Calls = append(h.Calls, call{"put", at, at + time.Millisecond, ""})
		h.Ticks, h.Acquisitions = append(h.Ticks, tick{second + 1, at}), append(h.Acquisitions, at)
		h.Watches[0].Events = append(h.Watches[0].Events, tick{second + 1, at})
		h.Leases[0].Renewals = append(h.Leases[0].Renewals, at)
	}
	return h
}

func selfTest() error {
	type record = *serviceHistory
	fail := func(second int) func(record) { return func(h record) { h.Calls[second].Error = "timeout" } }
	failWith := func(fault history.Fault) func(record) {
		return func(h record) { fail(10)(h); h.Faults = append(h.Faults, fault) }
	}
	holdEvents := func(from, to int) func(record) {
		return func(h record) {
			for second := from; second < to; second++ {
				h.Watches[0].Events[second].At = time.Duration(to) * time.Second
			}
		}
	}
	jamLock := func(from, to int) func(record) {
		return func(h record) { h.Acquisitions = append(h.Acquisitions[:from+1], h.Acquisitions[to:]...) }
	}
	loseLease := func(renewed, lost time.Duration) func(record) {
		return func(h record) {
			h.Leases[0] = lease{"", []time.Duration{renewed * time.Second}, lost * time.Second, true}
		}
	}
	return rules.SelfTest(example,
		rules.Rejects("failed", fail(7)), rules.Rejects("failed", fail(19)), rules.Accepts(fail(6)), rules.Accepts(fail(20)),
		rules.Rejects("failed", failWith(steadyFault(2, 20, 1))), rules.Accepts(failWith(steadyFault(2, 20, 2))),
		rules.Accepts(failWith(steadyFault(6, 20, 1))), rules.Accepts(failWith(history.Fault{End: time.Minute})),
		rules.Rejects("for an event", holdEvents(8, 14)), rules.Rejects("for an event", holdEvents(2, 13)),
		rules.Accepts(holdEvents(8, 13)), rules.Accepts(holdEvents(2, 12)),
		rules.Rejects("for an event", func(h record) { h.Watches[0].Events = h.Watches[0].Events[:10] }),
		rules.Rejects("ended at", func(h record) { h.Watches[0].End, h.Watches[0].Error = 10*time.Second, "no leader" }),
		rules.Rejects("got version 2 after 0", func(h record) { h.Watches[0].Events = h.Watches[0].Events[1:] }),
		rules.Rejects("got version 3 after 3", func(h record) { h.Watches[0].Events[3].Version = 3 }),
		rules.Rejects("nobody got", jamLock(8, 14)), rules.Rejects("nobody got", jamLock(8, 22)),
		rules.Accepts(jamLock(8, 13)), rules.Accepts(jamLock(2, 12)),
		rules.Rejects("lost its lease", loseLease(0, 10)), rules.Rejects("lost its lease", loseLease(9, 19)),
		rules.Accepts(loseLease(0, 6)), rules.Accepts(loseLease(-3, 7)), rules.Accepts(loseLease(19, 21)),
	)
}

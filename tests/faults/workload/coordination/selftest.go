package coordination

import (
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

func callAt(seconds float64) *history.Call {
	call := rules.At(seconds)
	return &call
}

// exampleLeases has a lease that is promised until second 7, and a listing in each second.
func exampleLeases() *leaseHistory {
	h := &leaseHistory{Leases: []*ownedLease{{session{ID: 1, TTL: 6 * time.Second, Renewed: rules.At(1)}, 5}}}
	for second := range 30 {
		probe := rules.Probe{Call: rules.At(float64(second)), Term: 1}
		h.Listings = append(h.Listings, listing{Probe: probe, Revision: int64(10 * second)})
	}
	expireAt(h, 7)
	return h
}

func expireAt(h *leaseHistory, second int) {
	for i := 1; i < len(h.Listings); i++ {
		h.Listings[i].Keys = map[int64]int{}
		if i < second {
			h.Listings[i].Keys[1] = keysPerLease
		}
	}
}

func selfTestLease() error {
	type record = *leaseHistory
	drift := rules.Faults{{End: time.Minute, Kind: "clock-drift"}}
	return rules.SelfTest(exampleLeases,
		rules.Rejects("lost its keys", func(h record) { expireAt(h, 6) }),
		rules.Rejects("lost its keys", func(h record) { expireAt(h, 0) }),
		rules.Rejects("lost its keys", func(h record) { expireAt(h, 6); h.Leases[0].Attached = 0 }),
		rules.Rejects("lost its keys", func(h record) { expireAt(h, 5); h.Faults = drift }),
		rules.Rejects("lost its keys", func(h record) { h.Leases[0].Renewed = rules.At(20) }),
		rules.Accepts(func(h record) { expireAt(h, 6); h.Faults = drift }),
		rules.Accepts(func(h record) { expireAt(h, 0); h.Leases[0].Attached = 0 }),
		rules.Accepts(func(h record) { expireAt(h, 3); h.Leases[0].Revoke = callAt(2.5) }),
		rules.Rejects("reported as expired", func(h record) { h.Leases[0].Denied = callAt(3) }),
		rules.Rejects("still had keys", func(h record) { expireAt(h, 13) }),
		rules.Rejects("still had keys", func(h record) { expireAt(h, 30); h.Leases[0].UnknownRenewals = 1 }),
		rules.Accepts(func(h record) { expireAt(h, 13); h.Leases[0].UnknownRenewals = 1 }),
		rules.Accepts(func(h record) { expireAt(h, 13); h.Faults = drift }),
		rules.Accepts(func(h record) { expireAt(h, 13); h.Listings = append(h.Listings[:4], h.Listings[9:]...) }),
		rules.Accepts(func(h record) {
			expireAt(h, 15)
			for i := 7; i < len(h.Listings); i++ {
				h.Listings[i].Term = 2
			}
		}),
		rules.Rejects("1 of its 2 keys", func(h record) { h.Listings[7].Keys[1] = 1 }),
		rules.Rejects("and back", func(h record) { h.Listings[9].Keys[1] = keysPerLease }),
		rules.Rejects("was denied", func(h record) { expireAt(h, 9); h.Leases[0].Denied = callAt(7.5) }),
		rules.Rejects("still had keys", func(h record) { expireAt(h, 30); h.Leases[0].UnknownRenewals, h.Healed = 9, -finalExpiryMax }),
		rules.Rejects("was revoked", func(h record) { h.Leases[0].Revoke = callAt(5.5) }),
	)
}

// exampleQueue has three holders: a releases, b stands still until its lease has expired, and c follows.
func exampleQueue() *queueHistory {
	holder := func(key string, token int64, won float64, writes ...fencedWrite) *turn {
		return &turn{TTL: 3 * time.Second, Renewed: rules.At(won - 0.5), Key: key, Token: token,
			Acquire: history.Call{End: rules.Seconds(won)}, Writes: writes}
	}
	h := &queueHistory{Turns: []*turn{
		holder("a", 1, 1, fencedWrite{rules.At(1.5), "a0", 10, ""}, fencedWrite{rules.At(2.5), "a1", 0, ""}),
		holder("b", 2, 3, fencedWrite{rules.At(4), "b0", 20, "a0"}, fencedWrite{rules.At(6.5), "b1", 0, ""}),
		holder("c", 3, 6, fencedWrite{rules.At(7), "c0", 30, "b0"}),
	}}
	h.Turns[0].Release = callAt(2)
	return h
}

func selfTestLock() error {
	type record = *queueHistory
	return rules.SelfTest(exampleQueue,
		rules.Rejects("could rely", func(h record) { h.Turns[1].Acquire.End = rules.Seconds(1.9) }),
		rules.Rejects("could rely", func(h record) { h.Turns[2].Acquire.End = rules.Seconds(5.4) }),
		rules.Rejects("older keys", func(h record) { h.Turns[1].Ahead = 1 }),
		rules.Rejects("was refused", func(h record) { h.Turns[1].Writes[0].Revision = 0 }),
		rules.Rejects("same token", func(h record) { h.Turns[2].Token = 2 }),
		rules.Rejects("not above", func(h record) { h.Turns[1].Token, h.Turns[2].Acquire = 4, rules.At(6) }),
		rules.Rejects("ended its turn", func(h record) { h.Turns[0].Writes[1].Revision = 11 }),
		rules.Rejects("ended its turn", func(h record) { h.Turns[2].Revoke = callAt(6.5) }),
		rules.Accepts(func(h record) { h.Turns[0].Writes[1].Revision, h.Turns[0].Release.Outcome = 11, history.Unknown }),
		rules.Rejects("successor had won", func(h record) { h.Turns[1].Writes[1].Revision = 21 }),
		rules.Rejects("token order", func(h record) { h.Turns[1].Writes[0].Revision = 31 }),
		rules.Rejects("cannot be the newest", func(h record) { h.Turns[2].Writes[0].Replaced = "b1" }),
		rules.Rejects("cannot be the newest", func(h record) {
			h.Turns[0].Writes[1].Outcome, h.Turns[2].Writes[0].Replaced = history.Unknown, "a1"
		}),
		rules.Rejects("ended while it waited", func(h record) { h.Turns[1].DroppedOut = true }),
		rules.Rejects("no answer", func(h record) { h.Turns[2].Ignored = 11 * time.Second }),
		// An answer can arrive after the turn is over.
		rules.Accepts(func(h record) { h.Turns[1].Acquire.End, h.Turns[1].Writes, h.Turns[2].Writes = 8*time.Second, nil, nil }),
	)
}

func exampleElection() *electionHistory {
	a, b := proclamation{"a", 1, 10, "a0"}, proclamation{"b", 2, 2, campaignValue}
	return &electionHistory{*exampleQueue(),
		[]sighting{{Call: rules.At(0)}, {rules.At(1.7), a}, {rules.At(3.5), b}},
		[]*observation{{Seen: []sighting{{history.Call{End: 8 * time.Second}, a}, {history.Call{End: 9 * time.Second}, b}}}}}
}

func selfTestElection() error {
	type record = *electionHistory
	return rules.SelfTest(exampleElection,
		rules.Rejects("could rely", func(h record) { h.Turns[0].Release = nil }),
		rules.Rejects("went back", func(h record) { h.Streams[0].Seen = append(h.Streams[0].Seen, h.Streams[0].Seen[0]) }),
		rules.Rejects("was silent", func(h record) {
			for second := 10.0; second < 22; second++ {
				h.Streams[0].Behind = append(h.Streams[0].Behind, rules.Seconds(second))
			}
		}),
		rules.Rejects("applied twice", func(h record) { h.Turns[0].Writes[0].Outcome, h.Polls[1].Revision = history.Unknown, 11 }),
		rules.Rejects("no leader", func(h record) { h.Polls[0].Call = rules.At(4) }),
		rules.Rejects("nobody had proclaimed", func(h record) { h.Polls[1].Key = "d" }),
		rules.Rejects("nobody had proclaimed", func(h record) { h.Polls[1].Call = rules.At(1.2) }),
		rules.Rejects("nobody had proclaimed", func(h record) { h.Streams[0].Seen[0].Value = "a1" }),
		rules.Rejects("outdated", func(h record) { h.Polls[1].Call = rules.At(2.2) }),
		rules.Rejects("outdated", func(h record) { h.Polls[2].Call = rules.At(4.5) }),
		rules.Rejects("predecessor", func(h record) { h.Polls[2].Call = rules.At(1.8) }),
	)
}

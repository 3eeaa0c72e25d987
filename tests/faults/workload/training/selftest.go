package training

import (
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// exampleAttempts runs operation i at second i with the value i. Each is an object, an action, a result and
// an expected value. The attempt ends before the last operation.
func exampleAttempts(specification model, steps [][4]string) *attemptHistory {
	end := rules.At(float64(len(steps)) - 1.5)
	first := &attempt{Number: 1, End: &end}
	for i, step := range steps {
		first.Operations = append(first.Operations, operation{Call: rules.At(float64(i)), Value: int64(i),
			Object: step[0], Action: step[1], Result: step[2], Expected: step[3]})
	}
	return &attemptHistory{Attempts: []*attempt{first, {Number: 2}}, model: specification}
}

func wrongResult(index int, result string) rules.Case[*attemptHistory] {
	return rules.Rejects("no legal order", func(h *attemptHistory) { h.Attempts[0].Operations[index].Result = result })
}

func exampleStore() *attemptHistory {
	return exampleAttempts(storeModel, [][4]string{
		0: {"key", "set"}, 1: {"key", "append"}, 2: {"key", "get", "0;1;"}, 3: {"key", "swap", "3;", "0;1;"},
		4: {"key", "swap", "3;", "0;1;"}, 5: {"key", "delete"}, 6: {"key", "delete", refused},
		7: {"counter", "add", "7"}, 8: {"counter", "add", "15"},
		9: {"queue", "push", "1"}, 10: {"queue", "push", "2"}, 11: {"queue", "pop", "9;"}, 12: {"queue", "length", "1"},
		13: {"key", "get", fenced},
	})
}

func selfTestStore() error {
	type record = *attemptHistory
	unknownAdd := func(sum string) func(record) {
		return func(h record) {
			h.Attempts[0].Operations[7].Outcome, h.Attempts[0].Operations[8].Result = history.Unknown, sum
		}
	}
	return rules.SelfTest(exampleStore,
		wrongResult(2, "0;"), wrongResult(2, "0;1;1;"), wrongResult(4, "4;"), wrongResult(6, ""),
		wrongResult(8, "8"), wrongResult(11, "10;"), wrongResult(11, ""), wrongResult(12, "2"),
		rules.Accepts(unknownAdd("8")), rules.Accepts(unknownAdd("15")), rules.Rejects("no legal order", unknownAdd("22")),
		rules.Rejects("no legal order", func(h record) { h.Attempts[1].Operations = h.Attempts[0].Operations[2:3] }),
		rules.Rejects("it was over", func(h record) { h.Attempts[0].Operations[13].Result = "" }),
		rules.Rejects("it was over", func(h record) { h.Attempts[0].End.Start, h.Attempts[0].Operations[2].Result = 0, fenced }),
		rules.Rejects("nobody had ended", func(h record) { h.Attempts[0].Operations[12].Result = fenced }),
		rules.Rejects("follows attempt", func(h record) { h.Attempts[1].Number = 1 }),
	)
}

func selfTestJob() error {
	type record = *attemptHistory
	start, checkpoint := jobEvent{1, 0, jobRunning, ""}, jobEvent{2, jobRunning, jobCheckpointing, "0;"}
	example := func() record {
		return exampleAttempts(jobModel, [][4]string{
			0: {"state", "checkpointing"}, 1: {"state", "checkpointing", refused},
			2: {"state", "history", historyText([]jobEvent{start, checkpoint})},
			3: {"parameter", "set", "1 3;"}, 4: {"parameter", "swap", "2 4;", "1 3;"}, 5: {"parameter", "swap", refused, "1 3;"},
			6: {"parameter", "get", "2 4;"}, 7: {"worker", "report"}, 8: {"worker", "report"}, 9: {"worker", "workers", "8"},
			10: {"state", "cancelled"}, 11: {"state", "running", refused}, 12: {"state", "show", "cancelled:10;"},
			13: {"worker", "report", fenced},
		})
	}
	return rules.SelfTest(example,
		wrongResult(1, ""), wrongResult(2, historyText([]jobEvent{start})),
		wrongResult(2, historyText([]jobEvent{start, {3, jobRunning, jobCheckpointing, "0;"}})),
		wrongResult(2, historyText([]jobEvent{start, {2, jobCancelled, jobCheckpointing, "0;"}})),
		wrongResult(3, "2 3;"), wrongResult(5, "3 5;"), wrongResult(6, "1 3;"), wrongResult(9, "7"),
		wrongResult(11, ""), wrongResult(12, "checkpointing:0;"),
		// A report without an answer has passed the fence.
		rules.Rejects("no legal order", func(h record) {
			late, read := &h.Attempts[0].Operations[13], &h.Attempts[0].Operations[9]
			late.Outcome, late.Result, read.Call, read.Result = history.Unknown, "", rules.At(14), "13"
		}),
		// An older report has replaced a newer one.
		rules.Rejects("no legal order", func(h record) { h.Attempts[0].Operations[7].Value = 20 }),
		rules.Rejects("it was over", func(h record) { h.Attempts[0].Operations[13].Result = "" }),
		rules.Rejects("nobody had ended", func(h record) { h.Attempts[0].End = nil }),
	)
}

// exampleRendezvous has two rounds. A worker of a fails in the first one, and b dies in the second one.
func exampleRendezvous() *rendezvousHistory {
	a, b := &agentRecord{Node: node{"a", 1, 2}}, &agentRecord{Node: node{"b", 2, 3}}
	h := &rendezvousHistory{Agents: []*agentRecord{a, b}, Requests: []endRequest{{9 * time.Second, 1, endFailed, "a"}}}
	for index, agent := range h.Agents {
		for after := range int64(2) {
			call, seats := rules.At(float64(10*after)), []seat{{a.Node, 0, 0}, {b.Node, 1, 2}}
			agent.Joins = append(agent.Joins, joinStart{call.Start, after})
			agent.Seats = append(agent.Seats, seating{call, after, round{after + 1, after + 7, seats, 5, 2, a.Node}, seats[index]})
		}
	}
	for second := 0.0; second <= 20; second++ {
		b.Contacts = append(b.Contacts, rules.At(second))
	}
	a.Ends = []seenEnd{{roundEnd{1, endFailed, "", "a"}, 10 * time.Second}, {roundEnd{2, endLost, "", "b"}, 23 * time.Second}}
	b.Views = []view{{rules.At(23), over(2), over(2)}}
	noticeAfter(h, 3)
	return h
}

func noticeAfter(h *rendezvousHistory, seconds float64) *death {
	died := &death{At: 20 * time.Second, Noticed: rules.Seconds(20 + seconds)}
	for second := 0.0; second < seconds; second++ {
		died.Present = append(died.Present, rules.Probe{Call: rules.At(20 + second)})
	}
	h.Agents[1].Death = died
	return died
}

func selfTestRanks() error {
	type record = *rankHistory
	// b takes the rank of a, which has been sent to another member at 9 s and has frozen its workers at 10 s.
	example := func() record {
		return &rankHistory{Holdings: []holding{
			{Node: "a", Round: 1, Rank: 0, From: 0, To: 10 * time.Second, Moves: []time.Duration{9 * time.Second}},
			{Node: "b", Round: 1, Rank: 1, From: 0, To: 8 * time.Second},
			{Node: "b", Round: 2, Rank: 0, From: 11 * time.Second, To: 20 * time.Second},
		}}
	}
	runsUntil := func(seconds float64, kind string) func(record) {
		return func(h record) {
			h.Holdings[0].To, h.Faults = rules.Seconds(seconds), rules.Faults{{End: time.Minute, Kind: kind}}
		}
	}
	const violation = "both had rank 0"
	return rules.SelfTest(example,
		rules.Rejects(violation, runsUntil(11.1, "partition")),
		rules.Rejects(violation, func(h record) { h.Holdings[1].Rank = 0 }),
		rules.Rejects(violation, func(h record) { h.Holdings[0].From, h.Holdings[0].To = rules.Seconds(15), rules.Seconds(16) }),
		rules.Accepts(func(h record) { h.Holdings[1].To = 10500 * time.Millisecond }),
		rules.Accepts(runsUntil(14, "clock-drift")), rules.Rejects(violation, runsUntil(16, "clock-drift")),
		rules.Accepts(runsUntil(12, "packet-loss")),
		rules.Rejects(violation, func(h record) { runsUntil(12, "link-slow")(h); h.Holdings[0].Moves[0] = time.Second }),
	)
}

func selfTestRendezvous() error {
	if err := selfTestRanks(); err != nil {
		return err
	}
	type record = *rendezvousHistory
	answer := func(h record) *seating { return &h.Agents[0].Seats[1] }
	lostAfterGap := func(second int) func(record) {
		return func(h record) {
			contacts := h.Agents[1].Contacts
			h.Agents[1].Contacts, h.Agents[0].Ends[1].At = append(contacts[:second], contacts[second+3:]...), 20*time.Second
		}
	}
	return rules.SelfTest(exampleRendezvous,
		rules.Rejects("asked for a round after", func(h record) { answer(h).Round.Number = 1 }),
		rules.Rejects("two forms", func(h record) { answer(h).Round.Attempt++ }),
		rules.Rejects("not above", func(h record) { answer(h).Round.Attempt-- }),
		rules.Rejects("outdated", func(h record) { h.Agents[0].Views = []view{{rules.At(24), running(2), running(2)}} }),
		rules.Rejects("outdated", func(h record) { h.Agents[0].Seats[0].Call = rules.At(11) }),
		rules.Rejects("unknown node", func(h record) { answer(h).Round.Seats[1].Node.Incarnation++ }),
		rules.Rejects("unknown node", func(h record) { answer(h).Round.Seats[1].Node = h.Agents[0].Node }),
		rules.Rejects("missing rank", func(h record) { answer(h).Round.Seats[1].GroupRank = 0 }),
		rules.Rejects("missing rank", func(h record) { answer(h).Round.Seats[1].FirstRank = 1 }),
		rules.Rejects("too few", func(h record) { answer(h).Round.Seats = answer(h).Round.Seats[:1] }),
		rules.Rejects("summary", func(h record) { answer(h).Round.WorldSize++ }),
		rules.Rejects("not the agent's", func(h record) { answer(h).Own.GroupRank = 1 }),
		rules.Rejects("still in the run", func(h record) { noticeAfter(h, 10) }),
		rules.Rejects("still in the run", func(h record) { noticeAfter(h, 38).Disturbed = true }),
		rules.Accepts(func(h record) { noticeAfter(h, 20).Disturbed = true }),
		rules.Accepts(func(h record) { noticeAfter(h, 20); h.Faults = rules.Faults{{End: time.Minute}} }),
		rules.Rejects("went on without", func(h record) { h.Agents[1].Views[0] = view{rules.At(23), running(2), running(2)} }),
		rules.Rejects("nobody made", func(h record) { h.Requests[0].Node = "b" }),
		rules.Rejects("nobody made", func(h record) { h.Requests[0].At = time.Minute }),
		rules.Rejects("nobody made", func(h record) { h.Agents[0].Ends[1].Kind = endResized }),
		rules.Rejects("without contact", func(h record) { h.Agents[0].Ends[1].At = 22 * time.Second }),
		rules.Rejects("without contact", func(h record) { h.Agents[0].Ends[1].Cause = "not heard" }),
		rules.Rejects("without contact", func(h record) { h.Agents[0].Ends[1].Cause = "went silent" }),
		rules.Rejects("without contact", lostAfterGap(2)), rules.Accepts(lostAfterGap(15)),
		rules.Rejects("without contact", func(h record) { lostAfterGap(12)(h); h.Agents[1].Proofs = []proof{{16 * time.Second, 2}} }),
		rules.Rejects("has not asked", func(h record) { h.Agents[1].Joins = h.Agents[1].Joins[:1] }),
		rules.Rejects("outdated", func(h record) {
			h.Breaks, h.Agents[0].Views = []view{{rules.At(8), over(1), unboundedPhase}}, []view{{rules.At(9), running(1), running(1)}}
		}),
		rules.Rejects("no answer", func(h record) { h.Agents[0].Delays = []delay{{0, "Watch", 4 * time.Second}} }),
		rules.Rejects("no common round", func(h record) { h.Stuck = true }),
	)
}

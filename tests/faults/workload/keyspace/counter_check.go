package keyspace

import (
	"time"

	"rallypoint/faults/history"
)

type counterHistory struct {
	Increments []increment
	Final      int64
}

// increment has the answers to all calls with one idempotency key.
type increment struct {
	Start   time.Duration
	Answers []counterAnswer
	// Refusal is an error which says that the key belongs to another request.
	Refusal string `json:",omitempty"`
	// FoundNoSpace means that full disks have refused a call. The cluster keeps that answer like any other.
	FoundNoSpace bool `json:",omitempty"`
}

type counterAnswer struct{ Count, Revision int64 }

func checkCounter(h *counterHistory) []history.Verdict {
	verdict := history.Verdict{Property: "A write with an idempotency key is applied exactly once"}
	byCount := map[int64]int{}
	for id, increment := range h.Increments {
		if increment.Refusal != "" {
			violate(&verdict, "a repetition of increment %d was refused: %s", id, increment.Refusal)
		}
		if len(increment.Answers) == 0 {
			continue
		}
		verdict.Checked += len(increment.Answers)
		first := increment.Answers[0]
		for _, answer := range increment.Answers {
			if answer != first {
				violate(&verdict, "increment %d of %.3f s got different answers: %+v and %+v", id, increment.Start.Seconds(), first, answer)
			}
		}
		if other, taken := byCount[first.Count]; taken {
			violate(&verdict, "increments %d and %d both counted to %d", other, id, first.Count)
		}
		byCount[first.Count] = id
		if first.Count > h.Final {
			violate(&verdict, "increment %d is lost: it counted to %d, but the counter ends at %d", id, first.Count, h.Final)
		}
	}
	if h.Final > int64(len(h.Increments)) {
		violate(&verdict, "the counter ends at %d after only %d increments", h.Final, len(h.Increments))
	}
	return []history.Verdict{verdict}
}

func correctCounter() *counterHistory {
	return &counterHistory{Final: 3, Increments: []increment{
		{Answers: []counterAnswer{{1, 10}, {1, 10}}}, {}, {Answers: []counterAnswer{{3, 15}}},
	}}
}

func selfTestCounter() error {
	return selfTest(correctCounter, checkCounter, []corruption[*counterHistory]{
		{"different answers", func(h *counterHistory) { h.Increments[0].Answers[1].Count = 2 }},
		{"different answers", func(h *counterHistory) { h.Increments[0].Answers[1].Revision = 11 }},
		{"both counted", func(h *counterHistory) { h.Increments[2].Answers[0].Count = 1 }},
		{"was refused", func(h *counterHistory) { h.Increments[0].Refusal = "another request" }},
		{"is lost", func(h *counterHistory) { h.Final = 2 }},
		{"after only", func(h *counterHistory) { h.Final = 4 }},
	})
}

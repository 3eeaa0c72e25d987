package keyspace

import (
	"fmt"
	"sort"
	"time"

	"rallypoint/faults/history"
)

type largeHistory struct {
	// The id of a put is its index. Deletes lacks those that were answered and found no key.
	Puts, Deletes []largeWrite
	// Reads are the reads of the current revision.
	Reads   []revisionCall
	Views   []largeView
	Watches []largeWatch
}

// keyRange includes From and excludes To.
type keyRange struct{ From, To int }

func oneKey(key int) keyRange { return keyRange{key, key + 1} }

func (r keyRange) has(key int) bool { return r.From <= key && key < r.To }

type largeWrite struct {
	keyRange
	revisionCall
	// Refused is true if it has failed for lack of space.
	Refused bool `json:",omitempty"`
}

// largeView is what an answer or an event says about all keys of a range at one revision.
type largeView struct {
	keyRange
	Source   string
	Member   int
	At       time.Duration
	Revision int64
	Found    []largeVersion
}

func (v largeView) String() string {
	return fmt.Sprintf("the %s at %.3f s from endpoint %d for revision %d", v.Source, v.At.Seconds(), v.Member, v.Revision)
}

type largeVersion struct {
	// Put is garbage if any byte of the value is wrong.
	Key, Put int
	Revision int64
}

type largeWatch struct {
	Member int
	Start  int64
	Events []largeEvent
}

type largeEvent struct {
	Key      int
	Revision int64
}

// noPut is the state of a key that does not exist.
const noPut = -2

// keyState says which put a key holds at a revision. It is the result of a write if view is nil.
type keyState struct {
	revision int64
	put      int
	view     *largeView
}

func checkLarge(h *largeHistory) []history.Verdict {
	values := history.Verdict{Property: "Reads, events and prev_kv have the large values of their revision", Checked: len(h.Views)}
	refusals := history.Verdict{Property: "A put that is refused for lack of space has no effect", Rare: true}
	revisions := h.findRevisions(&values, &refusals)
	for key, states := range h.statesByKey(revisions) {
		h.checkKey(&values, key, states)
	}
	calls := append([]revisionCall(nil), h.Reads...)
	for _, writes := range [][]largeWrite{h.Puts, h.Deletes} {
		for _, write := range writes {
			if write.Outcome == history.OK {
				calls = append(calls, write.revisionCall)
			}
		}
	}
	checkRevisionOrder(&values, calls)
	return []history.Verdict{values, refusals, h.checkEvents(revisions)}
}

// findRevisions returns the revision of each put. It is 0 if the put was neither answered nor seen.
func (h *largeHistory) findRevisions(values, refusals *history.Verdict) []int64 {
	revisions := make([]int64, len(h.Puts))
	for id, put := range h.Puts {
		revisions[id] = put.Revision
		if put.Refused {
			refusals.Checked++
		}
	}
	for _, view := range h.Views {
		for _, found := range view.Found {
			switch id := found.Put; {
			case id < 0 || id >= len(h.Puts) || !h.Puts[id].has(found.Key) || !view.has(found.Key):
				violate(values, "%v has a damaged or misplaced value in key %d", view, found.Key)
			case h.Puts[id].Refused:
				violate(refusals, "%v has put %d, which was refused", view, id)
			case h.Puts[id].Outcome == history.Failed || view.At < h.Puts[id].Start:
				violate(values, "%v has put %d, which was not sent", view, id)
			case revisions[id] != 0 && revisions[id] != found.Revision:
				violate(values, "%v gives put %d the revision %d instead of %d", view, id, found.Revision, revisions[id])
			default:
				revisions[id] = found.Revision
			}
		}
	}
	return revisions
}

// statesByKey lists the writes of each key before its views.
func (h *largeHistory) statesByKey(revisions []int64) map[int][]keyState {
	states := map[int][]keyState{}
	for id, put := range h.Puts {
		if revisions[id] != 0 {
			states[put.From] = append(states[put.From], keyState{revisions[id], id, nil})
		}
	}
	for _, deleted := range h.Deletes {
		for key := deleted.From; key < deleted.To && deleted.Outcome == history.OK; key++ {
			states[key] = append(states[key], keyState{deleted.Revision, noPut, nil})
		}
	}
	for index, view := range h.Views {
		for key := view.From; key < view.To; key++ {
			state := keyState{view.Revision, noPut, &h.Views[index]}
			for _, found := range view.Found {
				if found.Key == key {
					state.put = found.Put
				}
			}
			states[key] = append(states[key], state)
		}
	}
	return states
}

// checkKey replays the writes of a key, and reports the first view that differs.
func (h *largeHistory) checkKey(verdict *history.Verdict, key int, states []keyState) {
	sort.SliceStable(states, func(i, j int) bool { return states[i].revision < states[j].revision })
	last := keyState{put: noPut}
	for _, state := range states {
		switch {
		case state.view == nil || state.put == last.put:
		case state.put != noPut:
			violate(verdict, "%v has put %d in key %d, which did not hold it then", state.view, state.put, key)
			return
		case state.revision == last.revision || !h.mayBeDeleted(key, state.view.At):
			violate(verdict, "%v lacks put %d in key %d", state.view, last.put, key)
			return
		}
		last = state
	}
}

func (h *largeHistory) mayBeDeleted(key int, at time.Duration) bool {
	for _, deleted := range h.Deletes {
		if deleted.Outcome == history.Unknown && deleted.has(key) && deleted.Start < at {
			return true
		}
	}
	return false
}

func (h *largeHistory) checkEvents(revisions []int64) history.Verdict {
	verdict := history.Verdict{Property: "Watchers get the changes of large values once and in order"}
	for _, watch := range h.Watches {
		verdict.Checked += len(watch.Events)
		seen, seenRevisions, last := map[largeEvent]bool{}, map[int64]bool{}, watch.Start
		for _, event := range watch.Events {
			if seen[event] || event.Revision < last {
				violate(&verdict, "a watch at endpoint %d got %+v again or out of order", watch.Member, event)
			}
			seen[event], seenRevisions[event.Revision], last = true, true, event.Revision
		}
		for id, revision := range revisions {
			if watch.Start <= revision && revision < last && !seenRevisions[revision] {
				violate(&verdict, "a watch at endpoint %d missed put %d with revision %d", watch.Member, id, revision)
			}
		}
		for _, deleted := range h.Deletes {
			// A compaction at the start of the watch may have removed the deletes of that revision.
			if watch.Start < deleted.Revision && deleted.Revision < last && !seenRevisions[deleted.Revision] {
				violate(&verdict, "a watch at endpoint %d missed the delete with revision %d", watch.Member, deleted.Revision)
			}
		}
	}
	return verdict
}

func correctLarge() *largeHistory {
	both := keyRange{0, 2}
	write := func(keys keyRange, second int, outcome history.Outcome, revision int64) largeWrite {
		return largeWrite{keys, revisionCall{Call: writeAt(second, outcome), Revision: revision}, outcome == history.Failed}
	}
	view := func(keys keyRange, revision int64, found ...largeVersion) largeView {
		return largeView{keyRange: keys, At: 10 * time.Second, Revision: revision, Found: found}
	}
	return &largeHistory{
		Puts: []largeWrite{
			write(oneKey(0), 1, history.OK, 11), write(oneKey(0), 2, history.OK, 12),
			write(oneKey(1), 3, history.Unknown, 0), write(oneKey(1), 4, history.Failed, 0),
		},
		Deletes: []largeWrite{write(oneKey(0), 5, history.OK, 14), write(oneKey(1), 6, history.Unknown, 0)},
		Reads:   []revisionCall{{Call: readAt(7), Revision: 16}},
		Views: []largeView{
			view(oneKey(0), 11, largeVersion{0, 0, 11}), view(both, 13, largeVersion{0, 1, 12}, largeVersion{1, 2, 13}),
			view(both, 15), view(both, 16),
		},
		Watches: []largeWatch{{Start: 12, Events: []largeEvent{{0, 12}, {1, 13}, {0, 14}, {1, 15}}}},
	}
}

func selfTestLarge() error {
	return selfTest(correctLarge, checkLarge, []corruption[*largeHistory]{
		{"damaged", func(h *largeHistory) { h.Views[0].Found[0].Put = garbage }},
		{"misplaced", func(h *largeHistory) { h.Views[0].Found[0].Put = 2 }},
		{"was refused", func(h *largeHistory) { h.Views[1].Found[1].Put = 3 }},
		{"not sent", func(h *largeHistory) { h.Puts[2].Outcome = history.Failed }},
		{"instead of 11", func(h *largeHistory) { h.Views[0].Found[0].Revision = 10 }},
		{"has put 0 in key 0", func(h *largeHistory) { h.Views[1].Found[0] = h.Views[0].Found[0] }},
		{"has put 1 in key 0", func(h *largeHistory) { h.Views[0].Found[0] = h.Views[1].Found[0] }},
		{"has put 1 in key 0", func(h *largeHistory) { h.Views[2].Found = h.Views[1].Found[:1] }},
		{"has put 2 in key 1", func(h *largeHistory) { h.Views[3].Found = h.Views[1].Found[1:] }},
		{"lacks put 0", func(h *largeHistory) { h.Views[0].Found = nil }},
		{"lacks put 1", func(h *largeHistory) { h.Views[1].Found = h.Views[1].Found[1:] }},
		{"lacks put 2", func(h *largeHistory) { h.Deletes[1].Outcome = history.Failed }},
		{"lacks put 2", func(h *largeHistory) { h.Deletes[1].Call = writeAt(20, history.Unknown) }},
		{"lacks put 2", func(h *largeHistory) { h.Views[2].keyRange, h.Views[2].Revision = oneKey(1), 13 }},
		{"is stale", func(h *largeHistory) { h.Reads[0].Revision = 13 }},
		{"again", func(h *largeHistory) { h.Watches[0].Events[3] = h.Watches[0].Events[2] }},
		{"out of order", func(h *largeHistory) { h.Watches[0].Start = 13 }},
		{"missed put 0", func(h *largeHistory) { h.Watches[0].Start = 11 }},
		{"missed the delete", func(h *largeHistory) { h.Watches[0].Events[2].Revision = 15 }},
	})
}

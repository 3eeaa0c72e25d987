package keyspace

import "rallypoint/faults/history"

// setWindow is the number of consecutive elements that a read asks for.
const setWindow = 32

type setHistory struct {
	// Adds has the only put of each element, at the element's index.
	Adds  []revisionCall
	Reads []setRead
	Final map[int]setElement
}

type setRead struct {
	revisionCall
	Serializable bool
	First        int
	// Present has bit i set if the answer has the element First+i.
	Present uint64
	// Malformed is a key that is out of range, out of order or has a wrong value.
	Malformed string `json:",omitempty"`
}

type setElement struct {
	Value            int
	Created, Version int64
}

func checkSet(h *setHistory) []history.Verdict {
	return []history.Verdict{h.checkPresent(), h.checkAppliedOnce(), h.checkReads()}
}

func (h *setHistory) checkPresent() history.Verdict {
	verdict := history.Verdict{Property: "Every acknowledged write is present at the end"}
	for element, add := range h.Adds {
		if add.Outcome != history.OK {
			continue
		}
		verdict.Checked++
		if final, present := h.Final[element]; !present {
			violate(&verdict, "element %d, added %v, is lost", element, add)
		} else if final.Version == 1 && final.Created != add.Revision {
			violate(&verdict, "element %d, added %v, has moved to revision %d", element, add, final.Created)
		}
	}
	return verdict
}

func (h *setHistory) checkAppliedOnce() history.Verdict {
	verdict := history.Verdict{Property: "No write is applied twice or invented", Checked: len(h.Final)}
	byRevision := map[int64]int{}
	for element, final := range h.Final {
		if element < 0 || element >= len(h.Adds) || h.Adds[element].Outcome == history.Failed || final.Value != element {
			violate(&verdict, "element %d with value %d was never sent", element, final.Value)
		} else if final.Version != 1 {
			violate(&verdict, "element %d, added %v, was applied %d times", element, h.Adds[element], final.Version)
		}
		if other, taken := byRevision[final.Created]; taken {
			violate(&verdict, "elements %d and %d share revision %d", other, element, final.Created)
		}
		byRevision[final.Created] = element
	}
	return verdict
}

// checkReads demands that each read shows exactly the set at its revision, and that the revision is recent.
func (h *setHistory) checkReads() history.Verdict {
	verdict := history.Verdict{Property: "No read is stale", Checked: len(h.Reads)}
	var linearizable []revisionCall
	for _, add := range h.Adds {
		if add.Outcome == history.OK {
			linearizable = append(linearizable, add)
		}
	}
	for _, read := range h.Reads {
		if !read.Serializable {
			linearizable = append(linearizable, read.revisionCall)
		}
		if read.Malformed != "" {
			violate(&verdict, "the read %v has the unexpected key %s", read, read.Malformed)
		}
		for offset := range setWindow {
			final, exists := h.Final[read.First+offset]
			expected, present := exists && final.Created <= read.Revision, read.Present>>offset&1 == 1
			if expected && !present {
				violate(&verdict, "the read %v lacks element %d of revision %d", read, read.First+offset, final.Created)
			} else if present && !expected {
				violate(&verdict, "the read %v has element %d, which was not committed then", read, read.First+offset)
			}
		}
	}
	checkRevisionOrder(&verdict, linearizable)
	return verdict
}

func correctSet() *setHistory {
	return &setHistory{
		Adds: []revisionCall{
			{Call: writeAt(1, history.OK), Revision: 10},
			{Call: writeAt(2, history.Unknown)},
			{Call: writeAt(2, history.Unknown)},
			{Call: writeAt(3, history.OK), Revision: 11},
		},
		Reads: []setRead{
			{Call: readAt(3), Revision: 10, Present: 0b0001},
			{Call: readAt(5), Revision: 12, Present: 0b1011},
			{Call: readAt(6), Revision: 11, Present: 0b1001, Serializable: true},
		},
		Final: map[int]setElement{0: {0, 10, 1}, 1: {1, 12, 1}, 3: {3, 11, 1}},
	}
}

func selfTestSet() error {
	return selfTest(correctSet, checkSet, []corruption[*setHistory]{
		{"is lost", func(h *setHistory) { delete(h.Final, 3) }},
		{"has moved", func(h *setHistory) { h.Final[3] = setElement{3, 13, 1} }},
		{"applied 2 times", func(h *setHistory) { h.Final[1] = setElement{1, 12, 2} }},
		{"never sent", func(h *setHistory) { h.Adds[1].Outcome = history.Failed }},
		{"never sent", func(h *setHistory) { h.Final[9] = setElement{9, 20, 1} }},
		{"never sent", func(h *setHistory) { h.Final[0] = setElement{garbage, 10, 1} }},
		{"share revision", func(h *setHistory) { h.Final[2] = setElement{2, 12, 1} }},
		{"is stale: it follows", func(h *setHistory) { h.Reads[0].Call = readAt(4) }},
		{"is stale: it follows", func(h *setHistory) { h.Reads[2].Serializable = false }},
		{"reuses a revision", func(h *setHistory) { h.Adds[3].Revision = 10 }},
		{"lacks element 0", func(h *setHistory) { h.Reads[2].Present = 0b1000 }},
		{"not committed", func(h *setHistory) { h.Reads[1].Present = 0b1111 }},
		{"not committed", func(h *setHistory) { h.Reads[2].Present = 0b1011 }},
		{"unexpected key", func(h *setHistory) { h.Reads[0].Malformed = "set/x" }},
	})
}

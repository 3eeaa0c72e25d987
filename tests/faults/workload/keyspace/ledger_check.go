package keyspace

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"rallypoint/faults/history"
)

// ledgerHistory has only the calls that were answered.
type ledgerHistory struct {
	// First is the id of the cluster with which the run began.
	First  uint64
	Writes []ledgerWrite
	Reads  []ledgerRead
	// Refoundings are in the order of time, and do not overlap.
	Refoundings []history.Refounding
}

type ledgerCall struct {
	revisionCall
	Cluster uint64
}

func (c ledgerCall) String() string {
	return fmt.Sprintf("%v in cluster %x", c.revisionCall, c.Cluster)
}

type ledgerWrite struct {
	ledgerCall
	Entry int
	// Position counts the entries that the cluster had after this write.
	Position int64
}

type ledgerRead struct {
	ledgerCall
	Entries map[int]bool
}

func checkLedger(h *ledgerHistory) []history.Verdict {
	return []history.Verdict{h.checkOneHistory(), h.checkClusterIDs(), h.checkNothingLost()}
}

// checkOneHistory finds two clusters with one id, because their writes take the same positions or revisions.
func (h *ledgerHistory) checkOneHistory() history.Verdict {
	verdict := history.Verdict{Property: "The writes under one cluster id form one history", Checked: len(h.Writes)}
	writes := append([]ledgerWrite(nil), h.Writes...)
	sort.Slice(writes, func(i, j int) bool { return writes[i].Revision < writes[j].Revision })
	calls, previous := map[uint64][]revisionCall{}, map[uint64]ledgerWrite{}
	for _, write := range writes {
		if other := previous[write.Cluster]; write.Position <= other.Position || write.Revision == other.Revision {
			violate(&verdict, "the write %v has position %d and contradicts the write %v, which has position %d",
				write, write.Position, other, other.Position)
		}
		calls[write.Cluster], previous[write.Cluster] = append(calls[write.Cluster], write.revisionCall), write
	}
	for _, ofOneCluster := range calls {
		checkRevisionOrder(&verdict, ofOneCluster)
	}
	return verdict
}

func (h *ledgerHistory) checkClusterIDs() history.Verdict {
	verdict := history.Verdict{Property: "Only an operator replaces the cluster, and the old one ends", Checked: len(h.Writes)}
	founded, ended := map[uint64]bool{h.First: true}, map[uint64]time.Duration{}
	for _, refounding := range h.Refoundings {
		if founded[refounding.New] {
			violate(&verdict, "after %s, the new cluster has the old id %x", refounding.Kind, refounding.New)
		} else {
			founded[refounding.New], ended[refounding.Old] = true, refounding.End
		}
	}
	for _, write := range h.Writes {
		if !founded[write.Cluster] {
			violate(&verdict, "nobody has founded the cluster of the write %v", write)
		} else if end, found := ended[write.Cluster]; found && write.Start > end {
			violate(&verdict, "the write %v follows the end of that cluster at %.3f s", write, end.Seconds())
		}
	}
	return verdict
}

func (h *ledgerHistory) checkNothingLost() history.Verdict {
	verdict := history.Verdict{Property: "No acknowledged write is lost, unless an operator gives it up"}
	for _, read := range h.Reads {
		// The read must show the writes that each cluster had acknowledged at this time.
		required := map[uint64]time.Duration{read.Cluster: read.Start}
		for _, refounding := range slices.Backward(h.Refoundings) {

			if _, isAncestor := required[refounding.New]; isAncestor && refounding.Keeps > 0 && refounding.Old != refounding.New {
				required[refounding.Old] = refounding.Keeps
			}
		}
		for _, write := range h.Writes {
			if write.End >= required[write.Cluster] {
				continue
			}
			verdict.Checked++
			if !read.Entries[write.Entry] {
				violate(&verdict, "entry %d, written %v, is lost in the read %v", write.Entry, write, read)
			}
		}
	}
	return verdict
}

// correctLedger has a recovery that loses entry 1, a restore that loses entry 3, and an empty cluster.
func correctLedger() *ledgerHistory {
	write := func(second int, cluster uint64, entry int, position int64) ledgerWrite {
		return ledgerWrite{ledgerCall{revisionCall{Call: writeAt(second, history.OK), Revision: 10 * position}, cluster}, entry, position}
	}
	read := func(second int, cluster uint64, entries map[int]bool) ledgerRead {
		return ledgerRead{ledgerCall{revisionCall{Call: readAt(second)}, cluster}, entries}
	}
	return &ledgerHistory{
		First:  0xa,
		Writes: []ledgerWrite{write(1, 0xa, 0, 1), write(4, 0xa, 1, 2), write(3, 0xb, 2, 2), write(7, 0xb, 3, 3), write(12, 0xd, 4, 1)},
		Reads: []ledgerRead{
			read(4, 0xb, map[int]bool{0: true, 2: true}),
			read(9, 0xc, map[int]bool{0: true, 2: true}),
			read(13, 0xd, map[int]bool{4: true}),
		},
		Refoundings: []history.Refounding{
			{Kind: "refound-recover", Old: 0xa, New: 0xb, Keeps: 2 * time.Second, End: 5 * time.Second},
			{Kind: "refound-restore", Old: 0xb, New: 0xc, Keeps: 6 * time.Second, End: 8 * time.Second},
			{Kind: "refound-empty", Old: 0xc, New: 0xd, End: 11 * time.Second},
		},
	}
}

func selfTestLedger() error {
	return selfTest(correctLedger, checkLedger, []corruption[*ledgerHistory]{
		{"contradicts", func(h *ledgerHistory) { h.Writes[2].Cluster, h.Writes[2].Revision = 0xa, 15 }},
		{"contradicts", func(h *ledgerHistory) { h.Writes[1].Call, h.Writes[1].Revision = h.Writes[0].Call, 10 }},
		{"reuses a revision", func(h *ledgerHistory) { h.Writes[1].Call = writeAt(0, history.OK) }},
		{"has the old id", func(h *ledgerHistory) { h.Refoundings[2].New = 0xa }},
		{"nobody has founded", func(h *ledgerHistory) { h.Writes[1].Cluster = 0xe }},
		{"follows the end", func(h *ledgerHistory) { h.Writes[1].Call = writeAt(6, history.OK) }},
		{"entry 4, written", func(h *ledgerHistory) { delete(h.Reads[2].Entries, 4) }},
		{"entry 0, written", func(h *ledgerHistory) { delete(h.Reads[0].Entries, 0) }},
		{"entry 0, written", func(h *ledgerHistory) { delete(h.Reads[1].Entries, 0) }},
		{"entry 3, written", func(h *ledgerHistory) { h.Refoundings[1].Keeps = 8 * time.Second }},
	})
}

package keyspace

import (
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

const (
	groupSize = 32
	// expiryTimeMax is how long after the faults an entry with a TTL may still exist.
	// There is no such bound during the faults, because TTLs need not run without a leader.
	expiryTimeMax = (ttlSecondsMax + 10) * time.Second
)

type treeHistory struct {
	Entries  []treeEntry
	Listings []listing
	Healed   time.Duration
	Faults   rules.Faults
}

// treeEntry is created once. Remove is the call that sets its TTL, or that deletes it if TTL is 0.
type treeEntry struct {
	Create, Remove history.Call
	TTL            time.Duration
	// NotFound is true if Remove was told that the entry does not exist.
	NotFound bool `json:",omitempty"`
}

type listing struct {
	history.Call
	Group int
	// Present has a bit for each entry of the group.
	Present uint64
	// Malformed is a node with a wrong name or value, or a directory without its key.
	Malformed string `json:",omitempty"`
}

func (l listing) has(id int) bool { return l.Present>>(id%groupSize)&1 == 1 }

func checkTree(h *treeHistory) []history.Verdict {
	listings := history.Verdict{Property: "v2 listings show exactly the keys that exist", Checked: len(h.Listings)}
	expiry := history.Verdict{Property: "v2 keys expire, and not before their TTL"}
	sort.Slice(h.Listings, func(i, j int) bool { return h.Listings[i].Start < h.Listings[j].Start })
	byGroup := map[int][]listing{}
	for _, read := range h.Listings {
		byGroup[read.Group] = append(byGroup[read.Group], read)
		if read.Malformed != "" {
			violate(&listings, "the listing %s has the malformed node %s", during(read.Call), read.Malformed)
		}
	}
	for id, entry := range h.Entries {
		if entry.TTL > 0 && entry.Remove.Outcome == history.OK {
			expiry.Checked++
		}
		if entry.NotFound {
			violate(&listings, "entry %d was created %s and not found %s", id, during(entry.Create), during(entry.Remove))
		}
		h.checkEntry(id, byGroup[id/groupSize], &listings, &expiry)
	}
	return []history.Verdict{listings, expiry}
}

// checkEntry reports the first listing that is wrong about an entry. The listings are sorted by their start.
func (h *treeHistory) checkEntry(id int, reads []listing, listings, expiry *history.Verdict) {
	const never = time.Duration(1<<63 - 1)
	entry := h.Entries[id]
	// These are the earliest times at which a client knew that the entry had been created and removed.
	created, removed := never, never
	if entry.Create.Outcome == history.OK {
		created = entry.Create.End
	}
	if entry.Remove.Outcome == history.OK && entry.TTL == 0 {
		removed = entry.Remove.End
	}
	shortestLife := h.Faults.Shortest(entry.TTL, entry.Remove.Start, entry.Remove.Start+entry.TTL)
	for _, read := range reads {
		present, gone := read.has(id), !read.has(id) && read.Start > created
		switch {
		case present && (entry.Create.Outcome == history.Failed || read.End < entry.Create.Start):
			violate(listings, "the listing %s has entry %d, which was not sent", during(read.Call), id)
		case present && read.Start > removed:
			violate(listings, "the listing %s has entry %d, which was gone at %.3f s", during(read.Call), id, removed.Seconds())
		case present && entry.Remove.Outcome == history.OK && read.Start > h.Healed+expiryTimeMax:
			violate(expiry, "entry %d got a TTL of %v %s and still exists %s", id, entry.TTL, during(entry.Remove), during(read.Call))
		case gone && (entry.Remove.Outcome == history.Failed || read.End < entry.Remove.Start):
			violate(listings, "the listing %s lacks entry %d, which existed at %.3f s", during(read.Call), id, created.Seconds())
		case gone && read.End < entry.Remove.Start+shortestLife:
			violate(expiry, "entry %d got a TTL of %v %s and is already gone %s", id, entry.TTL, during(entry.Remove), during(read.Call))
		default:
			if present && read.End < created {
				created = read.End
			} else if gone && read.End < removed {
				removed = read.End
			}
			continue
		}
		return
	}
}

func correctTree() *treeHistory {
	return &treeHistory{
		Entries: []treeEntry{
			{Create: writeAt(1, history.OK), Remove: writeAt(1, history.OK), TTL: 5 * time.Second},
			{Create: writeAt(1, history.OK), Remove: writeAt(3, history.OK)},
			{Create: writeAt(1, history.Unknown), Remove: writeAt(0, history.Failed)},
		},
		Listings: []listing{
			{Call: readAt(2), Present: 0b011}, {Call: readAt(4), Present: 0b101},
			{Call: readAt(5), Present: 0b100}, {Call: readAt(60), Present: 0b100},
		},
		Healed: 10 * time.Second,
		Faults: rules.Faults{{End: 10 * time.Second, Kind: "clock-drift"}},
	}
}

func selfTestTree() error {
	if err := selfTestRegisters(); err != nil {
		return err
	}
	return selfTest(correctTree, checkTree, []corruption[*treeHistory]{
		{"not sent", func(h *treeHistory) { h.Entries[2].Create.Outcome = history.Failed }},
		{"not sent", func(h *treeHistory) { h.Entries[2].Create = writeAt(5, history.Unknown) }},
		{"entry 0, which was gone", func(h *treeHistory) { h.Listings[3].Present = 0b101 }},
		{"entry 1, which was gone", func(h *treeHistory) { h.Listings[1].Present = 0b111 }},
		{"still exists", func(h *treeHistory) { h.Listings[2].Present, h.Listings[3].Present = 0b101, 0b101 }},
		{"lacks entry 1", func(h *treeHistory) { h.Listings[0].Present = 0b001 }},
		{"lacks entry 2", func(h *treeHistory) { h.Listings[3].Present = 0 }},
		{"already gone", func(h *treeHistory) { h.Listings[1].Present = 0b100 }},
		{"already gone", func(h *treeHistory) { h.Faults = nil }},
		{"not found", func(h *treeHistory) { h.Entries[1].NotFound = true }},
		{"malformed", func(h *treeHistory) { h.Listings[0].Malformed = "an empty directory" }},
	})
}

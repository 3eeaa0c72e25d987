package keyspace

import (
	"fmt"
	"sort"
	"time"

	"rallypoint/faults/history"
)

type watchHistory struct {
	// Writes put their index as the value.
	Writes  []watchedWrite
	Watches []*watch
	// StalledAt lists the endpoints that served reads after the faults but sent no events to a watcher.
	StalledAt []int
}

type watchedWrite struct {
	// Revision is 0 if the write was not applied.
	Revision      int64
	Puts, Deletes []int
}

const allKeys = -2

type watchOptions struct {
	Key                             int
	WithPrevious, NoPuts, NoDeletes bool
}

func (o watchOptions) selects(e event) bool {
	return (o.Key == allKeys || o.Key == e.Key) && !(o.NoPuts && !e.Deleted) && !(o.NoDeletes && e.Deleted)
}

// watch is what one watcher got on one stream.
type watch struct {
	watchOptions
	Member    int
	Start     int64
	Responses []watchResponse
}

type watchResponse struct {
	At                  time.Duration
	Events              []event `json:",omitempty"`
	Progress, Compacted int64   `json:",omitempty"`
	// StillReadable is true if the revision before Compacted could be read afterwards.
	StillReadable bool `json:",omitempty"`
	// Cancelled is true if the server ended the watch without naming a compaction.
	Cancelled bool   `json:",omitempty"`
	Reason    string `json:",omitempty"`
}

type keyVersion struct {
	Revision, Created, Version int64  `json:",omitempty"`
	Value                      string `json:",omitempty"`
}

type event struct {
	Key int
	keyVersion
	Deleted  bool `json:",omitempty"`
	Previous keyVersion
	// PreviousUnreadable excuses a missing previous version: a later read of it failed, so it may be compacted.
	PreviousUnreadable bool `json:",omitempty"`
}

type eventID struct {
	revision int64
	key      int
}

func (e event) id() eventID { return eventID{e.Revision, e.Key} }

func (id eventID) String() string {
	return fmt.Sprintf("the event of key %d at revision %d", id.key, id.revision)
}

// The guarantees have the names that etcd's robustness tests use.
const (
	ordered = iota
	unique
	atomicRevisions
	reliable
	resumable
	bookmarkable
	previousValue
	isCreate
	filtered
)

var guarantees = [...]string{
	ordered:         "Watch events arrive in the order of their revisions (Ordered)",
	unique:          "No watch event arrives twice (Unique)",
	atomicRevisions: "The watch events of a revision arrive together (Atomic)",
	reliable:        "No watch event is left out or invented (Reliable)",
	resumable:       "A watch begins exactly at its start revision (Resumable)",
	bookmarkable:    "Progress notifications follow all earlier events (Bookmarkable)",
	previousValue:   "Watch events have the right previous value (PrevKV)",
	isCreate:        "Watch events tell creations from changes (IsCreate)",
	filtered:        "A watch gets only the events that it asks for (Filter)",
}

// replay returns the events that the applied writes must have caused, in order.
func replay(writes []watchedWrite) (events []event) {
	var applied []int
	for id, write := range writes {
		if write.Revision != 0 {
			applied = append(applied, id)
		}
	}
	sort.Slice(applied, func(i, j int) bool { return writes[applied[i]].Revision < writes[applied[j]].Revision })
	keys := map[int]keyVersion{}
	for _, id := range applied {
		revision := writes[id].Revision
		for _, key := range writes[id].Puts {
			previous, exists := keys[key]
			current := keyVersion{revision, previous.Created, previous.Version + 1, string(encode(id))}
			if !exists {
				current.Created = revision
			}
			keys[key], events = current, append(events, event{Key: key, keyVersion: current, Previous: previous})
		}
		for _, key := range writes[id].Deletes {
			if previous, exists := keys[key]; exists {
				events = append(events, event{Key: key, Revision: revision, Deleted: true, Previous: previous})
				delete(keys, key)
			}
		}
	}
	return events
}

func checkWatches(h *watchHistory) []history.Verdict {
	verdicts := make([]history.Verdict, len(guarantees))
	for guarantee, property := range guarantees {
		verdicts[guarantee].Property = property
	}
	events, byID := replay(h.Writes), map[eventID]event{}
	for _, event := range events {
		byID[event.id()] = event
	}
	for index, watch := range h.Watches {
		first := sort.Search(len(events), func(i int) bool { return events[i].Revision >= watch.Start })
		checker := watchChecker{watch: watch, index: index, verdicts: verdicts, expected: byID, due: events[first:], seen: map[eventID]bool{}}
		for _, response := range watch.Responses {
			checker.checkResponse(response)
		}
	}
	for _, member := range h.StalledAt {
		violate(&verdicts[reliable], "a watcher at endpoint %d got no event for %v after the faults", member, catchUpTimeMax)
	}
	return verdicts
}

// watchChecker compares the responses of one watch with the replayed events.
type watchChecker struct {
	*watch
	index    int
	verdicts []history.Verdict
	expected map[eventID]event
	// due has the expected events after the revision last.
	due  []event
	seen map[eventID]bool
	// last is the highest revision of the events so far.
	last int64
	now  time.Duration
}

func (c *watchChecker) require(guarantee int, holds bool, format string, arguments ...any) bool {
	c.verdicts[guarantee].Checked++
	if !holds {
		violate(&c.verdicts[guarantee], "%s (watch %d from revision %d at endpoint %d, %.3f s)",
			fmt.Sprintf(format, arguments...), c.index, c.Start, c.Member, c.now.Seconds())
	}
	return holds
}

func (c *watchChecker) checkResponse(response watchResponse) {
	c.now = response.At
	if response.Cancelled {
		c.require(resumable, false, "it is cancelled without a compaction: %q", response.Reason)
		return
	}
	gap, revisions := reliable, map[int64]bool{}
	if c.last == 0 {
		gap = resumable
	}
	for _, event := range response.Events {
		c.checkEvent(event)
		revisions[event.Revision] = true
	}
	for ; len(c.due) > 0 && (c.due[0].Revision <= c.last || !c.selects(c.due[0])); c.due = c.due[1:] {
		id := c.due[0].id()
		if revisions[id.revision] && c.selects(c.due[0]) {
			c.require(atomicRevisions, c.seen[id], "%v is not with the others of its revision", id)
			gap = reliable
		} else if c.selects(c.due[0]) {
			c.require(gap, false, "%v is missing", id)
		}
	}
	if response.Progress != 0 {
		c.require(bookmarkable, response.Progress >= c.last, "progress %d follows an event of revision %d", response.Progress, c.last)
		if len(c.due) > 0 {
			c.require(bookmarkable, response.Progress < c.due[0].Revision, "progress %d precedes %v", response.Progress, c.due[0].id())
		}
	}
	if response.Compacted != 0 {
		c.require(resumable, !response.StillReadable, "it is cancelled for a compaction at %d that has not happened", response.Compacted)
		c.require(resumable, response.Compacted > c.Start && response.Compacted > c.last+1,
			"it is cancelled although compaction at %d has left all that it needs", response.Compacted)
	}
}

func (c *watchChecker) checkEvent(got event) {
	id := got.id()
	c.require(ordered, got.Revision >= c.last, "%v follows revision %d", id, c.last)
	c.require(unique, !c.seen[id], "%v is repeated", id)
	c.require(filtered, c.selects(got), "%v does not match %+v", id, c.watchOptions)
	if c.last == 0 {
		c.require(resumable, got.Revision >= c.Start, "%v is before the start", id)
	}
	c.seen[id] = true
	if got.Revision > c.last {
		c.last = got.Revision
	}
	expected, exists := c.expected[id]
	if !c.require(reliable, exists && got.Deleted == expected.Deleted && got.Value == expected.Value, "no write caused %+v", got) {
		return
	}
	c.require(isCreate, got.keyVersion == expected.keyVersion, "%v has %+v instead of %+v", id, got.keyVersion, expected.keyVersion)
	if !c.WithPrevious || got.PreviousUnreadable {
		expected.Previous = keyVersion{}
	}
	c.require(previousValue, got.Previous == expected.Previous, "%v has %+v instead of %+v", id, got.Previous, expected.Previous)
}

func correctWatches() *watchHistory {
	created, changed := keyVersion{10, 10, 1, "0"}, keyVersion{12, 10, 2, "3"}
	deleted := event{Key: 1, Revision: 14, Deleted: true, PreviousUnreadable: true}
	return &watchHistory{
		Writes: []watchedWrite{
			{Revision: 10, Puts: []int{0, 1}}, {Puts: []int{0}}, {Revision: 14, Deletes: []int{1, 2}}, {Revision: 12, Puts: []int{0}},
		},
		Watches: []*watch{
			{Key: allKeys, WithPrevious: true, Start: 10, Responses: []watchResponse{
				{Events: []event{{Key: 0, keyVersion: created}, {Key: 1, keyVersion: created}}},
				{Progress: 11},
				{Events: []event{{Key: 0, keyVersion: changed, Previous: created}, deleted}},
			}},
			{Key: allKeys, NoPuts: true, Start: 1, Responses: []watchResponse{
				{Progress: 13}, {Events: []event{deleted}},
			}},
			{Start: 11, Responses: []watchResponse{{Compacted: 12}}},
		},
	}
}

func selfTestWatches() error {
	responses := func(change func([]watchResponse)) func(*watchHistory) {
		return func(h *watchHistory) { change(h.Watches[0].Responses) }
	}
	return selfTest(correctWatches, checkWatches, []corruption[*watchHistory]{
		{"(Ordered)", responses(func(r []watchResponse) { r[2].Events = []event{r[2].Events[1], r[2].Events[0]} })},
		{"(Unique)", responses(func(r []watchResponse) { r[1] = r[0] })},
		{"(Atomic)", responses(func(r []watchResponse) { r[0].Events, r[1].Events = r[0].Events[:1], r[0].Events[1:] })},
		{"(Reliable): the event", responses(func(r []watchResponse) { r[2].Events = r[2].Events[1:] })},
		{"(Reliable): no write", responses(func(r []watchResponse) { r[2].Events[0].Value = "1" })},
		{"(Reliable): no write", func(h *watchHistory) { h.Writes[3].Revision = 0 }},
		{"(Reliable): a watcher", func(h *watchHistory) { h.StalledAt = []int{0} }},
		{"(Resumable)", responses(func(r []watchResponse) { r[0].Events = nil })},
		{"before the start", func(h *watchHistory) { h.Watches[0].Start = 11 }},
		{"has not happened", func(h *watchHistory) { h.Watches[2].Responses[0].StillReadable = true }},
		{"without a compaction", func(h *watchHistory) { h.Watches[2].Responses[0] = watchResponse{Cancelled: true} }},
		{"cancelled although", func(h *watchHistory) { h.Watches[2].Start = 12 }},
		{"(Bookmarkable)", responses(func(r []watchResponse) { r[1].Progress = 12 })},
		{"(Bookmarkable)", responses(func(r []watchResponse) { r[1].Progress = 9 })},
		{"(PrevKV)", responses(func(r []watchResponse) { r[2].Events[0].Previous.Value = "1" })},
		{"(PrevKV)", responses(func(r []watchResponse) { r[2].Events[1].PreviousUnreadable = false })},
		{"(PrevKV)", func(h *watchHistory) { h.Watches[0].WithPrevious = false }},
		{"(IsCreate)", responses(func(r []watchResponse) { r[2].Events[0].Created = 12 })},
		{"(Filter)", func(h *watchHistory) { h.Watches[0].Key = 1 }},
		{"(Filter)", func(h *watchHistory) { h.Watches[0].NoPuts = true }},
		{"(Filter)", func(h *watchHistory) { h.Watches[0].NoDeletes = true }},
	})
}

package coordination

import (
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// sighting is an answer to an observer. Its key is empty if there was no leader.
// A message of a stream has the start of the stream.
type sighting struct {
	history.Call
	proclamation
}

// observation is one Observe stream.
type observation struct {
	Endpoint int
	Seen     []sighting
	// Behind has the times of the polls to which its member told more than to the stream.
	Behind []time.Duration
}

func (o *observation) last() sighting {
	if o.Seen == nil {
		return sighting{}
	}
	return o.Seen[len(o.Seen)-1]
}

type electionHistory struct {
	queueHistory
	Polls   []sighting
	Streams []*observation
}

// position orders proclamations by their leader first: a successor's key can be older than the last
// proclamation before it. No run reaches 2^31 revisions.
func position(token, revision int64) int64 { return token<<32 | revision }

func (p proclamation) position() int64 { return position(p.Token, p.Revision) }

func (h *electionHistory) Judge() []history.Verdict {
	verdict := history.Verdict{Property: "Observers see the present leader and its proclamations in order"}
	all := append([]sighting(nil), h.Polls...)
	for _, stream := range h.Streams {
		all = append(all, stream.Seen...)
		checkStream(&verdict, stream)
	}
	h.checkSightings(&verdict, all)
	return append(h.queueHistory.Judge(), verdict)
}

func checkStream(verdict *history.Verdict, stream *observation) {
	for i := 1; i < len(stream.Seen); i++ {
		if before, seen := stream.Seen[i-1], stream.Seen[i]; seen.position() < before.position() {
			rules.Violate(verdict, "a stream went back from %+v to %+v at %v", before.proclamation, seen.proclamation, seen.End)
		}
	}
	seconds := map[time.Duration]bool{}
	for _, at := range stream.Behind {
		if at > stream.last().End {
			seconds[at/time.Second] = true
		}
	}
	if time.Duration(len(seconds))*time.Second > ignoredMax {
		rules.Violate(verdict, "a stream was silent after %v, although its member showed news to polls in %d seconds",
			stream.last().End, len(seconds))
	}
}

// knownPositions returns how far the election was known to have come at each time.
func (h *electionHistory) knownPositions(all []sighting) (known rules.Maxima[time.Duration, int64]) {
	for _, seen := range all {
		known.Add(seen.End, seen.position())
	}
	for _, own := range h.holders() {
		known.Add(own.Acquire.End, position(own.Token, 0))
		for _, write := range own.Writes {
			known.Add(write.End, position(own.Token, write.Revision))
		}
		for _, end := range []*history.Call{own.Release, own.Revoke} {
			if end != nil && end.Outcome == history.OK && end.End > own.Acquire.End {
				known.Add(end.End, position(own.Token+1, 0))
			}
		}
	}
	return known
}

func (h *electionHistory) checkSightings(verdict *history.Verdict, all []sighting) {
	known := h.knownPositions(all)
	var heldByStart rules.Maxima[time.Duration, time.Duration]
	var heldByToken rules.Maxima[int64, time.Duration]
	for _, own := range h.holders() {
		until := own.heldUntil(h.Faults)
		heldByStart.Add(own.Acquire.End, until)
		heldByToken.Add(own.Token, until)
	}
	byKey := map[string]*turn{}
	for _, own := range h.Turns {
		byKey[own.Key] = own
	}
	revisions := map[string]int64{}
	for _, seen := range all {
		verdict.Checked++
		other := revisions[seen.Key+seen.Value]
		revisions[seen.Key+seen.Value] = seen.Revision
		switch {
		case seen.Key == "":
			if until := heldByStart.Below(seen.Start); seen.End < until {
				rules.Violate(verdict, "an observer saw no leader at %v, although one was promised its turn until %v", seen.End, until)
			}
		case !proclaimed(byKey[seen.Key], seen):
			rules.Violate(verdict, "an observer saw %+v at %v, which nobody had proclaimed", seen.proclamation, seen.End)
		case other != 0 && other != seen.Revision:
			rules.Violate(verdict, "%+v was applied twice: it also has revision %d", seen.proclamation, other)
		case seen.position() < known.Below(seen.Start):
			rules.Violate(verdict, "an observer saw %+v, which was outdated when it asked at %v", seen.proclamation, seen.Start)
		case seen.End < heldByToken.Below(seen.Token):
			rules.Violate(verdict, "an observer saw %+v at %v, during the turn of a predecessor", seen.proclamation, seen.End)
		}
	}
}

func proclaimed(own *turn, seen sighting) bool {
	if own == nil || own.Token != 0 && own.Token != seen.Token {
		return false
	}
	for _, write := range own.Writes {
		if write.Value == seen.Value {
			return write.Start < seen.End && (write.Outcome == history.Unknown || write.Revision == seen.Revision)
		}
	}
	return seen.Value == campaignValue && seen.Revision == seen.Token && own.Acquire.Start < seen.End
}

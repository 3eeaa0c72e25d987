package coordination

import (
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// ignoredMax is above the 7 s after which a member gives up a step of a call and reports an error.
const ignoredMax = 10 * time.Second

type fencedWrite struct {
	history.Call
	Value string
	// Revision is 0 unless the write is known to be accepted.
	Revision int64
	// Replaced is the value before an accepted write. Only the lock workload learns it.
	Replaced string
}

func (w fencedWrite) refused() bool { return w.Outcome == history.OK && w.Revision == 0 }

// turn is one try to become the holder of a lock or the leader of an election.
type turn struct {
	session
	Key     string
	Acquire history.Call
	Token   int64
	// Ignored is how long the member listed the key as the oldest without answering Acquire.
	Ignored time.Duration
	// DroppedOut is true if an older key was still in the queue after the lease had been revoked.
	DroppedOut bool
	// Ahead counts the older keys in the queue after Acquire has succeeded.
	Ahead   int
	Writes  []fencedWrite
	Release *history.Call
}

// heldUntil returns the time before which the holder may rely on its turn.
func (t *turn) heldUntil(faults rules.Faults) time.Duration {
	return earlier(t.promisedUntil(faults), t.Release)
}

type queueHistory struct {
	// Role names the holder in the verdicts.
	Role   string
	Turns  []*turn
	Faults rules.Faults
}

// holders returns the successful turns in the order of their tokens. It leaves out those that checkWaiters reports.
func (h *queueHistory) holders() (holders []*turn) {
	for _, own := range h.Turns {
		if own.Acquire.Outcome == history.OK && !own.DroppedOut {
			holders = append(holders, own)
		}
	}
	sort.SliceStable(holders, func(i, j int) bool { return holders[i].Token < holders[j].Token })
	return holders
}

func (h *queueHistory) Judge() []history.Verdict {
	holders := h.holders()
	return []history.Verdict{h.checkExclusion(holders), h.checkFencing(holders), h.checkWaiters()}
}

func (h *queueHistory) checkExclusion(holders []*turn) history.Verdict {
	verdict := history.Verdict{Property: "There is one " + h.Role + " at a time", Checked: len(holders)}
	var previous string
	var previousUntil time.Duration
	for _, own := range holders {
		if own.Acquire.End < previousUntil {
			rules.Violate(&verdict, "%s won at %v, although %s could rely on its turn until %v",
				own.Key, own.Acquire.End, previous, previousUntil)
		}
		if own.Ahead > 0 {
			rules.Violate(&verdict, "%s won at %v with %d older keys in the queue", own.Key, own.Acquire.End, own.Ahead)
		}
		until := own.heldUntil(h.Faults)
		for _, write := range own.Writes {
			if write.refused() && write.End < until {
				rules.Violate(&verdict, "%s was refused at %v, but its turn was promised until %v", own.Key, write.End, until)
			}
		}
		if until > previousUntil {
			previous, previousUntil = own.Key, until
		}
	}
	return verdict
}

func (h *queueHistory) checkFencing(holders []*turn) history.Verdict {
	verdict := history.Verdict{Property: "Fencing tokens grow and stop a former " + h.Role}
	var tokens rules.Maxima[time.Duration, int64]
	for _, own := range holders {
		tokens.Add(own.Acquire.End, own.Token)
	}
	var revision int64
	for i, own := range holders {
		verdict.Checked += 1 + len(own.Writes)
		if i > 0 && holders[i-1].Token == own.Token {
			rules.Violate(&verdict, "%s and %s got the same token %d", holders[i-1].Key, own.Key, own.Token)
		} else if known := tokens.Below(own.Acquire.Start); own.Token <= known {
			rules.Violate(&verdict, "%s got token %d at %v, which is not above %d", own.Key, own.Token, own.Acquire.End, known)
		}
		for _, write := range own.Writes {
			switch {
			case write.Revision == 0:
				continue
			case acknowledgedBefore(own.Release, write.Start) || acknowledgedBefore(own.Revoke, write.Start):
				rules.Violate(&verdict, "%s wrote at %v, after it had ended its turn", own.Key, write.Start)
			case tokens.Below(write.Start) > own.Token:
				rules.Violate(&verdict, "%s wrote at %v, after a successor had won", own.Key, write.Start)
			case write.Revision <= revision:
				rules.Violate(&verdict, "%s wrote revision %d at %v, but the write before it in token order has revision %d",
					own.Key, write.Revision, write.Start, revision)
			}
			revision = write.Revision
		}
	}
	checkReplaced(&verdict, holders)
	return verdict
}

// checkReplaced finds writes that took effect although they were refused or their turn was over.
func checkReplaced(verdict *history.Verdict, holders []*turn) {
	// The values that the resource may have, with the tokens of their writers.
	possible := map[string]int64{}
	for _, own := range holders {
		for _, write := range own.Writes {
			if write.Revision != 0 {
				if write.Replaced != "" && possible[write.Replaced] == 0 {
					rules.Violate(verdict, "%s found the value %s at %v, which cannot be the newest", own.Key, write.Replaced, write.End)
				}
				delete(possible, write.Replaced)
				for value, token := range possible {
					if token < own.Token {
						delete(possible, value)
					}
				}
			}
			if write.Revision != 0 || write.Outcome == history.Unknown {
				possible[write.Value] = own.Token
			}
		}
	}
}

func (h *queueHistory) checkWaiters() history.Verdict {
	verdict := history.Verdict{Property: "A waiter becomes the " + h.Role + " exactly when its key is the oldest", Checked: len(h.Turns)}
	for _, own := range h.Turns {
		if own.DroppedOut && own.Acquire.Outcome == history.OK {
			rules.Violate(&verdict, "%s won at %v, although its lease had ended while it waited", own.Key, own.Acquire.End)
		}
		if own.Ignored > ignoredMax {
			rules.Violate(&verdict, "%s had no answer at %v, although its member had listed it as the oldest for %v",
				own.Key, own.Acquire.End, own.Ignored)
		}
	}
	return verdict
}

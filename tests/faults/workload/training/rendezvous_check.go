package training

import (
	"reflect"
	"sort"
	"strings"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

const (
	// fenceMargin is kFenceMargin: a member's report may follow its read by this much.
	fenceMargin = 500 * time.Millisecond
	// hangUpTime is how long a member may hold the call of a dead agent, and then be missed by the leader.
	hangUpTime = 12 * time.Second
	// unreportedExtra is what a seated agent gets beyond silenceLimit if its member does not report.
	unreportedExtra = 18*time.Second + reconnectTime - silenceLimit
	// noticeSlack covers the member's report, the leader's tick and the commit.
	noticeSlack = 2 * time.Second
)

// ignoredMax bounds a delay. A member that has missed the entry of a Join reports an error after 7 s.
var ignoredMax = map[string]time.Duration{"Watch": 3 * time.Second, "Join": 10 * time.Second}

func (h *rendezvousHistory) Judge() []history.Verdict {
	return []history.Verdict{h.checkRounds(), h.checkRanks(), h.checkDeaths(), h.checkStops(), h.checkNews()}
}

func (h *rendezvousHistory) checkRounds() history.Verdict {
	verdict := history.Verdict{Property: "All agents get the same rounds, and an ended round never returns"}
	var seats []seating
	views := append([]view(nil), h.Breaks...)
	for _, agent := range h.Agents {
		seats, views = append(seats, agent.Seats...), append(views, agent.Views...)
	}
	sort.SliceStable(seats, func(i, j int) bool { return seats[i].Round.Number < seats[j].Round.Number })
	var before round
	for _, seated := range seats {
		switch got := seated.Round; {
		case got.Number <= seated.AfterRound:
			rules.Violate(&verdict, "an agent asked for a round after %d and got %d at %v", seated.AfterRound, got.Number, seated.End)
		case got.Number == before.Number && !reflect.DeepEqual(got, before):
			rules.Violate(&verdict, "round %d has two forms: %+v and %+v", got.Number, before, got)
		case got.Number != before.Number && got.Attempt <= before.Attempt:
			rules.Violate(&verdict, "round %d has attempt %d, which is not above %d", got.Number, got.Attempt, before.Attempt)
		}
		before = seated.Round
		views = append(views, view{seated.Call, running(before.Number), over(before.Number)})
	}
	var known rules.Maxima[time.Duration, phase]
	for _, seen := range views {
		known.Add(seen.End, seen.Low)
	}
	for _, seen := range views {
		verdict.Checked++
		if seen.High < known.Below(seen.Start) {
			rules.Violate(&verdict, "a call at %v saw a state of round %d that was known to be outdated", seen.Start, seen.High/2)
		}
	}
	return verdict
}

func (h *rendezvousHistory) checkRanks() history.Verdict {
	verdict := history.Verdict{Property: "The ranks of a round are unique and have no gaps"}
	joined := map[node]*agentRecord{}
	for _, agent := range h.Agents {
		joined[agent.Node] = agent
	}
	for _, agent := range h.Agents {
		for _, seated := range agent.Seats {
			verdict.Checked++
			if flaw := flawOf(seated, agent.Node, joined); flaw != "" {
				rules.Violate(&verdict, "the answer to %s has %s: %+v", agent.Node.Name, flaw, seated)
			}
		}
	}
	return verdict
}

func flawOf(seated seating, own node, joined map[node]*agentRecord) string {
	seats, workers := map[node]seat{}, int64(0)
	for index, each := range seated.Round.Seats {
		if _, twice := seats[each.Node]; twice || joined[each.Node] == nil {
			return "a repeated or unknown node"
		}
		if !joined[each.Node].askedFor(seated) {
			return "a node that has not asked for this round"
		}
		if each.GroupRank != int64(index) || each.FirstRank != workers {
			return "a repeated or missing rank"
		}
		seats[each.Node] = each
		workers += each.Node.Workers
	}
	switch got := seated.Round; {
	case len(seats) < nodesMin || len(seats) > nodesMax:
		return "too few or too many nodes"
	case got.WorldSize != workers || got.Nodes != int64(len(seats)) || got.RankZero != got.Seats[0].Node:
		return "a summary that contradicts the seats"
	case seated.Own.Node != own || seated.Own != seats[own]:
		return "a seat that is not the agent's"
	}
	return ""
}

// askedFor returns true if a Join of the agent can have led to this round. Seats[i] is the answer to Joins[i].
func (a *agentRecord) askedFor(seated seating) bool {
	next := sort.Search(len(a.Seats), func(i int) bool { return a.Seats[i].Round.Number >= seated.Round.Number })
	return a.Unanswered != nil || next < len(a.Joins) && a.Joins[next].At < seated.End
}

func (h *rendezvousHistory) checkDeaths() history.Verdict {
	verdict := history.Verdict{Property: "Every death of an agent is noticed in time", Rare: true}
	for _, agent := range h.Agents {
		death := agent.Death
		if death == nil {
			continue
		}
		verdict.Checked++
		if served, limit := rules.Served(death.Present), h.noticeLimit(agent); served > limit {
			rules.Violate(&verdict, "%s died at %v and was still in the run after one leader had worked for %v; the limit is %v",
				agent.Node.Name, death.At, served, limit)
		} else if death.Noticed == 0 {
			verdict.Undecided = "the test ended before the death of " + agent.Node.Name + " was noticed"
		}
	}
	h.checkSeatsOfDead(&verdict)
	return verdict
}

// noticeLimit is short if the leader has certainly heard that the agent closed its only call.
func (h *rendezvousHistory) noticeLimit(agent *agentRecord) time.Duration {
	death := agent.Death
	if !death.Disturbed && agent.Unanswered == nil &&
		h.Faults.Calm(death.At-noticeSlack, death.At+graceTime+noticeSlack) {
		return graceTime + noticeSlack
	}
	// Each delayed call can restart the countdown.
	limit := hangUpTime + unreportedExtra + silenceLimit*time.Duration(1+len(agent.Unanswered)) + noticeSlack
	return h.Faults.Longest(limit, death.At, never)
}

// checkSeatsOfDead demands that the round of a dead agent is over once the agent is absent.
func (h *rendezvousHistory) checkSeatsOfDead(verdict *history.Verdict) {
	for _, agent := range h.Agents {
		if agent.Death == nil || agent.Death.Noticed == 0 {
			continue
		}
		// The last view is the read that found the agent absent.
		if number := agent.Seats[len(agent.Seats)-1].Round.Number; agent.Views[len(agent.Views)-1].High < over(number) {
			rules.Violate(verdict, "round %d went on without %s at %v", number, agent.Node.Name, agent.Death.Noticed)
		}
	}
}

func (h *rendezvousHistory) checkStops() history.Verdict {
	verdict := history.Verdict{Property: "No round ends without a reason"}
	requests := append([]endRequest(nil), h.Requests...)
	agents := map[string]*agentRecord{}
	var ends []seenEnd
	for _, agent := range h.Agents {
		agents[agent.Node.Name] = agent
		requests, ends = append(requests, agent.Requests...), append(ends, agent.Ends...)
	}
	sort.Slice(ends, func(i, j int) bool { return ends[i].At < ends[j].At })
	judged := map[roundEnd]bool{}
	for _, end := range ends {
		if judged[end.roundEnd] {
			continue
		}
		judged[end.roundEnd] = true
		verdict.Checked++
		if culprit := agents[end.Culprit]; end.Kind == endLost && culprit != nil {
			h.checkLoss(&verdict, end, culprit)
		} else if !wasRequested(end, requests) {
			rules.Violate(&verdict, "round %d had ended at %v, but nobody made such a call: %s", end.Round, end.At, end.Cause)
		}
	}
	return verdict
}

func wasRequested(end seenEnd, requests []endRequest) bool {
	for _, request := range requests {
		if request.At > end.At || request.Round != end.Round && request.Kind != endLeft {
			continue
		}
		// A failure while newcomers wait counts as a resize. A resize whose newcomer has gone counts as asked for.
		if request.Kind == end.Kind && request.Node == end.Culprit || end.Kind == endResized && request.Kind != endLeft ||
			end.Kind == endAsked && request.Kind == endResized {
			return true
		}
	}
	return false
}

// checkLoss demands that the agent had no contact for the timeout that the cause names.
func (h *rendezvousHistory) checkLoss(verdict *history.Verdict, end seenEnd, culprit *agentRecord) {
	timeout := reconnectTime
	if strings.Contains(end.Cause, "not heard") {
		timeout = silenceLimit
	} else if strings.Contains(end.Cause, "went silent") {
		timeout = graceTime
	}
	// A loss that the leader decides long before a Join is in the log before it, and the Join undoes it.
	var from time.Duration
	for _, join := range culprit.Joins {
		if join.AfterRound < end.Round && join.At < end.At {
			from = join.At - noticeSlack
		}
	}
	for _, proven := range culprit.Proofs {
		if proven.Round == end.Round && proven.At > from {
			from = proven.At
		}
	}
	gap := culprit.longestGap(from, end.At)
	if gap < h.Faults.Shortest(timeout, from-timeout, end.At)-fenceMargin {
		rules.Violate(verdict, "round %d had ended at %v, although the agent was without contact for only %v: %s",
			end.Round, end.At, gap, end.Cause)
	}
}

// longestGap returns the longest time without a proven contact that ends within the period.
func (a *agentRecord) longestGap(from, to time.Duration) (longest time.Duration) {
	last := a.Joins[0].At
	for _, contact := range a.Contacts {
		if contact.End > to {
			break
		}
		if contact.End >= from && contact.End-last > longest {
			longest = contact.End - last
		}
		last = contact.Start
	}
	if to-last > longest {
		return to - last
	}
	return longest
}

func (h *rendezvousHistory) checkNews() history.Verdict {
	verdict := history.Verdict{Property: "Agents hear of the start and end of their rounds"}
	for _, agent := range h.Agents {
		verdict.Checked += len(agent.Seats)
		for _, late := range agent.Delays {
			if late.Length > ignoredMax[late.Method] {
				rules.Violate(&verdict, "the %s of %s had no answer at %v, although its member had known it for %v",
					late.Method, agent.Node.Name, late.At, late.Length)
			}
		}
	}
	if h.Stuck {
		rules.Violate(&verdict, "new agents got no common round within %v on the healed cluster", finalWaitMax)
	}
	return verdict
}

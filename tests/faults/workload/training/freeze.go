package training

import "time"

// The constants of raft/base/liveness.h that the agent's side uses.
const (
	pingInterval   = 7 * time.Second
	pingTimeout    = 1500 * time.Millisecond
	noticeTime     = 9 * time.Second
	confirmTimeout = 2 * time.Second
	// patience is the time from a closed connection to the freeze deadline.
	patience = reconnectTime - fenceMargin
	// allFrozenTime is all_fenced_ms: how long the next round waits for an agent that is not back.
	allFrozenTime = noticeTime + silenceLimit
)

// contact is what a seated agent knows of its members. Its times are on the timeline.
type contact struct {
	// heard is the last time at which the member of a confirmed watch has answered.
	heard time.Duration
	// Since unheld, no member is known to hold a watch. At closed, the connection of a watch has ended.
	// Both are `never` while a watch is confirmed.
	unheld, closed time.Duration
	longGrace      bool
}

// freezeDeadline is RendezvousSession::fence_time of client/sessions/rendezvous_session.cc.
func (c contact) freezeDeadline() time.Duration {
	deadline := earlier(c.heard+noticeTime, c.unheld) + patience
	if byGrace := c.heard + graceTime - fenceMargin; c.longGrace && byGrace > deadline {
		deadline = byGrace
	}
	return earlier(deadline-patience, c.closed) + patience
}

func earlier(first, second time.Duration) time.Duration {
	if first < second {
		return first
	}
	return second
}

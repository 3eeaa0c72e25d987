package training

import (
	"context"
	"sync/atomic"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	nodesMin = 2
	nodesMax = 3
	// The timeouts of raft/base/liveness.h. They differ from each other, so a leader that uses the wrong one is noticed.
	reconnectTime = 3 * time.Second
	silenceLimit  = 14 * time.Second
	graceTime     = silenceLimit - 9*time.Second

	contactInterval = 700 * time.Millisecond
	// Every so many contacts follow a write, which takes at most proofTimeout.
	contactsPerProof = 8
	proofTimeout     = 300 * time.Millisecond
)

var agentConfig = runConfig{MinNodes: nodesMin, MaxNodes: nodesMax, LastCallMs: 500, RestartBudget: restartsMax,
	HeartbeatMs: silenceLimit.Milliseconds(), ReconnectMs: reconnectTime.Milliseconds()}

// agent always has a Join or a Watch open, as the client library has. It also reads through the same
// member, which proves that the leader could know of the open call.
type agent struct {
	*agentRecord
	run    string
	client *rpc.Client
	// seatedIn is the round that the agent watches, or 0.
	seatedIn atomic.Int64
	// confirmed is true if the newest call had a contact and no answer.
	confirmed bool
	cancel    context.CancelFunc
	running   rpc.Group
}

func (a *agent) now() time.Duration { return a.client.Env.Timeline.Now() }

func (a *agent) start(ctx context.Context) {
	ctx, a.cancel = context.WithCancel(ctx)
	a.running.Go(func() {
		for joined, ok := a.join(ctx, 0); ok; joined, ok = a.join(ctx, joined.Round.Number) {
			a.seatedIn.Store(joined.Round.Number)
			a.watch(ctx, joined)
			a.seatedIn.Store(0)
		}
	})
}

// stop cancels the open call. For the member that is the same as the death of the agent's process.
func (a *agent) stop() {
	a.cancel()
	a.running.Wait()
}

func (a *agent) join(ctx context.Context, after int64) (joinResponse, bool) {
	a.Joins = append(a.Joins, joinStart{a.now(), after})
	request := joinRequest{a.run, a.Node, agentConfig, after, true}
	for ctx.Err() == nil {
		var response joinResponse
		call := a.hold(ctx, "Join", request, &response, func(run runResponse) bool {
			return run.Run.State == runRunning && run.Own.LastRound == run.Run.LastRound && run.Own.LastRound > after
		})
		if call.Outcome == history.OK {
			a.Seats = append(a.Seats, seating{call, after, response.Round, response.Seat})
			a.noteEnd(response.Previous)
			return response, true
		}
	}
	return joinResponse{}, false
}

// watch returns when the round is over or newcomers wait.
func (a *agent) watch(ctx context.Context, joined joinResponse) {
	number := joined.Round.Number
	request := watchRequest{a.run, number, joined.Serial, a.Node.Name, a.Node.Incarnation, joined.LongGrace}
	for ctx.Err() == nil {
		var response watchResponse
		call := a.hold(ctx, "Watch", request, &response, func(run runResponse) bool { return run.phase() > running(number) })
		switch {
		case call.Outcome != history.OK:
			continue
		case response.Broken:
			a.Views = append(a.Views, view{call, over(number), unboundedPhase})
			return
		}
		a.Views = append(a.Views, view{call, running(number), running(number)})
		if response.Newcomers > 0 {
			a.Requests = append(a.Requests, endRequest{a.now(), number, endResized, a.Node.Name})
			return
		}
		request.Seen, request.LongGrace = response.Serial, response.LongGrace
	}
}

// hold keeps a call open for as long as its member answers reads. isDue says whether a state of the run
// must end the call.
func (a *agent) hold(ctx context.Context, method string, request, response any, isDue func(runResponse) bool) history.Call {
	call, endpoint := history.Call{Start: a.now()}, a.client.Endpoint
	held := rpc.Hold(ctx, a.client.Conn(), rendezvousMethods+method, request, response)
	contacts := len(a.Contacts)
	var ignored time.Duration
	for pause := contactInterval / 10; workload.Sleep(held.Ended, pause); pause = contactInterval {
		written := history.Call{Outcome: history.Failed}
		if (len(a.Contacts)-contacts)%contactsPerProof == 1 {
			// The agent stays at its member if only the write fails.
			writer := *a.client
			writer.Timeout = proofTimeout
			written = probe(&writer).Call
		}
		run, read := a.describe()
		if read.Outcome != history.OK || held.Ended.Err() != nil {
			break
		}
		a.Contacts = append(a.Contacts, read)
		if written.Outcome == history.OK && run.Run.State == runRunning {
			a.Proofs = append(a.Proofs, proof{written.Start, run.Run.LastRound})
		}
		if isDue(run) {
			ignored += pause
		}
		if ignored > ignoredMax[method] {
			break
		}
	}
	err := held.Close()
	call.End, a.confirmed = a.now(), err != nil && len(a.Contacts) > contacts
	if ignored > 0 {
		a.Delays = append(a.Delays, delay{call.End, method, ignored})
	}
	if err == nil {
		return call
	}
	call.Outcome = history.Unknown
	if ctx.Err() == nil && held.Sent {
		a.Unanswered = append(a.Unanswered, call.End)
	}
	if workload.Sleep(ctx, rpc.RetryPause) && a.client.Endpoint == endpoint {
		a.client.Move()
	}
	return call
}

func (a *agent) describe() (run runResponse, call history.Call) {
	call = a.client.Read(func(ctx context.Context) error {
		request := describeRequest{a.run, true, a.Node.Name}
		return rpc.Invoke(ctx, a.client.Conn(), rendezvousMethods+"Describe", request, &run)
	})
	if call.Outcome == history.OK {
		a.Views = append(a.Views, view{call, run.phase(), run.phase()})
		a.noteEnd(run.Ended)
	}
	return run, call
}

func (a *agent) noteEnd(end roundEnd) {
	if end.Round != 0 && (a.Ends == nil || a.Ends[len(a.Ends)-1].roundEnd != end) {
		a.Ends = append(a.Ends, seenEnd{end, a.now()})
	}
}

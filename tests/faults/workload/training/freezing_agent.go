package training

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	// grpc-go cannot send PINGs on demand. A member answers the call of an unknown method in any state, as it does a PING.
	pingMethod = "/rallypoint.faults/Ping"
	// An agent cancels its oldest watch when so many are open, which counts as a closed connection.
	openWatchesMax = 8
)

// driveFreezingAgents runs one agent for each member until ctx ends, and lets one of them end each round.
func driveFreezingAgents(ctx context.Context, env *workload.Env, run string) (holdings []holding) {
	var group rpc.Group
	var agents []*freezingAgent
	var newestRound atomic.Int64
	driver := rpc.NewClient(env, run)
	for home := range env.Endpoints {
		name := fmt.Sprint(run, "-", home)
		added := &freezingAgent{run: run, node: node{name, driver.Random.Int63() | 1, 1}, home: home,
			client: rpc.NewClient(env, name), newestRound: &newestRound}
		agents = append(agents, added)
		group.Go(func() { added.live(ctx) })
	}
	for ended := int64(0); workload.Sleep(ctx, driver.Between(time.Second, 5*time.Second)); {
		// Only one agent ends a round, because the others must depend on their members to hear of it.
		for _, index := range driver.Random.Perm(len(agents)) {
			if seat := agents[index].seat.Load(); seat != nil && seat.round > ended && seat.round == newestRound.Load() {
				ended = seat.round
				seat.giveUp()
			}
		}
	}
	group.Wait()
	for _, each := range agents {
		holdings = append(holdings, each.holdings...)
	}
	return holdings
}

// freezingAgent follows the rules of client/sessions/rendezvous_session.h, and records when its workers would run.
// It stays at a member for as long as that holds its call and answers pings.
type freezingAgent struct {
	run  string
	node node
	// Each join begins at the endpoint home, so that every member has an agent when a fault begins.
	home        int
	client      *rpc.Client
	newestRound *atomic.Int64
	// seat is nil during a join. Other goroutines may use only its round and giveUp.
	seat     atomic.Pointer[heldSeat]
	holdings []holding
}

func (a *freezingAgent) now() time.Duration { return a.client.Env.Timeline.Now() }

func (a *freezingAgent) live(ctx context.Context) {
	for joined, ok := a.join(ctx, 0); ok; joined, ok = a.join(ctx, joined.Round.Number) {
		for known := a.newestRound.Load(); known < joined.Round.Number; known = a.newestRound.Load() {
			a.newestRound.CompareAndSwap(known, joined.Round.Number)
		}
		seated, giveUp := context.WithCancel(ctx)
		seat := &heldSeat{agent: a, round: joined.Round.Number, rank: joined.Seat.GroupRank, seen: joined.Serial,
			contact: contact{a.now(), never, never, joined.LongGrace}, giveUp: giveUp}
		a.seat.Store(seat)
		seat.keep(seated)
		a.seat.Store(nil)
		giveUp()
	}
}

func (a *freezingAgent) join(ctx context.Context, after int64) (joinResponse, bool) {
	config := agentConfig
	// With the shortest rejoin time, only the wait for the freeze deadline keeps the next round from starting.
	config.MaxNodes, config.RejoinMs = int64(len(a.client.Env.Endpoints)), 1000
	request := joinRequest{a.run, a.node, config, after, false}
	for a.client.Endpoint = a.home; ctx.Err() == nil; a.client.Move() {
		var response joinResponse
		held := rpc.Hold(ctx, a.client.Conn(), rendezvousMethods+"Join", request, &response)
		a.pingWhile(held.Ended, func(time.Duration) {})
		if held.Close() == nil {
			return response, true
		}
		workload.Sleep(ctx, rpc.RetryPause)
	}
	return joinResponse{}, false
}

// pingWhile returns when ctx ends or the member is silent. It reports when each answered ping was sent.
func (a *freezingAgent) pingWhile(ctx context.Context, heard func(time.Duration)) {
	for workload.Sleep(ctx, pingInterval) {
		sent := a.now()
		if err := a.call(ctx, pingTimeout, pingMethod, struct{}{}, nil); status.Code(err) != codes.Unimplemented {
			return
		}
		heard(sent)
	}
}

func (a *freezingAgent) call(ctx context.Context, timeout time.Duration, method string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return rpc.Invoke(ctx, a.client.Conn(), method, request, response)
}

// heldSeat is the state of an agent in one round. The workers stop at the freeze deadline itself, and not when the
// goroutine notices it, so every change that moves the deadline must follow a call of check.
//
//	           the watch ends or is silent            the freeze deadline
//	confirmed ----------------------------> unheld -----------------------> frozen
//	    ^        a new watch, a read          |                                |
//	    +-------------------------------------+--------------------------------+
//	                                            a new watch, a read, a write, a read
type heldSeat struct {
	contact
	agent             *freezingAgent
	round, rank, seen int64
	giveUp            context.CancelFunc
	// running is nil while the workers are frozen or stopped.
	running *holding
	// Older watches stay open until a new one is confirmed, because the leader takes a cancelled call for a death.
	watches []*openWatch
	// over is the time at which the agent has heard of the end of the round, or `never`.
	over time.Duration
}

type openWatch struct {
	*rpc.Held
	response watchResponse
}

func (r watchResponse) endsRound() bool { return r.Broken || r.Closed || r.Lost }

// keep returns when the round is over, newcomers wait, or ctx ends. The workers have then stopped.
func (s *heldSeat) keep(ctx context.Context) {
	s.over = never
	s.startWorkers()
	for s.check(); ctx.Err() == nil && s.over == never; s.check() {
		s.watch(ctx)
	}
	s.stopWorkers(s.agent.now())
	s.closeWatches(0)
}

func (s *heldSeat) watch(ctx context.Context) {
	a := s.agent
	if len(s.watches) >= openWatchesMax {
		s.closed = earlier(s.closed, a.now())
		s.closeWatches(openWatchesMax - 1)
	}
	watch := &openWatch{}
	request := watchRequest{a.run, s.round, s.seen, a.node.Name, a.node.Incarnation, s.longGrace}
	watch.Held = rpc.Hold(ctx, a.client.Conn(), rendezvousMethods+"Watch", request, &watch.response)
	s.watches = append(s.watches, watch)
	if s.unheld == never || s.prove(watch) {
		a.pingWhile(watch.Ended, func(sent time.Duration) {
			s.check()
			s.heard = sent
		})
	}
	s.check()
	if watch.Ended.Err() == nil || watch.Err != nil {
		s.unheld = earlier(s.unheld, a.now())
		if s.over == never && workload.Sleep(ctx, rpc.RetryPause) {
			a.client.Move()
		}
		return
	}
	if watch.response.Newcomers > 0 {
		s.over = earlier(s.over, a.now())
	}
	if s.running != nil && s.over == never {
		s.confirm(a.now(), 0)
	}
	s.seen, s.longGrace = watch.response.Serial, watch.response.LongGrace
}

// prove returns true if the leader knows of the watch and has not given the agent up. The workers then run.
func (s *heldSeat) prove(watch *openWatch) bool {
	a := s.agent
	sent := a.now()
	if !s.read(watch) {
		return false
	}
	if s.running == nil {
		// The leader may have proposed the loss. A failure of round 0 follows that in the log, and is then refused.
		err := a.call(watch.Ended, confirmTimeout, rendezvousMethods+"Fail", failRequest{Run: a.run, Node: a.node.Name}, nil)
		if sent = a.now(); status.Code(err) != codes.FailedPrecondition || !s.read(watch) {
			return false
		}
		s.startWorkers()
	}
	s.confirm(sent, 1)
	return true
}

// read returns true if the member of the watch says that the round still runs.
func (s *heldSeat) read(watch *openWatch) bool {
	var response watchResponse
	request := watchRequest{Run: s.agent.run, Round: s.round}
	err := s.agent.call(watch.Ended, confirmTimeout, rendezvousMethods+"Watch", request, &response)
	if err == nil && response.endsRound() {
		s.over = earlier(s.over, s.agent.now())
	}
	s.check()
	s.longGrace = s.longGrace && (err != nil || response.LongGrace)
	return err == nil && s.over == never && watch.Ended.Err() == nil
}

// confirm requires running workers. It keeps the given number of the newest watches.
func (s *heldSeat) confirm(heard time.Duration, kept int) {
	if s.unheld != never {
		s.running.Moves = append(s.running.Moves, heard)
	}
	s.heard, s.unheld, s.closed = heard, never, never
	s.closeWatches(kept)
}

// check takes note of the watches that have ended, and stops the workers at the time at which that was due.
func (s *heldSeat) check() {
	var open []*openWatch
	for _, watch := range s.watches {
		if watch.Ended.Err() == nil {
			open = append(open, watch)
		} else if at := s.agent.client.Env.Timeline.At(watch.EndedAt); watch.Err == nil && watch.response.endsRound() {
			s.over = earlier(s.over, at)
		} else if watch.Sent && !watch.Answered {
			s.closed = earlier(s.closed, at)
		}
	}
	s.watches = open
	if due := earlier(s.over, s.freezeDeadline()); due <= s.agent.now() {
		s.unheld = earlier(s.unheld, due)
		s.stopWorkers(due)
	}
}

func (s *heldSeat) closeWatches(kept int) {
	for ; len(s.watches) > kept; s.watches = s.watches[1:] {
		_ = s.watches[0].Close() // A newer watch repeats its news.
	}
}

func (s *heldSeat) startWorkers() {
	s.running = &holding{Node: s.agent.node.Name, Round: s.round, Rank: s.rank, From: s.agent.now()}
}

func (s *heldSeat) stopWorkers(at time.Duration) {
	if s.running != nil {
		s.running.To = at
		s.agent.holdings, s.running = append(s.agent.holdings, *s.running), nil
	}
}

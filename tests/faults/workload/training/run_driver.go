package training

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	deathPollInterval = 400 * time.Millisecond
	// finalWaitMax bounds each wait on the healed cluster.
	finalWaitMax = 45 * time.Second
)

// runDriver keeps the agents of one run, and disturbs them in one way at a time.
type runDriver struct {
	env    *workload.Env
	client *rpc.Client
	run    string
	kills  bool
	agents []*agent
	// dead is the agent whose death the cluster has not noticed yet, or nil.
	dead   *agent
	record rendezvousHistory
}

// addAgents gives each agent a new node name, so the cause of a round's end names one agent.
func (d *runDriver) addAgents(ctx context.Context, total int) {
	for random := d.client.Random; len(d.agents) < total; {
		name := fmt.Sprint(d.run, "-", len(d.record.Agents))
		record := &agentRecord{Node: node{name, random.Int63() | 1, 1 + random.Int63n(8)}}
		added := &agent{agentRecord: record, run: d.run, client: rpc.NewClient(d.env, name)}
		d.agents, d.record.Agents = append(d.agents, added), append(d.record.Agents, record)
		added.start(ctx)
	}
}

func (d *runDriver) drive(ctx context.Context) {
	random := d.client.Random
	d.addAgents(ctx, nodesMax)
	for workload.Sleep(ctx, rpc.RetryPause) {
		index := random.Intn(len(d.agents))
		chosen := d.agents[index]
		number := chosen.seatedIn.Load()
		if number == 0 {
			continue
		}
		switch {
		case d.kills:
			d.kill(ctx, index)
		case random.Intn(2) == 0:
			d.leave(ctx, d.remove(index))
		default:
			d.fail(chosen, number)
		}
		// The run sometimes has room for a newcomer, and sometimes a spare.
		d.addAgents(ctx, nodesMin+random.Intn(nodesMax-nodesMin+2))
		workload.Sleep(ctx, d.client.Between(0, 6*time.Second))
	}
	d.stopAgents()
}

func (d *runDriver) stopAgents() {
	for _, each := range d.agents {
		each.stop()
	}
}

func (d *runDriver) remove(index int) *agent {
	removed := d.agents[index]
	d.agents = append(d.agents[:index], d.agents[index+1:]...)
	removed.stop()
	return removed
}

func (d *runDriver) fail(culprit *agent, number int64) {
	d.record.Requests = append(d.record.Requests, endRequest{d.env.Timeline.Now(), number, endFailed, culprit.Node.Name})
	call := d.client.Write(func(ctx context.Context) error {
		return rpc.Invoke(ctx, d.client.Conn(), rendezvousMethods+"Fail", failRequest{d.run, culprit.Node.Name, number, ""}, nil)
	})
	d.noteBreak(call, number)
}

func (d *runDriver) leave(ctx context.Context, stopped *agent) {
	d.record.Requests = append(d.record.Requests, endRequest{At: d.env.Timeline.Now(), Kind: endLeft, Node: stopped.Node.Name})
	call := d.client.Insist(ctx, func(ctx context.Context) error {
		err := rpc.Invoke(ctx, d.client.Conn(), rendezvousMethods+"Leave", leaveRequest{d.run, stopped.Node.Name}, nil)
		if code := status.Code(err); code == codes.NotFound || code == codes.FailedPrecondition {
			return nil // The agent is already absent.
		}
		return err
	})
	if stopped.Seats != nil {
		d.noteBreak(call, stopped.Seats[len(stopped.Seats)-1].Round.Number)
	}
}

func (d *runDriver) noteBreak(call history.Call, number int64) {
	if call.Outcome == history.OK {
		d.record.Breaks = append(d.record.Breaks, view{call, over(number), unboundedPhase})
	}
}

func (d *runDriver) kill(ctx context.Context, index int) {
	// An agent that has only just got its seat has no confirmed call yet.
	workload.Sleep(ctx, contactInterval/2)
	before := probe(d.client)
	d.dead = d.remove(index)
	d.dead.Death = &death{At: d.env.Timeline.Now(), Term: before.Term, Disturbed: !d.dead.confirmed}
	d.followDeath(ctx)
}

// followDeath polls until the dead agent is absent.
func (d *runDriver) followDeath(ctx context.Context) {
	for d.dead != nil && workload.Sleep(ctx, deathPollInterval) {
		death, endpoint := d.dead.Death, d.dead.client.Endpoint
		written := probe(d.dead.client)
		run, read := d.dead.describe()
		death.Disturbed = death.Disturbed || written.Term != death.Term || read.Outcome != history.OK ||
			d.dead.client.Endpoint != endpoint
		if read.Outcome == history.OK && run.Own.State == 0 {
			death.Noticed, d.dead = read.End, nil
		} else if read.Outcome == history.OK && written.Outcome == history.OK {
			death.Present = append(death.Present, written)
		}
	}
}

func probe(client *rpc.Client) (written rules.Probe) {
	written.Call = client.Write(func(ctx context.Context) error {
		response, err := pb.NewKVClient(client.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("rendezvous/probe")})
		written.Term = response.GetHeader().GetRaftTerm()
		return err
	})
	return written
}

// meetAgain replaces all agents, and returns true if the new ones get into one round.
func (d *runDriver) meetAgain(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, finalWaitMax)
	defer cancel()
	for len(d.agents) > 0 {
		d.leave(ctx, d.remove(0))
	}
	d.addAgents(ctx, nodesMin)
	defer d.stopAgents()
	for workload.Sleep(ctx, rpc.RetryPause) {
		if number := d.agents[0].seatedIn.Load(); number != 0 && number == d.agents[1].seatedIn.Load() {
			return true
		}
	}
	return false
}

func (d *runDriver) finish(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, finalWaitMax)
	defer cancel()
	d.followDeath(limited)
	d.record.Stuck = !d.meetAgain(ctx) && ctx.Err() == nil
	d.record.Faults = d.env.Timeline.Faults()
}

package training

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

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

// rendezvousWorkload keeps the agents of one run, and disturbs them in one way at a time.
type rendezvousWorkload struct {
	env    *workload.Env
	client *rpc.Client
	agents []*agent
	// dead is the agent whose death the cluster has not noticed yet, or nil.
	dead   *agent
	record rendezvousHistory
}

func newRendezvous(env *workload.Env) workload.Workload {
	return &rendezvousWorkload{env: env, client: rpc.NewClient(env, "rendezvous")}
}

func (w *rendezvousWorkload) Setup(context.Context) error { return nil }

// addAgents gives each agent a new node name, so the cause of a round's end names one agent.
func (w *rendezvousWorkload) addAgents(ctx context.Context, total int) {
	for random := w.client.Random; len(w.agents) < total; {
		name := fmt.Sprint("node-", len(w.record.Agents))
		record := &agentRecord{Node: node{name, random.Int63() | 1, 1 + random.Int63n(8)}}
		added := &agent{agentRecord: record, client: rpc.NewClient(w.env, name)}
		w.agents, w.record.Agents = append(w.agents, added), append(w.record.Agents, record)
		added.start(ctx)
	}
}

func (w *rendezvousWorkload) Run(ctx context.Context) {
	random := w.client.Random
	w.addAgents(ctx, nodesMax)
	for first := true; workload.Sleep(ctx, rpc.RetryPause); {
		index := random.Intn(len(w.agents))
		chosen := w.agents[index]
		number := chosen.seatedIn.Load()
		if number == 0 {
			continue
		}
		switch choice := random.Intn(4); {
		case first || choice < 2:
			w.kill(ctx, index)
		case choice == 2:
			w.leave(w.remove(index))
		default:
			w.fail(chosen, number)
		}
		first = false
		// The run sometimes has room for a newcomer, and sometimes a spare.
		w.addAgents(ctx, nodesMin+random.Intn(nodesMax-nodesMin+2))
		workload.Sleep(ctx, w.client.Between(0, 10*time.Second))
	}
	w.stopAgents()
}

func (w *rendezvousWorkload) stopAgents() {
	for _, each := range w.agents {
		each.stop()
	}
}

func (w *rendezvousWorkload) remove(index int) *agent {
	removed := w.agents[index]
	w.agents = append(w.agents[:index], w.agents[index+1:]...)
	removed.stop()
	return removed
}

func (w *rendezvousWorkload) fail(culprit *agent, number int64) {
	w.record.Requests = append(w.record.Requests, endRequest{w.env.Timeline.Now(), number, endFailed, culprit.Node.Name})
	w.client.Write(func(ctx context.Context) error {
		return rpc.Invoke(ctx, w.client.Conn(), rendezvousMethods+"Fail", failRequest{rendezvousRun, culprit.Node.Name, number, ""}, nil)
	})
}

// leave tries once. If that fails, the stopped agent is lost.
func (w *rendezvousWorkload) leave(stopped *agent) {
	w.record.Requests = append(w.record.Requests, endRequest{At: w.env.Timeline.Now(), Kind: endLeft, Node: stopped.Node.Name})
	w.client.Write(func(ctx context.Context) error {
		return rpc.Invoke(ctx, w.client.Conn(), rendezvousMethods+"Leave", leaveRequest{rendezvousRun, stopped.Node.Name}, nil)
	})
}

func (w *rendezvousWorkload) kill(ctx context.Context, index int) {
	// An agent that has only just got its seat has no confirmed call yet.
	workload.Sleep(ctx, contactInterval/2)
	before := probe(w.client)
	w.dead = w.remove(index)
	w.dead.Death = &death{At: w.env.Timeline.Now(), Term: before.Term, Disturbed: !w.dead.confirmed}
	w.followDeath(ctx)
}

// followDeath polls until the dead agent is absent.
func (w *rendezvousWorkload) followDeath(ctx context.Context) {
	for w.dead != nil && workload.Sleep(ctx, deathPollInterval) {
		death, endpoint := w.dead.Death, w.dead.client.Endpoint
		written := probe(w.dead.client)
		run, read := w.dead.describe()
		death.Disturbed = death.Disturbed || written.Term != death.Term || read.Outcome != history.OK ||
			w.dead.client.Endpoint != endpoint
		if read.Outcome == history.OK && run.Own.State == 0 {
			death.Noticed, w.dead = read.End, nil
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
func (w *rendezvousWorkload) meetAgain(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, finalWaitMax)
	defer cancel()
	for len(w.agents) > 0 {
		w.leave(w.remove(0))
	}
	w.addAgents(ctx, nodesMin)
	defer w.stopAgents()
	for workload.Sleep(ctx, rpc.RetryPause) {
		if number := w.agents[0].seatedIn.Load(); number != 0 && number == w.agents[1].seatedIn.Load() {
			return true
		}
	}
	return false
}

func (w *rendezvousWorkload) Check(ctx context.Context) []history.Verdict {
	limited, cancel := context.WithTimeout(ctx, finalWaitMax)
	defer cancel()
	w.followDeath(limited)
	w.record.Stuck = !w.meetAgain(ctx) && ctx.Err() == nil
	w.record.Faults = w.env.Timeline.Faults()
	return rules.SaveAndJudge(w.env, "rendezvous", &w.record, ctx.Err())
}

package training

import (
	"context"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

// rendezvousWorkload has three runs. In the first one agents die. That gives few rounds, because each new leader
// waits for a dead agent again. In the second one agents leave and workers fail.
// The agents of these two read all the time, and leave a member that does not answer reads. Those of the third run
// rely on their open call and the freeze deadline, as the client library does.
type rendezvousWorkload struct {
	env              *workload.Env
	deaths, restarts runDriver
	ranks            rankHistory
}

func newRendezvous(env *workload.Env) workload.Workload {
	driver := func(run string, kills bool) runDriver {
		return runDriver{env: env, client: rpc.NewClient(env, run), run: run, kills: kills}
	}
	return &rendezvousWorkload{env: env, deaths: driver("rendezvous-deaths", true), restarts: driver("rendezvous-restarts", false)}
}

func (w *rendezvousWorkload) Setup(context.Context) error { return nil }

func (w *rendezvousWorkload) Run(ctx context.Context) {
	var group rpc.Group
	group.Go(func() { w.deaths.drive(ctx) })
	group.Go(func() { w.ranks.Holdings = driveFreezingAgents(ctx, w.env, "rendezvous-ranks") })
	w.restarts.drive(ctx)
	group.Wait()
}

func (w *rendezvousWorkload) Check(ctx context.Context) []history.Verdict {
	w.restarts.finish(ctx)
	w.deaths.finish(ctx)
	w.ranks.Faults = w.env.Timeline.Faults()
	verdicts := rules.SaveAndJudge(w.env, "rendezvous", runHistories{&w.deaths.record, &w.restarts.record}, ctx.Err())
	return append(verdicts, rules.SaveAndJudge(w.env, "rendezvous-ranks", &w.ranks, nil)...)
}

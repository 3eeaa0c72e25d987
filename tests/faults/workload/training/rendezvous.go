package training

import (
	"context"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

// rendezvousWorkload has two runs. In the first one agents die. That gives few rounds, because each new leader
// waits for a dead agent again. In the second one agents leave and workers fail.
type rendezvousWorkload struct {
	env              *workload.Env
	deaths, restarts runDriver
}

func newRendezvous(env *workload.Env) workload.Workload {
	driver := func(run string, kills bool) runDriver {
		return runDriver{env: env, client: rpc.NewClient(env, run), run: run, kills: kills}
	}
	return &rendezvousWorkload{env, driver("rendezvous-deaths", true), driver("rendezvous-restarts", false)}
}

func (w *rendezvousWorkload) Setup(context.Context) error { return nil }

func (w *rendezvousWorkload) Run(ctx context.Context) {
	var group rpc.Group
	group.Go(func() { w.deaths.drive(ctx) })
	w.restarts.drive(ctx)
	group.Wait()
}

func (w *rendezvousWorkload) Check(ctx context.Context) []history.Verdict {
	w.restarts.finish(ctx)
	w.deaths.finish(ctx)
	return rules.SaveAndJudge(w.env, "rendezvous", runHistories{&w.deaths.record, &w.restarts.record}, ctx.Err())
}

package nemesis

import (
	"time"

	"rallypoint/faults/workload"
)

func jumpClock(f *fault) error {
	member := f.pickOne()
	limits := []time.Duration{time.Second, time.Minute, time.Hour}
	limit := limits[f.random.Intn(len(limits))]
	jump := between(f.random, -limit, limit)
	f.describe("%s by %v and back", member, jump)
	if err := member.Clock.Jump(jump); err != nil {
		return err
	}
	f.settle(member)
	<-f.ctx.Done()
	return member.Clock.Jump(-jump)
}

func driftClock(f *fault) error {
	member := f.pickOne()
	drift := (2*f.random.Float64() - 1) * workload.MaxClockDrift
	f.describe("%s by %+.0f %%", member, 100*drift)
	if err := member.Clock.SetDrift(drift); err != nil {
		return err
	}
	f.settle(member)
	<-f.ctx.Done()
	return member.Clock.SetDrift(0)
}

package keyspace

import (
	"context"
	"math"
	"math/rand"
	"sync"
	"time"

	"rallypoint/faults/workload"
)

const (
	// Clients start in bursts, so that their calls overlap even at a low rate.
	burstClients = 3
	burstSpread  = 2 * time.Millisecond
	// A client's next step follows at once and usually at another member, where a stale read is most likely.
	clientSteps = 2
	// openStepsMax bounds the steps that wait for one member; further ones are left out.
	// Porcupine's time is exponential in the number of overlapping calls.
	openStepsMax = 4
)

// client is what one step of a workload may use.
type client struct {
	env    *workload.Env
	member int
	burst  int
	random *rand.Rand
}

func (c client) oneIn(n int) bool { return c.random.Intn(n) == 0 }

// runClients calls step about rate times a second until ctx ends. No client waits for another one and
// no member is avoided, so an isolated member keeps getting calls and delays only these.
func runClients(ctx context.Context, env *workload.Env, name string, rate float64, step func(client)) {
	open := make([]chan struct{}, len(env.Endpoints))
	for member := range open {
		open[member] = make(chan struct{}, openStepsMax)
	}
	var running sync.WaitGroup
	run := func(c client) {
		defer running.Done()
		time.Sleep(time.Duration(c.random.Int63n(int64(burstSpread))))
		for i := 0; i < clientSteps && ctx.Err() == nil; i++ {
			c.member = c.random.Intn(len(open))
			select {
			case open[c.member] <- struct{}{}:
				step(c)
				<-open[c.member]
			default:
			}
		}
	}
	random := env.Random(name)
	callsPerBurst := int(math.Round(burstClients * clientSteps * env.Rate / rate))
	for burst := 0; ctx.Err() == nil; burst++ {
		running.Add(burstClients)
		for range burstClients {
			go run(client{env: env, burst: burst, random: rand.New(rand.NewSource(random.Int63()))})
		}
		env.Pause(ctx, random, callsPerBurst)
	}
	running.Wait()
}

// guard protects the fields of a workload that follow it while clients run.
type guard struct{ mutex sync.Mutex }

func (g *guard) locked(action func()) {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	action()
}

// noSetup is for workloads that start without keys.
type noSetup struct{}

func (noSetup) Setup(context.Context) error { return nil }

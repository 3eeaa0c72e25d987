// Package failover measures what clients see when the leader of three members fails.
// A client puts through the followers without waiting for answers. The time without writes is the longest gap
// between acknowledgements.
package failover

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/host/isolate"
	"rallypoint/faults/host/network"
)

// Fault names what happens to the leader.
type Fault string

// A short fault ends when a new leader has served a write. A long one lasts for longFault, while leases are renewed.
const (
	Kill       Fault = "kill"
	Partition  Fault = "partition"
	Freeze     Fault = "freeze"
	LongFreeze Fault = "long freeze"
	DiskStall  Fault = "disk stall"
)

const (
	longFault = 10 * time.Second
	// The old leader has this much time to do damage after a long fault.
	returnTime = 2 * time.Second
	// A trial begins when the term has not changed for this long.
	stableTime   = time.Second
	trialTimeout = 90 * time.Second
)

// Config describes the trials of one cluster.
type Config struct {
	Cluster cluster.Config
	Faults  []Fault
}

// Trial is the result of one fault.
type Trial struct {
	Fault Fault
	// Gap is the longest time without an acknowledged put through the followers, and GapAtLeader through the old leader.
	Gap, GapAtLeader time.Duration
	// Moved is the time until a put was acknowledged in a new term. It is 0 if none was during the fault.
	Moved time.Duration
	// Puts went through the followers, and PutsAtLeader through the leader that had the fault.
	Puts, PutsAtLeader Losses
	Leases             Losses
}

// Losses counts the keys that clients tried to write or to keep.
type Losses struct {
	Total, Missing int
	// Promised counts the missing keys whose put was acknowledged, or whose last confirmed renewal had not run out.
	Promised int
}

// Result holds the trials that were completed before the first error.
type Result struct {
	Trials []Trial
	Error  string
}

// Task runs one cluster in namespaces of its own.
var Task = isolate.Task[Config, Result]{Name: "failover", Function: measure}

func measure(config Config) (result Result) {
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	random := rand.New(rand.NewSource(config.Cluster.Seed))
	ctx, cancel := context.WithTimeout(context.Background(), trialTimeout)
	defer cancel()
	members, err := cluster.Start(ctx, config.Cluster)
	if err != nil {
		return Result{Error: err.Error()}
	}
	for number, fault := range config.Faults {
		// The random part spreads the faults over the time between two heartbeats.
		delay := time.Duration(100_000+random.Intn(100_000)) * time.Microsecond
		trial, err := runTrial(members, fault, delay, fmt.Sprintf("%d/", number))
		if err != nil {
			result.Error = fmt.Sprintf("trial %d (%s): %v", number, fault, err)
			break
		}
		log.Printf("%+v", trial)
		result.Trials = append(result.Trials, trial)
	}
	return result
}

type roles struct {
	cluster   *cluster.Cluster
	term      uint64
	leader    *cluster.Member
	followers []*cluster.Member
}

// awaitStableRoles waits out the previous trial, since a member that returns may cause another election.
func awaitStableRoles(ctx context.Context, members *cluster.Cluster) (roles, error) {
	for {
		for _, member := range members.Members {
			if err := member.AwaitWrite(ctx); err != nil {
				return roles{}, err
			}
		}
		before := members.Statuses()
		time.Sleep(stableTime)
		after := members.Statuses()
		leader := cluster.LeaderOf(after)
		found := roles{cluster: members, leader: leader, term: before[leader].GetRaftTerm()}
		for member, status := range after {
			if member != leader && status.RaftTerm == found.term {
				found.followers = append(found.followers, member)
			}
		}
		if leader != nil && len(found.followers) == len(members.Members)-1 {
			return found, nil
		}
	}
}

func (r roles) inject(fault Fault, delay time.Duration) (began time.Time, heal func()) {
	time.Sleep(delay)
	log.Printf("%s of %s in term %d", fault, r.leader, r.term)
	began = time.Now()
	switch fault {
	case Kill:
		return began, r.leader.Kill()
	case Partition:
		return began, r.cluster.Network.Cut(network.Around(r.leader.Host))
	case DiskStall:
		r.leader.Disk.SetStalled(true)
		return began, func() { r.leader.Disk.SetStalled(false) }
	default:
		return began, r.leader.Pause()
	}
}

func runTrial(members *cluster.Cluster, fault Fault, delay time.Duration, prefix string) (Trial, error) {
	ctx, cancel := context.WithTimeout(context.Background(), trialTimeout)
	defer cancel()
	stable, err := awaitStableRoles(ctx, members)
	if err != nil {
		return Trial{}, err
	}
	if fault == LongFreeze || fault == DiskStall {
		return stable.longTrial(ctx, fault, delay, prefix)
	}
	return stable.shortTrial(ctx, fault, delay, prefix)
}

func (r roles) shortTrial(ctx context.Context, fault Fault, delay time.Duration, prefix string) (Trial, error) {
	interval := putInterval
	if fault == Kill {
		interval = killPutInterval
	}
	writing, abandon := context.WithCancel(ctx)
	defer abandon()
	client := startWriter(writing, r.followers, prefix, interval, r.term)
	began, heal := r.inject(fault, delay)
	select {
	case <-client.newTerm:
	case <-ctx.Done():
		return Trial{}, fmt.Errorf("no new leader has served a write within %v", trialTimeout)
	}
	ended := time.Now()
	abandon()
	puts := client.finish()
	present, err := readKeys(ctx, r.followers[0], prefix)
	heal()
	return Trial{Fault: fault, Gap: longestGap(puts, began, ended), Moved: firstInNewTerm(puts, r.term, began, ended),
		Puts: lostPuts(puts, present)}, err
}

func (r roles) longTrial(ctx context.Context, fault Fault, delay time.Duration, prefix string) (Trial, error) {
	holder, err := startLeaseHolder(ctx, r.followers, prefix+"lease/")
	if err != nil {
		return Trial{}, err
	}
	client := startWriter(ctx, r.followers, prefix, putInterval, r.term)
	leadersClient := startWriter(ctx, []*cluster.Member{r.leader}, prefix+"leader/", leaderPutInterval, r.term)
	began, heal := r.inject(fault, delay)
	time.Sleep(longFault)
	ended := time.Now()
	client.stop()
	leadersClient.stop()
	heal()
	time.Sleep(returnTime)
	present, err := readKeys(ctx, r.followers[0], prefix)
	if err != nil {
		return Trial{}, err
	}
	leases := holder.losses(present, time.Now())
	puts, leadersPuts := client.finish(), leadersClient.finish()
	present, err = readKeys(ctx, r.followers[0], prefix)
	return Trial{Fault: fault, Gap: longestGap(puts, began, ended), Moved: firstInNewTerm(puts, r.term, began, ended),
		GapAtLeader: longestGap(leadersPuts, began, ended), Puts: lostPuts(puts, present),
		PutsAtLeader: lostPuts(leadersPuts, present), Leases: leases}, err
}

package runner

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	samplePeriod = 500 * time.Millisecond
	// A member that serves no write for this time without faults counts as broken.
	recoveryTimeout = 20 * time.Second
)

func (r *run) sample(ctx context.Context) {
	for workload.Sleep(ctx, samplePeriod) {
		sample := history.Sample{Time: r.env.Timeline.Now()}
		if r.lacksRoom() {
			r.lackedRoomAt.Store(int64(sample.Time))
		}
		statuses := r.cluster.Statuses()
		if leader := cluster.LeaderOf(statuses); leader != nil {
			sample.Leader, sample.Term = leader.Name, statuses[leader].RaftTerm
		}
		for _, member := range r.cluster.Hosts() {
			if bytes := member.MemoryBytes(); bytes > sample.MemoryBytes {
				sample.MemoryBytes = bytes
			}
			if bytes := member.Disk.UsedBytes(); bytes > sample.DiskBytes {
				sample.DiskBytes = bytes
			}
		}
		r.observed.Samples = append(r.observed.Samples, sample)
	}
}

func (r *run) awaitFirstWrite() recovery {
	start := r.env.Timeline.Now()
	allowance := r.spaceAllowance(start)
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout+allowance)
	defer cancel()
	cluster.Each(r.cluster.Members, func(member *cluster.Member) {
		if member.AwaitWrite(ctx) == nil {
			cancel()
		}
	})
	delay := r.env.Timeline.Now() - start
	log.Printf("waited %.3f s for the first write", delay.Seconds())
	return recovery{Time: start, FirstWrite: delay, SpaceAllowance: allowance}
}

// repairMembers waits for each member. It replaces the disk of one that is broken, so that the run can continue.
func (r *run) repairMembers() (failures []string, err error) {
	timeout := recoveryTimeout
	if r.lacksRoom() {
		timeout += freeingTime
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var mutex sync.Mutex
	var broken *cluster.Member
	cluster.Each(r.cluster.Members, func(member *cluster.Member) {
		if err := member.AwaitWrite(ctx); err != nil {
			mutex.Lock()
			defer mutex.Unlock()
			broken, failures = member, append(failures, err.Error())
		}
	})
	if broken == nil {
		return nil, r.cluster.RemoveSpare(ctx)
	}
	if len(failures) > 1 {
		return failures, fmt.Errorf("the cluster does not recover: %v", failures)
	}
	if err := broken.Disk.Export(fmt.Sprintf("%s/%s/disk-at-%.0f-s", r.env.Dir, broken, r.env.Timeline.Now().Seconds())); err != nil {
		return failures, err
	}
	ctx, cancel = context.WithTimeout(context.Background(), stageTimeout)
	defer cancel()
	return failures, r.cluster.Wipe(ctx, broken)
}

// compareHashes repeats its requests if a member is behind, or if a compaction arrives between them.
func (r *run) compareHashes() error {
	ctx, cancel := context.WithTimeout(context.Background(), stageTimeout)
	defer cancel()
	for {
		found, err := cluster.ReadHashes(ctx, r.cluster.Members)
		if err == nil {
			r.observed.Hashes = append(r.observed.Hashes, found)
			return nil
		}
		if !workload.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("cannot compare the members' hashes: %w", err)
		}
	}
}

package runner

import (
	"context"
	"fmt"
	"log"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/nemesis"
	"rallypoint/faults/workload"
)

const (
	resumeDelayMax = nemesis.ResumeDelayMax
	// The operator frees space if the cluster has not recovered after this time. If it did so after each episode,
	// the disks would never fill up.
	operatorPatience = 3 * time.Second
	// freeingTime covers operatorPatience, the deletes and the compaction.
	freeingTime = 5 * time.Second
	// A backup needs room, which members regain some time after a compaction. After so many tries, it counts as failed.
	maintenanceTriesMax = 5
	// An enlarged disk has room for two copies of the state and for the reserve.
	enlargementFactor = 3
)

// lacksRoom is true if one of the small disks is too full for a second copy of its files, which a snapshot may need.
func (r *run) lacksRoom() bool {
	for _, member := range r.cluster.Hosts() {
		if member.Disk.FreeBytes() < r.Cluster.DiskBytes/2 {
			return true
		}
	}
	return false
}

// spaceAllowance returns how much longer a recovery that began at the given time may take because of full disks.
func (r *run) spaceAllowance(start time.Duration) (allowance time.Duration) {
	if last := time.Duration(r.lackedRoomAt.Load()); last > 0 && last+resumeDelayMax > start {
		return freeingTime + resumeDelayMax
	}
	for _, fault := range r.env.Timeline.Faults() {
		if left := fault.End + resumeDelayMax - start; fault.Kind == nemesis.DiskFull && left > allowance {
			allowance = left
		}
	}
	return allowance
}

// assistRecovery stops the growth of the data, and frees space if necessary, until the returned function is called.
func (r *run) assistRecovery() (stop func()) {
	if r.filler == nil {
		return func() {}
	}
	r.filler.SetPaused(true)
	stopFreeing := repeatInBackground(operatorPatience, func(ctx context.Context) {
		if r.lacksRoom() {
			r.tryToFreeSpace(ctx)
		}
	})
	return func() {
		stopFreeing()
		r.filler.SetPaused(false)
	}
}

// assistRepair makes room for an exclusive fault that does not end, until the returned function is called.
// While one member or its data is gone, the quorum may need a follower that has no room for a snapshot.
// No delete can be committed then, so the operator must enlarge the disks.
func (r *run) assistRepair(injector *nemesis.Nemesis) (stop func()) {
	if r.filler == nil {
		return func() {}
	}
	var waited time.Duration
	stopHelping := repeatInBackground(time.Second, func(ctx context.Context) {
		if !injector.AwaitsRepair() {
			return
		}
		if waited += time.Second; waited < freeingTime || !r.lacksRoom() {
			return
		}
		limited, cancel := context.WithTimeout(ctx, workload.CallTimeout)
		defer cancel()
		if r.cluster.HasQuorum(limited) {
			r.tryToFreeSpace(limited)
		} else if injector.AwaitsRepair() {
			log.Printf("%.3f s: the disks are enlarged, because there is no quorum to free space", r.env.Timeline.Now().Seconds())
			r.resizeDisks(enlargementFactor * r.Cluster.DiskBytes)
			r.tryToFreeSpace(ctx)
		}
	})
	return func() {
		stopHelping()
		r.resizeDisks(r.Cluster.DiskBytes)
	}
}

func (r *run) resizeDisks(bytes int64) {
	for _, member := range r.cluster.Hosts() {
		member.Disk.SetSize(bytes)
	}
}

func (r *run) tryToFreeSpace(ctx context.Context) {
	if err := r.filler.FreeSpace(ctx); err != nil {
		log.Printf("the space is not freed yet: %v", err)
	}
}

// repeatInBackground pauses before each call. The returned function waits for the last one.
func repeatInBackground(pause time.Duration, action func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for workload.Sleep(ctx, pause) {
			action(ctx)
		}
	}()
	return func() {
		cancel()
		<-stopped
	}
}

// freeSpaceForGood makes room for the final checks, and demands that each member then serves a write.
func (r *run) freeSpaceForGood() error {
	if r.filler == nil {
		return nil
	}
	r.filler.SetPaused(true)
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout+freeingTime+resumeDelayMax)
	defer cancel()
	if err := r.filler.FreeSpace(ctx); err != nil {
		return fmt.Errorf("cannot free space on the healed cluster: %w", err)
	}
	return cluster.AwaitAll(ctx, r.cluster.Members, (*cluster.Member).AwaitWrite)
}

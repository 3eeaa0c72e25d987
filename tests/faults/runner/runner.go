// Package runner tests one server: it starts a cluster, runs workloads under faults, and collects the verdicts.
package runner

import (
	"context"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
	"rallypoint/faults/host/clock"
	"rallypoint/faults/host/isolate"
	"rallypoint/faults/nemesis"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/coordination"
	"rallypoint/faults/workload/keyspace"
	"rallypoint/faults/workload/service"
	"rallypoint/faults/workload/training"
)

const (
	// The start of the cluster, a repair and each final check may take this long.
	stageTimeout = 2 * time.Minute
	// The workloads continue after the last fault, so that leases can expire and deaths can be noticed.
	finalCalm = 10 * time.Second
	// One episode in so many is steady, beginning with the second.
	steadyEpisodePeriod = 4
	// With such a short log, members that were away often need a snapshot.
	snapshotOption = "--snapshot-count=100"
)

// Workloads lists all workloads.
var Workloads = concatenate(keyspace.Kinds, coordination.Kinds, training.Kinds, service.Kinds)

// Task runs one test in namespaces of its own.
var Task = isolate.Task[Config, history.Result]{Name: "faults", Function: test}

// Config describes the test of one server.
type Config struct {
	Cluster cluster.Config
	// No episode begins after this time.
	Duration          time.Duration
	Faults, Workloads map[string]bool
	Rate              float64
	// IgnoreSyncs makes the disks lose synced data, so that the test must fail.
	IgnoreSyncs bool
	// SkipService says why the service cannot be judged, or is empty. The peer gets the same, so that it meets the same faults.
	SkipService string
}

type run struct {
	Config
	cluster   *cluster.Cluster
	env       *workload.Env
	faults    []nemesis.Kind
	workloads []workload.Workload
	observed  observations
	result    history.Result
	// replacesCluster is true if one of the faults does so.
	replacesCluster bool
	// filler is nil unless one of the workloads fills the disks.
	filler workload.Filler
	// spreader is nil unless one of the workloads judges the service.
	spreader workload.Spreader
	// lackedRoomAt is the time of the last sample at which lacksRoom was true, or 0.
	lackedRoomAt atomic.Int64
}

func test(config Config) history.Result {
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	r := &run{Config: config}
	r.selectFaults()
	if err := r.start(); err != nil {
		return history.Result{Error: err.Error()}
	}
	stop := r.startClients()
	err := r.injectFaults()
	time.Sleep(finalCalm)
	stop()
	if err == nil {
		err = r.compareHashes()
	}
	if err != nil {
		r.result.Error = err.Error()
	}
	r.result.Duration, r.result.Samples = r.env.Timeline.Now(), r.observed.Samples
	r.result.Calls, r.result.Faults = r.env.Timeline.Calls(), r.env.Timeline.Faults()
	r.check()
	if !r.result.Passed() {
		r.keepData()
	}
	return r.result
}

func (r *run) selectFaults() {
	for _, kind := range nemesis.Kinds {
		switch {
		case !r.Faults[kind.Name]:
		case kind.NeedsClock && !clock.Supported():
			r.result.Skipped = append(r.result.Skipped, kind.Name+": it needs x86-64, Linux 5.19 and ptrace")
		case kind.Needs != "" && !r.Cluster.Server.APIs[kind.Needs]:
			r.result.Skipped = append(r.result.Skipped, fmt.Sprintf("%s: it needs the API %s", kind.Name, kind.Needs))
			r.faults = append(r.faults, kind.Skipped())
		case kind.Needs != "" && r.Cluster.OldBinary != "":
			r.result.Skipped = append(r.result.Skipped, kind.Name+": older releases do not survive it")
			r.faults = append(r.faults, kind.Skipped())
		default:
			r.faults = append(r.faults, kind)
			r.replacesCluster = r.replacesCluster || kind.ReplacesCluster
			r.Cluster.AllowJoin = r.Cluster.AllowJoin || kind.Needs == workload.Joining
			r.Cluster.Secure = r.Cluster.Secure || kind.NeedsSecurity
			r.Cluster.ClockFaults = r.Cluster.ClockFaults || kind.NeedsClock
		}
	}
}

func (r *run) start() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), stageTimeout)
	defer cancel()
	r.Cluster.Arguments = append([]string{snapshotOption}, r.Cluster.Arguments...)
	if r.cluster, err = cluster.Start(ctx, r.Cluster); err != nil {
		return err
	}
	r.env = &workload.Env{TLS: r.cluster.TLS, Timeline: history.NewTimeline(), Seed: r.Cluster.Seed, Dir: r.Cluster.Dir, Rate: r.Rate}
	r.env.DiskBytes = r.Cluster.DiskBytes
	log.Print("the cluster is ready; this is 0 s")
	for _, member := range r.cluster.Members {
		r.env.Endpoints = append(r.env.Endpoints, member.Endpoint)
		member.Disk.SetIgnoreSyncs(r.IgnoreSyncs)
	}
	for _, kind := range Workloads {
		switch {
		case !r.Workloads[kind.Name]:
		case !r.Cluster.Server.APIs[kind.Needs]:
			r.result.Skipped = append(r.result.Skipped, fmt.Sprintf("%s: it needs the API %s", kind.Name, kind.Needs))
		case kind.FillsDisks && r.Cluster.DiskBytes == 0:
			r.result.Skipped = append(r.result.Skipped, kind.Name+": it needs --disk-size")
		case kind.JudgesService && r.SkipService != "":
			r.result.Skipped = append(r.result.Skipped, kind.Name+": "+r.SkipService)
		case r.replacesCluster && !kind.FollowsClusterIDs:
			r.result.Skipped = append(r.result.Skipped, kind.Name+": it needs one cluster for the whole run")
		default:
			created := kind.New(r.env)
			if err := created.Setup(ctx); err != nil {
				return fmt.Errorf("cannot set up the workload %s: %w", kind.Name, err)
			}
			r.workloads = append(r.workloads, created)
			if kind.FillsDisks {
				r.filler = created.(workload.Filler)
			}
			if kind.JudgesService {
				r.spreader = created.(workload.Spreader)
			}
		}
	}
	return nil
}

func (r *run) startClients() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	launch := func(function func(context.Context)) {
		group.Go(func() {
			function(ctx)
		})
	}
	launch(r.sample)
	for _, each := range r.workloads {
		launch(each.Run)
	}
	return func() {
		cancel()
		group.Wait()
	}
}

func (r *run) injectFaults() (err error) {
	injector := nemesis.New(r.cluster, r.env, r.faults)
	for episode := 0; err == nil && (episode == 0 || r.env.Timeline.Now() < r.Duration); episode++ {
		time.Sleep(calmBefore(episode))
		var recovered recovery
		stopAssisting, stopRepairing := func() {}, r.assistRepair(injector)
		err = r.runEpisode(injector, episode, func() {
			stopAssisting = r.assistRecovery()
			recovered = r.awaitFirstWrite()
		})
		if err == nil {
			recovered.Failures, err = r.repairMembers()
		}
		if err == nil {
			r.env.Timeline.AddRecovery()
			err = r.compareHashes()
		}
		stopAssisting()
		stopRepairing()
		r.observed.Recoveries = append(r.observed.Recoveries, recovered)
	}
	if err == nil {
		err = r.freeSpaceForGood()
	}
	for try := 0; err == nil && (try == 0 || r.filler != nil && try < maintenanceTriesMax); try++ {
		err = injector.RepeatFailedRequests()
	}
	if r.Faults[nemesis.Overload] {
		r.observed.Floods = injector.Floods
		if err == nil {
			err = injector.ReadFloodedKeys()
		}
	}
	r.observed.Accesses = injector.Accesses
	r.observed.Hashes = append(r.observed.Hashes, injector.Hashes...)
	for _, requests := range injector.Requests {
		if requests.Attempts > 0 {
			r.observed.Requests = append(r.observed.Requests, *requests)
		}
	}
	return err
}

func (r *run) runEpisode(injector *nemesis.Nemesis, episode int, healed func()) error {
	if r.spreader == nil || !injector.HasSteadyKinds() || episode%steadyEpisodePeriod != 1 {
		return injector.RunEpisode(healed)
	}
	ctx, cancel := context.WithTimeout(context.Background(), stageTimeout)
	defer cancel()
	if err := r.spreader.Spread(ctx); err != nil {
		return fmt.Errorf("cannot open streams at each member of the healed cluster: %w", err)
	}
	defer healed()
	return injector.RunSteadyEpisode(r.Duration - r.env.Timeline.Now())
}

// calmBefore is sometimes long, because checkers of deadlines need periods in which the cluster works.
func calmBefore(episode int) time.Duration {
	if episode%8 == 0 {
		return 4 * time.Second
	}
	return 200 * time.Millisecond
}

func (r *run) check() {
	timeout := stageTimeout
	if r.result.Error != "" {
		timeout = workload.CallTimeout // The final reads probably fail, but the histories are still judged and saved.
	}
	for _, each := range r.workloads {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		for _, verdict := range each.Check(ctx) {
			r.result.Verdicts = append(r.result.Verdicts, requireCases(verdict, r.result.Duration))
		}
		cancel()
	}
	for _, member := range r.cluster.Hosts() {
		starts, exits := member.Exits()
		r.observed.Starts += starts
		r.observed.Exits = append(r.observed.Exits, exits...)
	}
	r.result.Verdicts = append(r.result.Verdicts, r.observed.check()...)
}

func (r *run) keepData() {
	if err := r.env.Save("cluster", r.observed); err != nil {
		log.Printf("cannot save the observations: %v", err)
	}
	if err := r.cluster.Export(); err != nil {
		log.Printf("cannot save the disks: %v", err)
	}
}

func concatenate(lists ...[]workload.Kind) (all []workload.Kind) {
	for _, list := range lists {
		all = append(all, list...)
	}
	return all
}

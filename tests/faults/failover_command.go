package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/failover"
)

const (
	trialsMax   = 100_000
	clustersMax = 32
)

type failoverOptions struct {
	options
	trials, longTrials, clusters int
}

func parseFailoverOptions(arguments []string) (parsed failoverOptions, err error) {
	flags := flag.NewFlagSet(program, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.IntVar(&parsed.trials, "trials", 100, "how often the leader is killed, partitioned and frozen")
	flags.IntVar(&parsed.longTrials, "long-trials", 12, "how often it is frozen for 10 s, and its disk stalled for 10 s")
	flags.IntVar(&parsed.clusters, "clusters", 4, "how many clusters share the trials and run at the same time")
	flags.StringVar(&parsed.binary, "binary", os.Getenv("RALLYPOINT_BINARY"), "the `path` of the server under test")
	flags.StringVar(&parsed.peer, "peer", "etcd", "the `path` of the server to compare with, or 'none'")
	flags.StringVar(&parsed.output, "output", "", "a new or empty `directory` for the logs (default: one in build/faults)")
	parsed.Cluster.Nodes, parsed.Cluster.Seed = 3, time.Now().UnixMicro()%1_000_000
	switch err = flags.Parse(arguments); {
	case err == flag.ErrHelp:
		fmt.Printf("usage: %s failover [OPTIONS]\n\n", program)
		flags.SetOutput(os.Stdout)
		flags.PrintDefaults()
	case err != nil:
		err = fmt.Errorf("%w; 'failover --help' lists the options", err)
	case flags.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q; 'failover --help' lists the options", flags.Arg(0))
	case parsed.trials < 0 || parsed.longTrials < 0 || parsed.trials+parsed.longTrials < 1 || parsed.trials+parsed.longTrials > trialsMax:
		err = fmt.Errorf("--trials is %d and --long-trials is %d; neither may be negative, and their sum must be from 1 to %d",
			parsed.trials, parsed.longTrials, trialsMax)
	case parsed.clusters < 1 || parsed.clusters > clustersMax:
		err = fmt.Errorf("--clusters is %d; it must be from 1 to %d", parsed.clusters, clustersMax)
	}
	return parsed, err
}

// measureFailover measures one server after the other, so that neither takes CPU time from the other.
func measureFailover(arguments []string) error {
	options, err := parseFailoverOptions(arguments)
	if err != nil {
		return err
	}
	configs, err := configure(&options.options)
	if err != nil {
		return err
	}
	var columns []failover.Column
	for _, config := range configs {
		fmt.Fprintf(os.Stderr, "Measuring %s. The logs are in %s.\n", config.Cluster.Server, options.output)
		var trials []failover.Trial
		if trials, err = runClusters(config.Cluster, options.shares()); err != nil {
			break
		}
		columns = append(columns, failover.Column{Server: config.Cluster.Server.String(), Trials: trials})
	}
	if len(columns) > 0 {
		fmt.Print(failover.Table(columns))
	}
	if err == nil && columns[0].HasLostData() {
		return errFailed
	}
	return err
}

// shares returns the faults of each cluster.
func (o failoverOptions) shares() [][]failover.Fault {
	shares, next := make([][]failover.Fault, o.clusters), 0
	add := func(count int, faults ...failover.Fault) {
		for ; count > 0; count-- {
			shares[next] = append(shares[next], faults...)
			next = (next + 1) % len(shares)
		}
	}
	add(o.trials, failover.Partition, failover.Freeze, failover.Kill)
	add(o.longTrials, failover.LongFreeze, failover.DiskStall)
	return shares
}

func runClusters(common cluster.Config, shares [][]failover.Fault) (trials []failover.Trial, err error) {
	var mutex sync.Mutex
	var group sync.WaitGroup
	for index, faults := range shares {
		config := failover.Config{Cluster: common, Faults: faults}
		config.Cluster.Dir = fmt.Sprintf("%s-%d", common.Dir, index+1)
		config.Cluster.Seed += int64(index)
		group.Go(func() {
			done, failure := runCluster(config)
			mutex.Lock()
			defer mutex.Unlock()
			trials = append(trials, done...)
			if failure != nil {
				err = fmt.Errorf("%w; see %s.log", failure, config.Cluster.Dir)
			}
		})
	}
	group.Wait()
	return trials, err
}

func runCluster(config failover.Config) ([]failover.Trial, error) {
	messages, err := os.Create(config.Cluster.Dir + ".log")
	if err != nil {
		return nil, err
	}
	defer messages.Close()
	result, err := failover.Task.Run(config, messages)
	if err == nil && result.Error != "" {
		err = errors.New(result.Error)
	}
	return result.Trials, err
}

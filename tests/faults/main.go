// This program tests clusters of any server with etcd's API under faults. README.md describes it.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/failover"
	"rallypoint/faults/history"
	"rallypoint/faults/report"
	"rallypoint/faults/runner"
)

var errFailed = errors.New("the server under test has failed")

func main() {
	runner.Task.Serve()
	failover.Task.Serve()
	command, arguments := testServers, os.Args[1:]
	if len(arguments) > 0 && arguments[0] == "failover" {
		command, arguments = measureFailover, arguments[1:]
	}
	err := command(arguments)
	if err == errFailed {
		os.Exit(1)
	}
	if err != nil && err != flag.ErrHelp {
		fmt.Fprintf(os.Stderr, "%s: %v\n", program, err)
		os.Exit(2)
	}
}

func testServers(arguments []string) error {
	options, err := parseOptions(arguments)
	if err != nil {
		return err
	}
	configs, err := configure(&options)
	if err != nil {
		return err
	}
	if err := runner.SelfTest(); err != nil {
		return err
	}
	fmt.Printf("All checkers have detected the errors in corrupted histories.\nSeed %d runs for %v with --threads %d. The logs are in %s.\n",
		options.Cluster.Seed, options.Duration, options.Cluster.Threads, options.output)
	results := make([]history.Result, len(configs))
	var group sync.WaitGroup
	for index := range configs {
		group.Add(1)
		go func(index int) {
			defer group.Done()
			results[index] = testServer(configs[index])
			results[index].Server, results[index].Command = configs[index].Cluster.Server.String(), options.command
		}(index)
	}
	group.Wait()
	for _, result := range results {
		printSummary(result)
	}
	reportPath := filepath.Join(options.output, "report.html")
	if err := report.Write(reportPath, results); err != nil {
		return fmt.Errorf("cannot write the report: %w", err)
	}
	fmt.Printf("Report: %s\n", reportPath)
	if !results[0].Passed() {
		fmt.Printf("Histories, logs and disks: %s\nTo repeat the run: %s\n", configs[0].Cluster.Dir, options.command)
		return errFailed
	}
	return nil
}

// configure creates the output directory. It returns the test of the server, followed by that of its peer.
func configure(options *options) ([]runner.Config, error) {
	var err error
	tested, peer := options.Config, options.Config
	if tested.Cluster.Server, err = cluster.Inspect(options.binary); err != nil {
		return nil, fmt.Errorf("--binary: %w; README.md says how to build it", err)
	}
	if tested.Cluster.OldBinary != "" {
		if _, err = cluster.Inspect(tested.Cluster.OldBinary); err != nil {
			return nil, fmt.Errorf("--old-binary: %w", err)
		}
	}
	if options.peer != "none" {
		if peer.Cluster.Server, err = cluster.Inspect(options.peer); err != nil {
			return nil, fmt.Errorf("--peer: %w; '--peer none' runs without one", err)
		}
	}
	if options.output == "" {
		options.output = fmt.Sprintf("build/faults/%s-seed-%d", time.Now().Format("20060102-150405"), options.Cluster.Seed)
	}
	if options.output, err = filepath.Abs(options.output); err != nil {
		return nil, err
	}
	if entries, _ := os.ReadDir(options.output); len(entries) > 0 {
		return nil, fmt.Errorf("%s is not empty; choose another --output", options.output)
	}
	tested.Cluster.Dir = filepath.Join(options.output, "server")
	configs := []runner.Config{tested}
	if options.peer != "none" {
		peer.Cluster.Dir, peer.Cluster.OldBinary = filepath.Join(options.output, "peer"), ""
		peer.Cluster.DiskBytes = 0 // etcd does not survive a disk that its own data fills.
		configs = append(configs, peer)
	}
	return configs, os.MkdirAll(options.output, 0o755)
}

func testServer(config runner.Config) history.Result {
	messages, err := os.Create(config.Cluster.Dir + ".log")
	if err != nil {
		return history.Result{Error: err.Error()}
	}
	defer messages.Close()
	result, err := runner.Task.Run(config, messages)
	if err != nil {
		result.Error = fmt.Sprintf("%v; see %s", err, messages.Name())
	}
	return result
}

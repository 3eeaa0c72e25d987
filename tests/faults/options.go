package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"

	"rallypoint/faults/nemesis"
	"rallypoint/faults/runner"
)

const (
	program    = "tests/faults/run"
	minutesMax = 24 * 60
	// A smaller disk is full from the start, and a member may not use more than the largest one.
	diskMiBMin, diskMiBMax = 80, 1024
)

// threadsBySeed makes the loops of a member share one thread for even seeds, and separates them for odd ones.
var threadsBySeed = [2]int{1, 4}

type options struct {
	runner.Config
	binary, peer, output string
	// command repeats the run.
	command string
}

// parseOptions returns flag.ErrHelp after it has printed the help.
func parseOptions(arguments []string) (parsed options, err error) {
	flags := flag.NewFlagSet(program, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	minutes := flags.Float64("minutes", 2, "how long faults are injected")
	faults := flags.String("faults", "all", "a `list` such as 'kill,disk-*', 'all,-bit-flip' or 'none'; 'all' leaves out 'refound-*'")
	workloads := flags.String("workload", "all", "a `list` of the same form")
	flags.IntVar(&parsed.Cluster.Nodes, "nodes", 3, "the number of members: 3 or 5")
	flags.Int64Var(&parsed.Cluster.Seed, "seed", 0, "chooses the faults and calls (default: a new one)")
	threads := flags.String("threads", os.Getenv("RALLYPOINT_THREADS"), "the members' --threads `N` (default: 1 for even seeds, 4 for odd ones)")
	flags.Float64Var(&parsed.Rate, "rate", 20, "calls per second of each workload")
	diskSize := flags.String("disk-size", "", "the `size` of each member's disk, such as 150MiB, which the workload 'large' fills")
	flags.StringVar(&parsed.binary, "binary", os.Getenv("RALLYPOINT_BINARY"), "the `path` of the server under test")
	flags.StringVar(&parsed.peer, "peer", "etcd", "the `path` of the server to compare with, or 'none'")
	flags.StringVar(&parsed.Cluster.OldBinary, "old-binary", "", "the `path` of a release that runs until the first fault 'upgrade'")
	flags.StringVar(&parsed.output, "output", "", "a new or empty `directory` for the results (default: one in build/faults)")
	flags.BoolVar(&parsed.IgnoreSyncs, "ignore-syncs", false, "lets power losses destroy synced data, to show that the test notices")
	switch err = flags.Parse(arguments); {
	case err == flag.ErrHelp:
		printHelp(flags)
		return parsed, err
	case err != nil:
		return parsed, fmt.Errorf("%w; --help lists the options", err)
	case flags.NArg() > 0:
		return parsed, fmt.Errorf("unexpected argument %q; separate the items of a list with commas", flags.Arg(0))
	case parsed.Cluster.Nodes != 3 && parsed.Cluster.Nodes != 5:
		return parsed, fmt.Errorf("--nodes is %d; it must be 3 or 5", parsed.Cluster.Nodes)
	case !(*minutes > 0 && *minutes <= minutesMax):
		return parsed, fmt.Errorf("--minutes is %v; it must be above 0 and at most %d", *minutes, minutesMax)
	case !(parsed.Rate > 0):
		return parsed, fmt.Errorf("--rate is %v; it must be above 0", parsed.Rate)
	case *diskSize != "" && parsed.Cluster.OldBinary != "":
		return parsed, fmt.Errorf("--disk-size is %s, but older releases stop on full disks; do not combine it with --old-binary", *diskSize)
	}
	if parsed.Cluster.DiskBytes, err = parseDiskSize(*diskSize); err != nil {
		return parsed, err
	}
	if parsed.Cluster.DiskBytes != 0 {
		parsed.SkipService = "with --disk-size, the disks of all members fill up"
	} else if parsed.Cluster.OldBinary != "" {
		parsed.SkipService = "older releases do not send clients away"
	}
	parsed.Duration = time.Duration(*minutes * float64(time.Minute))
	if parsed.Faults, err = selectNames("--faults", *faults, faultNames(), namesOutsideAll()...); err != nil {
		return parsed, err
	}
	if parsed.Workloads, err = selectNames("--workload", *workloads, workloadNames()); err != nil {
		return parsed, err
	}
	given := map[string]bool{}
	flags.Visit(func(option *flag.Flag) { given[option.Name] = true })
	if !given["seed"] {
		parsed.Cluster.Seed = time.Now().UnixMicro() % 1_000_000
	}
	if *threads == "" {
		*threads = strconv.Itoa(threadsBySeed[parsed.Cluster.Seed&1])
	}
	if parsed.Cluster.Threads, err = strconv.Atoi(*threads); err != nil || parsed.Cluster.Threads < 1 {
		return parsed, fmt.Errorf("--threads or RALLYPOINT_THREADS is %q; it must be a number above 0", *threads)
	}
	parsed.command = program
	flags.VisitAll(func(option *flag.Flag) {
		if option.Name == "seed" || option.Name == "binary" || option.Name == "threads" || given[option.Name] && option.Name != "output" {
			parsed.command += " --" + option.Name + "=" + quoteForShell(option.Value.String())
		}
	})
	return parsed, nil
}

// parseDiskSize returns 0 for an empty text.
func parseDiskSize(text string) (bytes int64, err error) {
	if text == "" {
		return 0, nil
	}
	count, err := strconv.ParseInt(strings.TrimSuffix(text, "MiB"), 10, 64)
	if err != nil || !strings.HasSuffix(text, "MiB") || count < diskMiBMin || count > diskMiBMax {
		return 0, fmt.Errorf("--disk-size is %q; it must be from %dMiB to %dMiB", text, diskMiBMin, diskMiBMax)
	}
	return count << 20, nil
}

func printHelp(flags *flag.FlagSet) {
	fmt.Printf("usage: %s [OPTIONS]           tests a cluster under faults\n", program)
	fmt.Printf("       %s failover [OPTIONS]  measures the time without writes\n\n", program)
	flags.SetOutput(os.Stdout)
	flags.PrintDefaults()
	fmt.Printf("\nfaults: %s\n\nworkloads: %s\n", strings.Join(faultNames(), ", "), strings.Join(workloadNames(), ", "))
}

// selectNames evaluates a list of patterns from left to right. A leading minus removes names.
// The word "all" stands for the known names without those in outsideAll.
func selectNames(option, list string, known []string, outsideAll ...string) (map[string]bool, error) {
	items := strings.Fields(strings.ToLower(strings.ReplaceAll(list, ",", " ")))
	if len(items) == 0 {
		return nil, fmt.Errorf("%s is empty; write 'none' if that is intended", option)
	}
	if strings.HasPrefix(items[0], "-") {
		items = append([]string{"all"}, items...)
	}
	selected, isOutside := map[string]bool{}, map[string]bool{}
	for _, name := range outsideAll {
		isOutside[name] = true
	}
	for _, item := range items {
		pattern := strings.TrimPrefix(item, "-")
		found := pattern == "none"
		for _, name := range known {
			if matches, _ := path.Match(pattern, name); matches || pattern == "all" && !isOutside[name] {
				selected[name], found = pattern == item, true
			}
		}
		if !found {
			return nil, fmt.Errorf("%s has the unknown name %q; choose from: %s", option, pattern, strings.Join(known, ", "))
		}
	}
	return selected, nil
}

func faultNames() (names []string) {
	for _, kind := range nemesis.Kinds {
		names = append(names, kind.Name)
	}
	return names
}

// namesOutsideAll returns the faults that would switch most workloads off.
func namesOutsideAll() (names []string) {
	for _, kind := range nemesis.Kinds {
		if kind.ReplacesCluster {
			names = append(names, kind.Name)
		}
	}
	return names
}

func workloadNames() (names []string) {
	for _, kind := range runner.Workloads {
		names = append(names, kind.Name)
	}
	return names
}

func quoteForShell(text string) string {
	if regexp.MustCompile(`^[\w./,-]+$`).MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

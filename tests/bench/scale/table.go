package main

// The table. Each work runs in a process of its own, so one that fails leaves nothing behind for the next.

import (
	"bufio"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"sort"
	"strconv"
	"strings"
	"syscall"
	"time"
)

type row struct {
	name, about string
	work, flags string
	count       int           // -n at full size
	time        time.Duration // -time at full size
	withoutEtcd bool
	isRepeated  bool              // -runs times for -seconds
	goals       map[string]string // by figure
}

const catchUpFlags = "-rate 1500 -rtt 30ms"

var overloadGoals = map[string]string{answeredShare: "70", "longest renewal, ms": "1000", "elections": "0",
	recoverySeconds: "1", "cancelled watchers": "0", "failures of quiet clients": "0", "p99 of quiet clients, ms": "250"}

var rows = []row{
	{name: "follower", about: "a follower returns after 30 s: 1 GB, 15 MB/s, round trips of 30 ms",
		work: "follower", flags: catchUpFlags, count: 100_000, time: 30 * time.Second},
	{name: "join", about: "a new member: 4 GB and the same load", work: "join", flags: catchUpFlags, count: 400_000},
	{name: "mix", about: "a model of Kubernetes on three members, as fast as they go", work: "mix", count: 1000,
		isRepeated: true,
		goals:      map[string]string{"writes/s": "3.6 times", "µs of CPU per write": "4.5 times", "peak disk over peak data in use": "1.6"}},
	{name: "open-2000", about: "the mix in an open loop, at 2,000 writes/s", work: "open", flags: "-rate 2000",
		count: 1000, isRepeated: true,
		goals: map[string]string{"p99, ms": "25", "p99.9, ms": "60", "µs of CPU per write": "350"}},
	{name: "open-5000", about: "the mix in an open loop, at 5,000 writes/s", work: "open", flags: "-rate 5000",
		count: 1000, isRepeated: true, goals: map[string]string{"p99, ms": "40"}},
	{name: "overload-cpu", about: "three times the capacity of members that share one core", work: "overload",
		count: 200, isRepeated: true, goals: overloadGoals},
	{name: "overload-disk", about: "three times the capacity of members with disks of 10 MB/s", work: "overload",
		flags: "-disk 10", count: 200, isRepeated: true, goals: overloadGoals},
	{name: "watchers", about: "a million watchers are created on 100 connections, and closed", work: "watchers",
		count: 1_000_000, goals: map[string]string{creationWait: "100", closingWait: "100", "elections": "0"}},
	{name: "small", about: "small calls from callers that share four connections", work: "small", flags: "-value 256",
		count: 10_000, time: 5 * time.Second},
	{name: "distant", about: "small puts with round trips of 0.5 ms and syncs of 2 ms", work: "small",
		flags: "-value 256 -rtt 500us -sync 2ms -calls put:1,put@2000,put:64", count: 10_000, time: 5 * time.Second,
		goals: map[string]string{"put at 2000 a second, median ms": "1.6 times", "put from 64, calls/s": "2.5 times"}},
	{name: "lasting", about: "the mix for 30 minutes, at 80 % of that rate", work: "mix", count: 1000,
		time: 30 * time.Minute, withoutEtcd: true,
		goals: map[string]string{"write stalls": "0", "elections": "0",
			"peak heap, second half over first": "1", "peak disk, second half over first": "1"}},
	{name: "rewrite", about: "2 GB are rewritten and compacted three times", work: "rewrite",
		flags: "-value 20000 -periods 3 -options=--memory-bytes=1073741824", count: 100_000, withoutEtcd: true,
		goals: map[string]string{"write stalls": "0"}},
	{name: "cold", about: "watched updates of uncached values, on a disk of 1 ms", work: "cold", count: 100_000,
		withoutEtcd: true,
		goals:       map[string]string{"reads of the node thread per update": "0"}},
	{name: "list", about: "a page of 200,000 keys while others create keys", work: "list", flags: "-value 100",
		count: 200_000, goals: map[string]string{"times the CPU without new keys": "2"}},
	{name: "history", about: "2 million old revisions", work: "history", flags: "-value 100 -periods 5",
		count: 400_000, time: 15 * time.Second,
		goals: map[string]string{"bytes of heap per old revision": "32"}},
	{name: "large", about: "30 GB of 10 KB values on one member", work: "large", count: 3_000_000, withoutEtcd: true,
		goals: map[string]string{"peak heap of the load, MB": "1611", "heap after the start, MB": "1611",
			"seconds of a start": "10"}},
	{name: "keys", about: "small calls among a million keys, from 64 callers", work: "calls", flags: "-value 256",
		count: 1_000_000, time: 10 * time.Second,
		goals: map[string]string{"gets/s": "3 times", "packed gets/s": "3 times"}},
	{name: "threads", about: "--threads 8, with one thread as the peer", work: "calls", flags: "-value 256",
		count: 10_000, time: 10 * time.Second, withoutEtcd: true},
}

type figures struct {
	names     []string
	values    map[string]float64
	hasFailed bool
}

type table struct {
	rallypoint, earlier, etcd, logs string
	runs, seconds                   int
	size                            float64
	lastingRate                     int
	signals                         chan os.Signal
	lines                           []string
	hasFailed                       bool
}

func runTable(arguments []string) (exitStatus int) {
	t := table{signals: make(chan os.Signal, 1)}
	chosen, err := t.parse(arguments)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	signal.Notify(t.signals, syscall.SIGINT, syscall.SIGTERM)
	for _, r := range chosen {
		t.measure(r)
	}
	t.print()
	if t.hasFailed {
		return 1
	}
	return 0
}

func (t *table) parse(arguments []string) (chosen []row, err error) {
	flags := flag.NewFlagSet("table", flag.ExitOnError)
	flags.StringVar(&t.rallypoint, "rallypoint", os.Getenv("RALLYPOINT_BINARY"), "the server")
	flags.StringVar(&t.etcd, "etcd", "", "etcd's server; without it, the table has no ratios")
	flags.StringVar(&t.earlier, "earlier", "", "the server of an earlier release, for a further column")
	flags.IntVar(&t.runs, "runs", 3, "the rows mix, open-* and overload-* show the medians of so many runs")
	flags.IntVar(&t.seconds, "seconds", 60, "the length of each of those runs")
	flags.StringVar(&t.logs, "logs", "", "a file to which the members' logs are appended")
	flags.Float64Var(&t.size, "size", 1, "multiplies the data and the times; the goals are for 1")
	flags.IntVar(&t.lastingRate, "rate", 0, "writes/s of the row 'lasting'; without it, the row 'mix' runs first")
	flags.Usage = func() {
		fmt.Println("usage: tests/bench/run scale [flags] [ROW]...\nAll rows take about two hours, and 35 GB below $TMPDIR.")
		for _, r := range rows {
			fmt.Printf("  %-13s %s\n", r.name, r.about)
		}
		flags.PrintDefaults()
	}
	if err := flags.Parse(arguments); err != nil {
		return nil, err
	}
	if t.rallypoint == "" {
		return nil, fmt.Errorf("name the server with -rallypoint or RALLYPOINT_BINARY")
	}
	if t.runs < 1 || t.seconds < 1 {
		return nil, fmt.Errorf("-runs is %d and -seconds is %d; both must be at least 1", t.runs, t.seconds)
	}
	wanted := map[string]bool{}
	for _, name := range flags.Args() {
		wanted[name] = true
	}
	if wanted["lasting"] && t.lastingRate == 0 {
		wanted["mix"] = true
	}
	for _, r := range rows {
		if flags.NArg() == 0 || wanted[r.name] {
			chosen = append(chosen, r)
		}
		delete(wanted, r.name)
	}
	for name := range wanted {
		return nil, fmt.Errorf("there is no row %q; --help lists them, and flags come first", name)
	}
	return chosen, nil
}

// runInTurn runs the row once on each server.
func (t *table) runInTurn(r row) (ours, earlier, peer figures) {
	var more []string
	switch {
	case r.name == "threads":
		more, peer = []string{"-options=--threads=8"}, t.run(r, t.rallypoint, "-options=--threads=1")
	case r.name == "lasting" && t.lastingRate == 0:
		return figures{hasFailed: true}, earlier, peer // The mix has given no rate.
	case r.name == "lasting":
		more = []string{fmt.Sprint("-rate=", t.lastingRate)}
	}
	ours = t.run(r, t.rallypoint, more...)
	if t.earlier != "" {
		earlier = t.run(r, t.earlier, more...)
	}
	if t.etcd != "" && !r.withoutEtcd {
		peer = t.run(r, t.etcd)
	}
	return ours, earlier, peer
}

func (t *table) measure(r row) {
	runs := 1
	if r.isRepeated {
		runs, r.time = t.runs, time.Duration(t.seconds)*time.Second
		r.about += fmt.Sprintf(" (%d × %d s)", t.runs, t.seconds)
	}
	ourRuns, earlierRuns, peerRuns := make([]figures, runs), make([]figures, runs), make([]figures, runs)
	for i := range ourRuns {
		ourRuns[i], earlierRuns[i], peerRuns[i] = t.runInTurn(r)
	}
	ours, earlier, peer := medians(ourRuns), medians(earlierRuns), medians(peerRuns)
	if r.name == "mix" && t.lastingRate == 0 {
		t.lastingRate = int(0.8 * ours.values["writes/s"])
	}
	t.hasFailed = t.hasFailed || ours.hasFailed || earlier.hasFailed || peer.hasFailed
	t.addLine("**"+r.name+"**: "+r.about, ours.verdict(), earlier.verdict(), peer.verdict(), "", "")
	for _, name := range ours.names {
		t.addLine(name, ours.cell(name), earlier.cell(name), peer.cell(name), timesBetter(name, ours, peer), r.goals[name])
	}
}

// medians has failed if one of the runs has.
func medians(runs []figures) figures {
	result, all := figures{values: map[string]float64{}}, map[string][]float64{}
	for _, run := range runs {
		result.hasFailed = result.hasFailed || run.hasFailed
		for _, name := range run.names {
			if all[name] == nil {
				result.names = append(result.names, name)
			}
			all[name] = append(all[name], run.values[name])
		}
	}
	for name, values := range all {
		sort.Float64s(values)
		result.values[name] = (values[(len(values)-1)/2] + values[len(values)/2]) / 2
	}
	return result
}

// run shows the output of the work, and collects its figures.
func (t *table) run(r row, binary string, more ...string) figures {
	arguments := append([]string{r.work, binary, "-logs=" + t.logs,
		fmt.Sprint("-n=", int(math.Ceil(t.size*float64(r.count)))),
		fmt.Sprint("-time=", time.Duration(t.size*float64(r.time)))}, append(strings.Fields(r.flags), more...)...)
	fmt.Println("\n-- scale", strings.Join(arguments, " "))
	work := exec.Command("/proc/self/exe", arguments...)
	work.Stderr = os.Stderr
	output, err := work.StdoutPipe()
	must(err)
	must(work.Start())
	found, done := figures{values: map[string]float64{}}, make(chan struct{})
	go func() {
		defer close(done)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			fmt.Println(lines.Text())
			found.parse(lines.Text())
		}
	}()
	select {
	case <-done:
	case received := <-t.signals:
		_ = work.Process.Signal(received) // It may have ended already.
		<-done
		t.print()
		os.Exit(1)
	}
	found.hasFailed = work.Wait() != nil
	return found
}

func (f *figures) parse(line string) {
	name, text, _ := strings.Cut(line, ": ")
	if value, err := strconv.ParseFloat(text, 64); err == nil && strings.HasPrefix(name, figurePrefix) {
		name = name[len(figurePrefix):]
		f.names, f.values[name] = append(f.names, name), value
	}
}

func (f figures) verdict() string {
	if f.hasFailed {
		return "FAILED"
	}
	return ""
}

func (f figures) cell(name string) string {
	value, exists := f.values[name]
	switch {
	case !exists:
		return ""
	case math.IsInf(value, 1) && name == recoverySeconds:
		return "over " + formatted(recoveryMax.Seconds())
	case math.IsInf(value, 1):
		return "over " + formatted(patience.Seconds())
	}
	return formatted(value)
}

// timesBetter takes more as better for rates, and less for all other figures.
func timesBetter(name string, ours, peer figures) string {
	ratio := peer.values[name] / ours.values[name]
	if strings.Contains(name, "/s") || name == answeredShare {
		ratio = 1 / ratio
	}
	if !(ratio > 0) || math.IsInf(ratio, 0) {
		return ""
	}
	return formatted(ratio)
}

func (t *table) addLine(cells ...string) {
	t.lines = append(t.lines, "| "+strings.Join(cells, " | ")+" |")
}

func (t *table) print() {
	peer := "peer"
	if version, err := exec.Command(t.etcd, "--version").Output(); err == nil {
		peer, _, _ = strings.Cut(strings.Replace(string(version), " Version:", "", 1), "\n")
	}
	fmt.Printf("\n| figure | Rallypoint | earlier release | %s | times better | goal |\n|---|---|---|---|---|---|\n", peer)
	fmt.Println(strings.Join(t.lines, "\n"))
	if t.size != 1 {
		fmt.Printf("\nData and times were %g times those that the rows name.\n", t.size)
	}
	fmt.Println("\n`tests/bench/run peers` measures puts of 64 KB with a stock client.")
}

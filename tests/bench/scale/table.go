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
	goals       map[string]string // by figure
}

const catchUpFlags = "-rate 1500 -rtt 30ms"

var rows = []row{
	{name: "follower", about: "a follower returns after 30 s: 1 GB, 15 MB/s, round trips of 30 ms",
		work: "follower", flags: catchUpFlags, count: 100_000, time: 30 * time.Second,
		goals: map[string]string{"seconds to a linearizable read": "10"}},
	{name: "join", about: "a new member: 4 GB and the same load", work: "join", flags: catchUpFlags, count: 400_000,
		goals: map[string]string{"seconds to a linearizable read": "60"}},
	{name: "mix", about: "a model of Kubernetes on three members, as fast as they go", work: "mix", count: 1000,
		goals: map[string]string{"writes/s": "5.5 times", "µs of CPU per write": "7 times",
			"bytes written per byte": "2.3", "peak disk over peak data in use": "1.6"}},
	{name: "lasting", about: "the mix for 30 minutes, at 80 % of that rate", work: "mix", count: 1000,
		time: 30 * time.Minute, withoutEtcd: true,
		goals: map[string]string{"p99, ms": "50", "write stalls": "0", "elections": "0",
			"peak heap, second half over first": "1", "peak disk, second half over first": "1"}},
	{name: "rewrite", about: "2 GB are rewritten and compacted three times", work: "rewrite",
		flags: "-value 20000 -periods 3 -options=--memory-bytes=1073741824", count: 100_000, withoutEtcd: true,
		goals: map[string]string{"write stalls": "0"}},
	{name: "cold", about: "watched updates of uncached values, on a disk of 1 ms", work: "cold", count: 100_000,
		withoutEtcd: true,
		goals:       map[string]string{"watched updates/s": "10000", "reads of the node thread per update": "0"}},
	{name: "list", about: "a page of 200,000 keys while others create keys", work: "list", flags: "-value 100",
		count: 200_000, goals: map[string]string{"times the CPU without new keys": "2"}},
	{name: "history", about: "2 million old revisions", work: "history", flags: "-value 100 -periods 5",
		count: 400_000, time: 15 * time.Second,
		goals: map[string]string{"bytes of heap per old revision": "32", "compacted rows/s": "500000"}},
	{name: "large", about: "30 GB of 10 KB values on one member", work: "large", count: 3_000_000, withoutEtcd: true,
		goals: map[string]string{"peak heap of the load, MB": "1611", "heap after the start, MB": "1611",
			"seconds of a start": "10"}},
	{name: "keys", about: "small calls among a million keys, from 64 callers", work: "calls", flags: "-value 256",
		count: 1_000_000, time: 10 * time.Second,
		goals: map[string]string{"gets/s": "3 times", "packed gets/s": "3 times"}},
	{name: "threads", about: "--threads 8, with one thread as the peer", work: "calls", flags: "-value 256",
		count: 10_000, time: 10 * time.Second, withoutEtcd: true,
		goals: map[string]string{"µs of the leader per get": "0.77 times", "µs of the leader per put": "0.77 times",
			"µs of the leader per packed get": "0.77 times", "µs of the leader per packed put": "0.77 times"}},
}

type figures struct {
	names     []string
	values    map[string]float64
	hasFailed bool
}

type table struct {
	rallypoint, etcd, logs string
	size                   float64
	lastingRate            int
	signals                chan os.Signal
	lines                  []string
	hasFailed              bool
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
	flags.StringVar(&t.logs, "logs", "", "a file to which the members' logs are appended")
	flags.Float64Var(&t.size, "size", 1, "multiplies the data and the times; the goals are for 1")
	flags.IntVar(&t.lastingRate, "rate", 0, "writes/s of the row 'lasting'; without it, the row 'mix' runs first")
	flags.Usage = func() {
		fmt.Println("usage: tests/bench/run scale [flags] [ROW]...\nAll rows take over an hour, and 35 GB below $TMPDIR.")
		for _, r := range rows {
			fmt.Printf("  %-9s %s\n", r.name, r.about)
		}
		flags.PrintDefaults()
	}
	if err := flags.Parse(arguments); err != nil {
		return nil, err
	}
	if t.rallypoint == "" {
		return nil, fmt.Errorf("name the server with -rallypoint or RALLYPOINT_BINARY")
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

func (t *table) measure(r row) {
	var ours, peer figures
	switch {
	case r.name == "threads":
		ours, peer = t.run(r, t.rallypoint, "-options=--threads=8"), t.run(r, t.rallypoint, "-options=--threads=1")
	case r.name == "lasting" && t.lastingRate == 0:
		ours.hasFailed = true // The mix has given no rate.
	case r.name == "lasting":
		ours = t.run(r, t.rallypoint, fmt.Sprint("-rate=", t.lastingRate))
	default:
		ours = t.run(r, t.rallypoint)
	}
	if t.etcd != "" && !r.withoutEtcd {
		peer = t.run(r, t.etcd)
	}
	if r.name == "mix" && t.lastingRate == 0 {
		t.lastingRate = int(0.8 * ours.values["writes/s"])
	}
	t.hasFailed = t.hasFailed || ours.hasFailed || peer.hasFailed
	t.addLine("**"+r.name+"**: "+r.about, ours.verdict(), peer.verdict(), "", "")
	for _, name := range ours.names {
		t.addLine(name, ours.cell(name), peer.cell(name), timesBetter(name, ours, peer), r.goals[name])
	}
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
	case math.IsInf(value, 1):
		return "over " + formatted(patience.Seconds())
	}
	return formatted(value)
}

// timesBetter takes more as better for rates, and less for all other figures.
func timesBetter(name string, ours, peer figures) string {
	ratio := peer.values[name] / ours.values[name]
	if strings.Contains(name, "/s") {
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
	fmt.Printf("\n| figure | Rallypoint | %s | times better | goal |\n|---|---|---|---|---|\n", peer)
	fmt.Println(strings.Join(t.lines, "\n"))
	if t.size != 1 {
		fmt.Printf("\nData and times were %g times those that the rows name.\n", t.size)
	}
	fmt.Println("\n`tests/bench/run peers` measures puts of 64 KB with a stock client.")
}

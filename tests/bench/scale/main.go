// Command scale measures Rallypoint under lasting load and with large data, beside etcd.
//
//	scale table [-etcd BINARY] [flags] [ROW]...   measures rows of the table (table.go), and prints it
//	scale WORK BINARY [flags]                     runs one work on one server, with any sizes
//	scale samples FOLDER                          writes some values of the mix (objects.go)
//
// Each work starts its own members on free ports of loopback, with their data below $TMPDIR. Outside the mix,
// values are random bytes. Exit status 1: calls have failed, or a work has not ended.
package main

import (
	"flag"
	"fmt"
	"math/rand"
	"os"
	"os/signal"
	"runtime/debug"
	"sync"
	"syscall"
	"time"
)

var (
	options     = flag.String("options", "", "further options of the members")
	memberCount = flag.Int("members", 3, "mix, calls, small, open, overload, watchers: the size of the cluster")
	roundTrip   = flag.Duration("rtt", 0, "the round trip between members, once the data is loaded")
	count       = flag.Int("n", 1000, "keys; mix, open, overload: nodes; watchers: watchers")
	valueBytes  = flag.Int("value", 10000, "bytes of a pod or other value")
	periods     = flag.Int("periods", 10, "compaction periods, or updates per key")
	rate        = flag.Int("rate", 0, "writes a second; mix: 0 is as fast as the server goes; overload: the capacity, or 0 to measure it")
	diskRate    = flag.Float64("disk", 0, "overload: MB/s of each member's disk; with 0, the members share one core instead")
	syncTime    = flag.Duration("sync", 0, "small: each sync of a member takes so much longer, once the data is loaded")
	smallLoads  = flag.String("calls", "put:1,put:64,put:256,get:64", "small: the loads; put:64 has 64 callers, and put@2000 has 2,000 puts a second")
	duration    = flag.Duration("time", 0, "follower: its absence; mix: instead of -periods; calls, small: each kind; open, overload: the load")
	patience    = flag.Duration("wait", 3*time.Minute, "how long to wait for a member or a watcher")
	limit       = flag.Duration("limit", time.Hour, "ends a work that takes this much longer than -time")
	logsPath    = flag.String("logs", "", "a file to which the members' logs are appended")

	serverBinary, folder string
	exiting              sync.Mutex
)

var works = map[string]func(){
	"follower": returnFollower, "join": joinMember, "mix": runMix, "rewrite": rewriteAndCompact,
	"cold": updateColdValues, "list": listBesideCreations, "history": keepHistory, "large": loadAndRestart,
	"calls": makeSmallCalls, "open": runOpenMix, "overload": runOverload, "watchers": runWatcherBurst,
	"small": runSmallCalls,
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "table" {
		os.Exit(runTable(os.Args[2:]))
	}
	if len(os.Args) == 3 && os.Args[1] == "probe" {
		putUntilEndOfInput(os.Args[2])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "samples" {
		writeSamples(os.Args[2])
		return
	}
	if len(os.Args) < 3 || works[os.Args[1]] == nil {
		fmt.Println("usage: scale table --help")
		fmt.Println("       scale follower|join|mix|rewrite|cold|list|history|large|calls|open|overload|watchers|small BINARY [flags]")
		fmt.Println("       scale samples FOLDER")
		flag.PrintDefaults()
		os.Exit(2)
	}
	serverBinary = os.Args[2]
	must(flag.CommandLine.Parse(os.Args[3:]))
	debug.SetGCPercent(200)
	rand.New(rand.NewSource(1)).Read(noise)
	var err error
	folder, err = os.MkdirTemp("", "rallypoint-scale.")
	must(err)
	go exitOnSignalOrLimit()
	defer exitOnPanic()
	works[os.Args[1]]()
	if failed := failedCalls.Load(); failed > 0 {
		must(fmt.Errorf("%d calls have failed", failed))
	}
	exit(0)
}

func exitOnSignalOrLimit() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	signal.Ignore(syscall.SIGPIPE)
	select {
	case received := <-signals:
		must(fmt.Errorf("ended by a signal: %v", received))
	case <-time.After(*duration + *limit):
		must(fmt.Errorf("the work has not ended in %v; raise -limit", *duration+*limit))
	}
}

func exitOnPanic() {
	if reason := recover(); reason != nil {
		must(fmt.Errorf("%v\n%s", reason, debug.Stack()))
	}
}

// exit kills the members and deletes their data.
func exit(status int) {
	exiting.Lock()
	for _, m := range members {
		m.stop(syscall.SIGKILL)
	}
	if *logsPath != "" {
		if err := saveLogs(*logsPath); err != nil {
			fmt.Println(err)
		}
	}
	os.RemoveAll(folder)
	os.Exit(status)
}

func must(err error) {
	if err != nil {
		fmt.Println(err)
		exit(1)
	}
}

// figurePrefix marks the lines of a work that the table reads.
const figurePrefix = "= "

func report(name string, value float64) {
	fmt.Printf("%s%s: %s\n", figurePrefix, name, formatted(value))
}

func formatted(value float64) string {
	if value >= 100 {
		return fmt.Sprintf("%.0f", value)
	}
	return fmt.Sprintf("%.3g", value)
}

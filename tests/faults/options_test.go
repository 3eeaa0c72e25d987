package main

import (
	"strings"
	"testing"
	"time"

	"rallypoint/faults/history"
)

func TestListsSelectNames(t *testing.T) {
	known := []string{"kill", "disk-full", "disk-slow"}
	for list, expected := range map[string]string{
		"all":               "kill disk-full disk-slow",
		"none":              "",
		" Kill, disk-slow,": "kill disk-slow",
		"disk-*":            "disk-full disk-slow",
		"all,-disk-full":    "kill disk-slow",
		"-disk-*":           "kill",
	} {
		selected, err := selectNames("--faults", list, known)
		var names []string
		for _, name := range known {
			if selected[name] {
				names = append(names, name)
			}
		}
		if err != nil || strings.Join(names, " ") != expected {
			t.Errorf("%q selects %v with the error %v", list, names, err)
		}
	}
}

func TestFaultsThatReplaceTheClusterRunOnlyIfTheyAreNamed(t *testing.T) {
	for list, expected := range map[string]bool{"all": false, "-kill": false, "all,refound-*": true} {
		parsed, err := parseOptions([]string{"--faults", list})
		if err != nil || parsed.Faults["refound-restore"] != expected || !parsed.Faults["operator-clone"] {
			t.Errorf("%q selects %v with the error %v", list, parsed.Faults, err)
		}
	}
}

func TestErrorsNameTheWrongOption(t *testing.T) {
	for line, expected := range map[string]string{
		"--nodes 4":           "--nodes is 4",
		"--minutes NaN":       "--minutes is NaN",
		"--disk-size 150":     `--disk-size is "150"`,
		"--disk-size 1MiB":    `--disk-size is "1MiB"`,
		"--rate 0":            "--rate is 0",
		"--threads 0":         "--threads or RALLYPOINT_THREADS is",
		"--faults kil":        `unknown name "kil"`,
		"--faults kill pause": `unexpected argument "pause"`,
		"--workload=":         "--workload is empty",
	} {
		if _, err := parseOptions(strings.Fields(line)); err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%s gives the error %v", line, err)
		}
	}
}

func TestTheSeedChoosesTheThreadsUnlessTheyAreGiven(t *testing.T) {
	for _, row := range []struct {
		variable, line string
		expected       int
	}{{"", "--seed 2", 1}, {"", "--seed -3", 4}, {"8", "--seed 2", 8}, {"8", "--threads 2", 2}} {
		t.Setenv("RALLYPOINT_THREADS", row.variable)
		if parsed, err := parseOptions(strings.Fields(row.line)); err != nil || parsed.Cluster.Threads != row.expected {
			t.Errorf("%v gives %d threads and the error %v", row, parsed.Cluster.Threads, err)
		}
	}
}

func TestRepeatCommandIsQuotedAndUsesANewDirectory(t *testing.T) {
	t.Setenv("RALLYPOINT_THREADS", "")
	parsed, err := parseOptions([]string{"--binary", "/it's here", "--faults", "disk-*", "--seed", "7", "--output", "old"})
	if expected := program + ` --binary='/it'\''s here' --faults='disk-*' --seed=7 --threads=4`; err != nil || parsed.command != expected {
		t.Errorf("the command is %s, and the error is %v", parsed.command, err)
	}
}

func TestOverlappingFaultsCountOnce(t *testing.T) {
	faults := []history.Fault{{Start: 8, End: 9}, {Start: 2, End: 3}, {Start: 1, End: 4}, {Start: 3, End: 6}}
	if total := timeWithFaults(faults); total != time.Duration(6) {
		t.Errorf("the total is %v", total)
	}
}

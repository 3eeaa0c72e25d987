package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"rallypoint/faults/runner"
)

func TestMain(m *testing.M) {
	runner.Task.Serve()
	os.Exit(m.Run())
}

func TestRunFailsAndKeepsItsDataIfDisksIgnoreSyncs(t *testing.T) {
	if os.Geteuid() != 0 || os.Getenv("RALLYPOINT_BINARY") == "" {
		t.Skip("this test needs root and RALLYPOINT_BINARY")
	}
	output := t.TempDir()
	// With this seed, the first power loss hits all members.
	arguments := strings.Fields("--minutes 0.1 --seed 62 --peer none --workload set --faults power-loss --ignore-syncs --output")
	if err := testServers(append(arguments, output)); err != errFailed {
		t.Fatalf("the run ended with %v", err)
	}
	if page, err := os.ReadFile(filepath.Join(output, "report.html")); !strings.Contains(string(page), ", is lost") {
		t.Errorf("the report names no lost write (error: %v)", err)
	}
	for _, name := range []string{"set.json", "m1/log", "m1/disk/data"} {
		if _, err := os.Stat(filepath.Join(output, "server", name)); err != nil {
			t.Error(err)
		}
	}
}

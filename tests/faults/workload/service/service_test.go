package service

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"rallypoint/faults/history"
)

func TestCheckerRejectsCorruptedHistories(t *testing.T) {
	if err := selfTest(); err != nil {
		t.Error(err)
	}
}

func TestServiceIsJudgedOnlyWithASettledHealthyMajority(t *testing.T) {
	type faults = []history.Fault
	cut := func(pairs ...[2]int) history.Fault {
		fault := steadyFault(0, 40)
		fault.Steady.Cut = pairs
		return fault
	}
	frozen, full := steadyFault(0, 40, 1), steadyFault(0, 10, 1, 2)
	frozen.Steady.From, full.Steady.Aftermath = 12*time.Second, 15*time.Second
	for name, test := range map[string]struct {
		conditions
		expected string
	}{
		"no fault":                  {conditions{Members: 3}, "5-40"},
		"one of three":              {conditions{Members: 3, Faults: faults{steadyFault(10, 22, 1)}}, "5-10 15-22 27-40"},
		"two of three":              {conditions{Members: 3, Faults: faults{steadyFault(0, 30, 1), steadyFault(10, 20, 2)}}, "5-10 25-30 35-40"},
		"two of five":               {conditions{Members: 5, Faults: faults{steadyFault(0, 40, 1, 5)}}, "5-40"},
		"a fault that changes":      {conditions{Members: 3, Faults: faults{{End: 30 * time.Second}}}, "35-40"},
		"one cut link":              {conditions{Members: 3, Faults: faults{cut([2]int{1, 2})}}, "5-40"},
		"a cut between the healthy": {conditions{Members: 3, Faults: faults{cut([2]int{1, 2}), steadyFault(0, 40, 3)}}, ""},
		"a frozen member":           {conditions{Members: 3, Faults: faults{frozen}}, "17-40"},
		"full disks":                {conditions{Members: 3, Faults: faults{full}}, "25-40"},
		"full disks that recover":   {conditions{Members: 3, Faults: faults{full}, Recoveries: []time.Duration{0, 17 * time.Second}}, "17-40"},
	} {
		test.End = 40 * time.Second
		var found []string
		for _, judged := range test.periods() {
			found = append(found, fmt.Sprint(judged.From.Seconds(), "-", judged.To.Seconds()))
		}
		if strings.Join(found, " ") != test.expected {
			t.Errorf("%s: the periods are %v instead of %s", name, found, test.expected)
		}
	}
}

package main

import (
	"fmt"
	"sort"
	"time"

	"rallypoint/faults/history"
)

// The report has the other violations of a property.
const printedViolationsMax = 3

func printSummary(result history.Result) {
	outcome := "passed"
	if !result.Passed() {
		outcome = "FAILED"
	}
	answered, refused := 0, 0
	for _, call := range result.Calls {
		if call.Outcome == history.OK {
			answered++
		} else if call.Overloaded {
			refused++
		}
	}
	fmt.Printf("\n%s %s: %d faults during %.0f of %.0f s; %d of %d calls succeeded, %d refused for overload\n", result.Server, outcome,
		len(result.Faults), timeWithFaults(result.Faults).Seconds(), result.Duration.Seconds(), answered, len(result.Calls), refused)
	if result.Error != "" {
		fmt.Printf("  ABORTED    %s\n", result.Error)
	}
	for _, verdict := range result.Verdicts {
		printVerdict(verdict)
	}
	for _, skipped := range result.Skipped {
		fmt.Printf("  skipped    %s\n", skipped)
	}
}

func printVerdict(verdict history.Verdict) {
	switch {
	case len(verdict.Violations) > 0:
		fmt.Printf("  VIOLATED   %s (%d times; %d checked)\n", verdict.Property, len(verdict.Violations), verdict.Checked)
		for index := 0; index < len(verdict.Violations) && index < printedViolationsMax; index++ {
			fmt.Printf("             %s\n", verdict.Violations[index])
		}
	case verdict.Undecided != "":
		fmt.Printf("  UNDECIDED  %s: %s\n", verdict.Property, verdict.Undecided)
	case verdict.Checked == 0:
		fmt.Printf("  no cases   %s\n", verdict.Property)
	default:
		fmt.Printf("  ok         %s (%d checked)\n", verdict.Property, verdict.Checked)
	}
}

// timeWithFaults counts overlapping faults once.
func timeWithFaults(faults []history.Fault) (total time.Duration) {
	sorted := append([]history.Fault(nil), faults...)
	sort.Slice(sorted, func(i, j int) bool { return sorted[i].Start < sorted[j].Start })
	var counted time.Duration
	for _, fault := range sorted {
		if fault.Start > counted {
			counted = fault.Start
		}
		if fault.End > counted {
			total += fault.End - counted
			counted = fault.End
		}
	}
	return total
}

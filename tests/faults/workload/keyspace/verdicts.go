package keyspace

import (
	"fmt"
	"sort"
	"strings"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// violationsMax bounds the violations of a verdict. A last line says that there are more.
const violationsMax = 100

func violate(verdict *history.Verdict, format string, arguments ...any) {
	if len(verdict.Violations) < violationsMax {
		verdict.Violations = append(verdict.Violations, fmt.Sprintf(format, arguments...))
	} else if len(verdict.Violations) == violationsMax {
		verdict.Violations = append(verdict.Violations, "further violations are left out")
	}
}

// conclude saves a history. It adds an undecided verdict if that fails or if the final calls have failed.
func conclude(env *workload.Env, name string, recorded any, verdicts []history.Verdict, finalError error) []history.Verdict {
	for _, err := range []error{finalError, env.Save(name, recorded)} {
		if err != nil {
			verdicts = append(verdicts, history.Verdict{Property: "The history is complete", Undecided: err.Error()})
		}
	}
	return verdicts
}

func during(call history.Call) string {
	return fmt.Sprintf("from %.3f to %.3f s", call.Start.Seconds(), call.End.Seconds())
}

// revisionCall is a linearizable call with the revision of its answer.
type revisionCall struct {
	history.Call
	Member   int
	Revision int64
}

func (c revisionCall) String() string {
	return fmt.Sprintf("%s at endpoint %d with revision %d", during(c.Call), c.Member, c.Revision)
}

// checkRevisionOrder demands that a call sees the revision of each call that ended before it began,
// and that a write exceeds it. It sorts the calls.
func checkRevisionOrder(verdict *history.Verdict, calls []revisionCall) {
	ended := append([]revisionCall(nil), calls...)
	sort.Slice(ended, func(i, j int) bool { return ended[i].End < ended[j].End })
	sort.Slice(calls, func(i, j int) bool { return calls[i].Start < calls[j].Start })
	var newest revisionCall
	for _, call := range calls {
		for ; len(ended) > 0 && ended[0].End < call.Start; ended = ended[1:] {
			if ended[0].Revision > newest.Revision {
				newest = ended[0]
			}
		}
		if call.Write && call.Revision <= newest.Revision {
			violate(verdict, "the write %v reuses a revision: it follows the call %v", call, newest)
		} else if call.Revision < newest.Revision {
			violate(verdict, "the read %v is stale: it follows the call %v", call, newest)
		}
	}
}

// corruption changes a correct history. Some line "PROPERTY: VIOLATION" must then contain the expected text,
// so that one rule cannot hide that another one is broken.
type corruption[History any] struct {
	expected string
	apply    func(History)
}

func selfTest[History any](correct func() History, check func(History) []history.Verdict, corruptions []corruption[History]) error {
	for _, verdict := range check(correct()) {
		if len(verdict.Violations) > 0 || verdict.Undecided != "" || verdict.Checked == 0 {
			return fmt.Errorf("the checker does not accept a correct history: %+v", verdict)
		}
	}
	for index, corruption := range corruptions {
		corrupted, found := correct(), ""
		corruption.apply(corrupted)
		for _, verdict := range check(corrupted) {
			for _, violation := range verdict.Violations {
				found += verdict.Property + ": " + violation + "\n"
			}
		}
		if !strings.Contains(found, corruption.expected) {
			return fmt.Errorf("corruption %d: the checker reports %q instead of %q", index, found, corruption.expected)
		}
	}
	return nil
}

// readAt and writeAt return calls of half a second for the self-tests.
func readAt(second int) history.Call {
	start := time.Duration(second) * time.Second
	return history.Call{Start: start, End: start + time.Second/2}
}

func writeAt(second int, outcome history.Outcome) history.Call {
	call := readAt(second)
	call.Write, call.Outcome = true, outcome
	return call
}

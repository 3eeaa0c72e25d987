// Package rules has what the checkers of the packages coordination, training and service share.
package rules

import (
	"fmt"
	"strings"
	"sync"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// violationsMax bounds the violations of one verdict. Further ones are dropped.
const violationsMax = 200

// Violate adds a violation to the verdict.
func Violate(verdict *history.Verdict, format string, arguments ...any) {
	if len(verdict.Violations) < violationsMax {
		verdict.Violations = append(verdict.Violations, fmt.Sprintf(format, arguments...))
	}
}

// Record appends to a list that several clients share.
func Record[T any](mutex *sync.Mutex, list *[]T, item T) {
	mutex.Lock()
	defer mutex.Unlock()
	*list = append(*list, item)
}

// History is a record that can be checked without the cluster.
type History interface{ Judge() []history.Verdict }

// SaveAndJudge saves the history and returns its verdicts. The first one is undecided if the final calls
// have failed with finalError, or if the history cannot be saved.
func SaveAndJudge(env *workload.Env, name string, record History, finalError error) []history.Verdict {
	saveError := env.Save(name, record)
	verdicts := record.Judge()
	if finalError != nil {
		verdicts[0].Undecided = "the final calls failed: " + finalError.Error()
	} else if saveError != nil {
		verdicts[0].Undecided = "the history was not saved: " + saveError.Error()
	}
	return verdicts
}

// Case is one change of a correct history.
type Case[H History] struct {
	violation string
	change    func(H)
}

// Rejects expects a violation that contains the text.
func Rejects[H History](text string, change func(H)) Case[H] { return Case[H]{text, change} }

// Accepts expects that the history is still correct.
func Accepts[H History](change func(H)) Case[H] { return Case[H]{"", change} }

// SelfTest judges the correct history, and a new copy of it for each case.
func SelfTest[H History](correct func() H, cases ...Case[H]) error {
	for _, verdict := range correct().Judge() {
		if verdict.Checked == 0 || len(verdict.Violations) > 0 || verdict.Undecided != "" {
			return fmt.Errorf("the correct history got the verdict %+v", verdict)
		}
	}
	for index, test := range cases {
		changed := correct()
		test.change(changed)
		var found []string
		for _, verdict := range changed.Judge() {
			found = append(found, verdict.Violations...)
		}
		if (test.violation == "") != (found == nil) || !strings.Contains(strings.Join(found, "\n"), test.violation) {
			return fmt.Errorf("case %d expects the violation %q, but the checker found %q", index+1, test.violation, found)
		}
	}
	return nil
}

package training

import (
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

const (
	// fenced is the result of a call whose attempt is over.
	fenced = "(fenced)"
	// refused is the result of a write whose condition does not hold.
	refused = "(refused)"
	// searchTimeMax bounds Porcupine's search for one object. The verdict is undecided when it is reached.
	searchTimeMax = time.Minute
	never         = time.Duration(math.MaxInt64)
)

type operation struct {
	history.Call
	Object, Action string
	Value          int64  `json:",omitempty"`
	Expected       string `json:",omitempty"`
	// Keyed is true if the write has an idempotency key.
	Keyed  bool `json:",omitempty"`
	Result string
}

func reading(object, action string) operation { return operation{Object: object, Action: action} }

func writing(object, action string) operation {
	return operation{Write: true, Object: object, Action: action}
}

// text is the value for objects that hold text. Concatenated ones can be told apart.
func (o operation) text() string { return fmt.Sprint(o.Value, ";") }

func (o operation) String() string {
	if o.Outcome == history.Unknown {
		o.Result = "(no answer)"
	}
	return fmt.Sprintf("%s(%d %s) = %s", o.Action, o.Value, o.Expected, o.Result)
}

type attempt struct {
	Run           string
	Round, Number int64
	// End is the call that has ended the attempt.
	End        *history.Call
	Operations []operation
	usage      map[string]*usage
}

// model specifies the objects of a subject. Each one begins with the empty state.
type model struct {
	linearizable, fencing string
	step                  func(state string, request operation) (next, result string)
	needsAttempt          func(request operation) bool
}

type attemptHistory struct {
	Attempts []*attempt
	model    model
	// page is the file for the visualization of the first violation. It may be empty.
	page string
}

func (h *attemptHistory) Judge() []history.Verdict {
	linearizable := history.Verdict{Property: h.model.linearizable}
	fencing := history.Verdict{Property: h.model.fencing}
	for i, in := range h.Attempts {
		fencing.Checked++
		if i > 0 && in.Number <= h.Attempts[i-1].Number {
			rules.Violate(&fencing, "attempt %d follows attempt %d", in.Number, h.Attempts[i-1].Number)
		}
		over := h.checkFence(&fencing, in)
		byObject := map[string][]operation{}
		for _, done := range in.Operations {
			tooLate := done.Outcome == history.Unknown && done.Start > over && h.model.needsAttempt(done)
			if done.Result != fenced && !tooLate {
				byObject[done.Object] = append(byObject[done.Object], done)
			}
		}
		for _, operations := range byObject {
			if linearizable.Undecided == "" {
				h.checkObject(&linearizable, in, operations)
			}
		}
	}
	return []history.Verdict{linearizable, fencing}
}

// checkFence returns when a client first knew that the attempt was over.
func (h *attemptHistory) checkFence(verdict *history.Verdict, in *attempt) time.Duration {
	over := never
	if in.End != nil && in.End.Outcome == history.OK {
		over = in.End.End
	}
	for _, done := range in.Operations {
		if done.Result == fenced && done.End < over {
			over = done.End
		}
	}
	for _, done := range in.Operations {
		if done.Outcome != history.OK || !h.model.needsAttempt(done) {
			continue
		}
		verdict.Checked++
		if done.Result == fenced && (in.End == nil || done.End < in.End.Start) {
			rules.Violate(verdict, "attempt %d refused %v at %v, although nobody had ended it", in.Number, done, done.End)
		} else if done.Result != fenced && done.Start > over {
			rules.Violate(verdict, "attempt %d accepted %v at %v, although it was over at %v", in.Number, done, done.Start, over)
		}
	}
	return over
}

func (h *attemptHistory) checkObject(verdict *history.Verdict, in *attempt, operations []operation) {
	specification := porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, _ any) (bool, any) {
			done := input.(operation)
			next, result := h.model.step(state.(string), done)
			return done.Outcome == history.Unknown || result == done.Result, next
		},
		DescribeOperation: func(input, _ any) string { return fmt.Sprint(input) },
	}
	placed := inRows(operations)
	what := fmt.Sprintf("the %d operations on the %s of attempt %d, which begin at %v",
		len(placed), operations[0].Object, in.Number, operations[0].Start)
	switch porcupine.CheckOperationsTimeout(specification, placed, searchTimeMax) {
	case porcupine.Unknown:
		verdict.Undecided = "Porcupine did not finish " + what
		return
	case porcupine.Illegal:
		rules.Violate(verdict, "%s, have no legal order", what)
		if h.page != "" && verdict.Visualization == "" {
			_, orders := porcupine.CheckOperationsVerbose(specification, placed, searchTimeMax)
			if porcupine.VisualizePath(specification, orders, h.page) == nil {
				verdict.Visualization = h.page
			}
		}
	}
	verdict.Checked += len(placed)
}

// inRows sorts the operations and gives overlapping ones different rows of the visualization.
// An unknown write ends after all others, which includes that it has no effect.
func inRows(operations []operation) (placed []porcupine.Operation) {
	sort.Slice(operations, func(i, j int) bool { return operations[i].Start < operations[j].Start })
	freeFrom := map[int]time.Duration{}
	for _, done := range operations {
		if done.Outcome == history.Unknown {
			done.End = operations[len(operations)-1].Start + time.Second
		}
		row := 0
		for freeFrom[row] > done.Start {
			row++
		}
		freeFrom[row] = done.End + 1
		placed = append(placed, porcupine.Operation{ClientId: row, Input: done, Call: int64(done.Start), Return: int64(done.End)})
	}
	return placed
}

package keyspace

import (
	"fmt"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"

	"rallypoint/faults/history"
)

// searchTimeMax bounds Porcupine's search for one key. The verdict is undecided when it is reached.
const searchTimeMax = time.Minute

type registerAction string

const (
	actionRead  registerAction = "read"
	actionWrite registerAction = "write"
	actionSwap  registerAction = "swap"
	// actionMismatch is a swap whose compare failed. It returns the value that it found.
	actionMismatch registerAction = "mismatch"
)

type registerState struct {
	// Value is 0 for a missing key. No two writes have the same value.
	Value int
	// Revision is that of the write, or 0 if the answer does not tell it.
	Revision int64
}

type registerOperation struct {
	history.Call
	Member, Key int
	Action      registerAction
	// Expected is what a swap compares with. It comes from an earlier answer.
	Expected registerState
	// State is what the operation wrote or found.
	State registerState
}

func (o registerOperation) step(before registerState) (legal bool, after registerState) {
	untold := before.Revision == 0 || o.State.Revision == 0
	found := o.State.Value == before.Value && (untold || o.State.Revision == before.Revision)
	newer := untold || o.State.Revision > before.Revision
	switch o.Action {
	case actionWrite:
		return newer, o.State
	case actionSwap:
		return newer && o.Expected.Value == before.Value, o.State
	case actionMismatch:
		return found && o.Expected.Value != before.Value, before
	default:
		return found, o.State
	}
}

func (o registerOperation) String() string {
	text := fmt.Sprintf("endpoint %d: %s %d at revision %d", o.Member, o.Action, o.State.Value, o.State.Revision)
	if o.Action == actionSwap || o.Action == actionMismatch {
		text += fmt.Sprintf(", expecting %d", o.Expected.Value)
	}
	if o.Outcome == history.Unknown {
		text += " (no answer)"
	}
	return text
}

var registerModel = porcupine.Model{
	Init:              func() any { return registerState{} },
	Step:              func(state, input, _ any) (bool, any) { return input.(registerOperation).step(state.(registerState)) },
	DescribeOperation: func(input, _ any) string { return fmt.Sprint(input) },
	DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
}

// resolveUnknown removes the open-ended operations of one key, each of which would double the search.
// Values are unique and every answer names the value that it depends on. So a write whose value is in no
// answer can be left out, and any other took effect before the first such answer.
func resolveUnknown(operations []registerOperation) (resolved []registerOperation) {
	firstSeen := map[int]registerOperation{}
	for _, operation := range operations {
		first, seen := firstSeen[operation.State.Value]
		if operation.Outcome == history.OK && (!seen || operation.End < first.End) {
			firstSeen[operation.State.Value] = operation
		}
	}
	for _, operation := range operations {
		first, seen := firstSeen[operation.State.Value]
		if operation.Outcome == history.OK {
			resolved = append(resolved, operation)
		} else if operation.Outcome == history.Unknown && seen && first.End >= operation.Start {
			operation.End, operation.State = first.End, first.State
			resolved = append(resolved, operation)
		}
	}
	return resolved
}

// inRows sorts the operations and gives overlapping ones different rows of the visualization.
func inRows(operations []registerOperation) (placed []porcupine.Operation) {
	sort.Slice(operations, func(i, j int) bool { return operations[i].Start < operations[j].Start })
	freeFrom := map[int]time.Duration{}
	for _, operation := range operations {
		row := 0
		for freeFrom[row] > operation.Start {
			row++
		}
		freeFrom[row] = operation.End + 1
		placed = append(placed, porcupine.Operation{
			ClientId: row, Input: operation, Call: int64(operation.Start), Return: int64(operation.End)})
	}
	return placed
}

// checkRegisters draws the first key that is not linearizable into the file page, unless that is empty.
func checkRegisters(property string, operations []registerOperation, page string) history.Verdict {
	verdict := history.Verdict{Property: property}
	var byKey [][]registerOperation
	for _, operation := range operations {
		for len(byKey) <= operation.Key {
			byKey = append(byKey, nil)
		}
		byKey[operation.Key] = append(byKey[operation.Key], operation)
	}
	for key, ofKey := range byKey {
		placed := inRows(resolveUnknown(ofKey))
		switch porcupine.CheckOperationsTimeout(registerModel, placed, searchTimeMax) {
		case porcupine.Unknown:
			verdict.Undecided = fmt.Sprintf("Porcupine did not finish key %d in %v", key, searchTimeMax)
			return verdict
		case porcupine.Illegal:
			violate(&verdict, "the %d operations on key %d, which begin at %.3f s, have no legal order",
				len(placed), key, time.Duration(placed[0].Call).Seconds())
			if page != "" && verdict.Visualization == "" {
				_, orders := porcupine.CheckOperationsVerbose(registerModel, placed, searchTimeMax)
				if porcupine.VisualizePath(registerModel, orders, page) == nil {
					verdict.Visualization = page
				}
			}
		}
		verdict.Checked += len(placed)
	}
	return verdict
}

func correctRegisters() []registerOperation {
	return []registerOperation{
		0: {Call: writeAt(1, history.OK), Action: actionWrite, State: registerState{1, 10}},
		1: {Call: writeAt(2, history.Unknown), Action: actionWrite, State: registerState{Value: 2}},
		2: {Call: writeAt(2, history.Unknown), Action: actionWrite, State: registerState{Value: 3}},
		3: {Call: readAt(3), Action: actionRead, State: registerState{1, 10}},
		4: {Call: readAt(4), Action: actionRead, State: registerState{2, 11}},
		5: {Call: writeAt(5, history.OK), Action: actionSwap, Expected: registerState{2, 11}, State: registerState{4, 12}},
		6: {Call: writeAt(5, history.OK), Action: actionMismatch, Expected: registerState{2, 11}, State: registerState{4, 12}},
		7: {Call: readAt(6), Action: actionRead, State: registerState{4, 12}},
		8: {Call: writeAt(7, history.OK), Action: actionWrite, State: registerState{5, 14}},
		9: {Call: readAt(8), Action: actionRead, Key: 2},
	}
}

func selfTestRegisters() error {
	type operations = []registerOperation
	check := func(h operations) []history.Verdict { return []history.Verdict{checkRegisters("", h, "")} }
	const illegal = "no legal order"
	return selfTest(correctRegisters, check, []corruption[operations]{
		{illegal, func(h operations) { h[3].State = registerState{} }},      // A write is lost.
		{illegal, func(h operations) { h[7].State = h[4].State }},           // A read is stale.
		{illegal, func(h operations) { h[7].State = registerState{2, 13} }}, // A write is applied again later.
		{illegal, func(h operations) { h[7].State.Revision++ }},             // A write is applied twice in a row.
		{illegal, func(h operations) { h[7].State.Value = garbage }},
		{illegal, func(h operations) { h[1].Outcome = history.Failed }},
		{illegal, func(h operations) { h[1].Call = writeAt(5, history.Unknown) }}, // A read precedes its write.
		{illegal, func(h operations) { h[5].Expected = h[0].State }},              // A compare succeeds wrongly.
		{illegal, func(h operations) { h[6].State = h[6].Expected }},              // A compare fails wrongly.
		{illegal, func(h operations) { h[8].State.Revision = 12 }},
	})
}

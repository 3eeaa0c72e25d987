package keyspace

import (
	"rallypoint/faults/history"
	"rallypoint/faults/workload/keyspace/listappend"
)

type listHistory struct {
	Transactions []listappend.Transaction
	// NeedlessAborts are the transactions that were aborted although none of their lists had changed.
	NeedlessAborts []history.Call
}

func checkLists(h *listHistory) []history.Verdict {
	verdict := history.Verdict{Property: "Transactions are strictly serializable"}
	for _, transaction := range h.Transactions {
		if transaction.Outcome == history.OK {
			verdict.Checked++
		}
	}
	for _, anomaly := range listappend.Check(h.Transactions) {
		violate(&verdict, "%s", anomaly)
	}
	for _, call := range h.NeedlessAborts {
		violate(&verdict, "the transaction %s was aborted although its compares hold", during(call))
	}
	return []history.Verdict{verdict}
}

func correctLists() *listHistory {
	type steps = []listappend.Step
	add := func(key, element int) listappend.Step { return listappend.Step{Key: key, Element: element} }
	read := func(key int, list ...int) listappend.Step { return listappend.Step{Key: key, List: list} }
	return &listHistory{Transactions: []listappend.Transaction{
		0: {Call: writeAt(1, history.OK), Steps: steps{add(0, 1), add(1, 2)}},
		1: {Call: writeAt(0, history.Unknown), Steps: steps{add(0, 3), add(1, 4), add(1, 5)}},
		2: {Call: writeAt(2, history.OK), Steps: steps{read(2), add(3, 6), read(3, 6)}},
		3: {Call: writeAt(2, history.OK), Steps: steps{read(3, 6), add(2, 7)}},
		4: {Call: readAt(3), Steps: steps{read(0, 1, 3), read(1, 2, 4, 5)}},
		5: {Call: readAt(4), Steps: steps{read(2, 7), read(0, 1, 3)}},
	}}
}

func selfTestLists() error {
	reads := func(id, step int, list ...int) func(*listHistory) {
		return func(h *listHistory) { h.Transactions[id].Steps[step].List = list }
	}
	return selfTest(correctLists, checkLists, []corruption[*listHistory]{
		{"G0", reads(4, 1, 4, 5, 2)},
		{"G1a", func(h *listHistory) { h.Transactions[1].Outcome = history.Failed }},
		{"G1b", reads(4, 1, 2, 4)},
		{"G1c", reads(2, 0, 7)},
		{"G2", reads(3, 0)},                 // Write skew.
		{"G2", reads(4, 1, 2)},              // Only half of a transaction is applied.
		{"real-time cycle", reads(5, 0)},    // An append is lost.
		{"real-time cycle", reads(5, 1, 1)}, // A read is stale.
		{"compares hold", func(h *listHistory) { h.NeedlessAborts = []history.Call{{}} }},
		{"duplicate", reads(5, 0, 7, 7)},
		{"garbage", reads(5, 0, 7, 99)},
		{"incompatible order", reads(5, 1, 3)},
		{"internal", reads(2, 2)},
		{"split appends", reads(4, 1, 2, 5)},
	})
}

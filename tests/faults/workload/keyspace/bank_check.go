package keyspace

import "rallypoint/faults/history"

const (
	accounts       = 6
	openingBalance = 10
)

// Only statements from these sources may be out of date.
const (
	serializableRead = "serializable read"
	pastRead         = "read of the past"
)

// statement has all balances at one revision.
type statement struct {
	revisionCall
	Source   string
	Balances [accounts]int
}

// checkBank requires that every member had the accounts before the first statement was read.
func checkBank(statements []statement) []history.Verdict {
	verdict := history.Verdict{Property: "Every read of the bank shows the same total"}
	byRevision := map[int64]statement{}
	var linearizable []revisionCall
	for _, read := range statements {
		if read.Source != serializableRead && read.Source != pastRead {
			linearizable = append(linearizable, read.revisionCall)
		}
		verdict.Checked++
		total := 0
		for _, balance := range read.Balances {
			total += balance
			if balance < 0 {
				violate(&verdict, "the %s %v has a negative balance: %v", read.Source, read, read.Balances)
			}
		}
		if total != accounts*openingBalance {
			violate(&verdict, "the %s %v has a total of %d: %v", read.Source, read, total, read.Balances)
		} else if other, known := byRevision[read.Revision]; !known {
			byRevision[read.Revision] = read
		} else if other.Balances != read.Balances {
			violate(&verdict, "the %s %v has %v and contradicts the %s %v, which has %v",
				read.Source, read, read.Balances, other.Source, other, other.Balances)
		}
	}
	checkRevisionOrder(&verdict, linearizable)
	return []history.Verdict{verdict}
}

func correctBank() []statement {
	return []statement{
		{Revision: 5, Balances: [accounts]int{10, 10, 10, 10, 10, 10}},
		{Revision: 6, Balances: [accounts]int{0, 20, 10, 10, 10, 10}},
		{Call: readAt(1), Revision: 5, Source: serializableRead, Balances: [accounts]int{10, 10, 10, 10, 10, 10}},
	}
}

func selfTestBank() error {
	return selfTest(correctBank, checkBank, []corruption[[]statement]{
		{"total of 70", func(h []statement) { h[1].Balances[0] = 10 }},
		{"total of 0", func(h []statement) { h[2].Revision, h[2].Balances = 1, [accounts]int{} }},
		{"is stale", func(h []statement) { h[2].Source = "transaction" }},
		{"negative", func(h []statement) { h[1].Balances[0], h[1].Balances[1] = -1, 21 }},
		{"contradicts", func(h []statement) { h[1].Revision = 5 }},
	})
}

package listappend

import (
	"math/rand"
	"testing"
	"time"

	"rallypoint/faults/history"
)

// randomHistory executes transactions in turn and gives them overlapping times and all outcomes.
func randomHistory(random *rand.Rand, count int) (transactions []Transaction) {
	lists, element := map[int][]int{}, 0
	for id := range count {
		transaction := Transaction{Start: time.Duration(id - random.Intn(4)), End: time.Duration(id + random.Intn(4))}
		if random.Intn(3) == 0 {
			transaction.Outcome = history.Outcome(random.Intn(3))
		}
		applied := transaction.Outcome == history.OK || transaction.Outcome == history.Unknown && random.Intn(2) == 0
		for steps := 1 + random.Intn(3); steps > 0; steps-- {
			step := Step{Key: id/30 + random.Intn(2)}
			if random.Intn(2) == 0 {
				step.List = append(step.List, lists[step.Key]...)
			} else {
				element++
				step.Element = element
				if applied {
					lists[step.Key] = append(lists[step.Key], element)
				}
			}
			transaction.Steps = append(transaction.Steps, step)
		}
		transactions = append(transactions, transaction)
	}
	return transactions
}

func corrupt(random *rand.Rand, transaction *Transaction) {
	step := &transaction.Steps[random.Intn(len(transaction.Steps))]
	switch kind := random.Intn(6); {
	case kind == 0:
		transaction.Outcome = history.Outcome(random.Intn(3))
	case kind == 1:
		transaction.Start = time.Duration(random.Intn(8))
		transaction.End = transaction.Start
	case kind == 2:
		step.List = append(step.List, 1+random.Intn(5))
	case kind == 3:
		random.Shuffle(len(step.List), func(i, j int) { step.List[i], step.List[j] = step.List[j], step.List[i] })
	case len(step.List) > 0:
		position := random.Intn(len(step.List))
		step.List = append(step.List[:position], step.List[position+1:]...)
	}
}

// hasLegalOrder tries all orders of the transactions whose bits are not set in done.
func hasLegalOrder(transactions []Transaction, done int, lists [2][]int) bool {
	complete := true
	for id, next := range transactions {
		if done>>id&1 == 1 || next.Outcome == history.Failed {
			continue
		}
		complete = complete && next.Outcome != history.OK
		legal, after := true, lists
		for other, earlier := range transactions {
			legal = legal && (done>>other&1 == 1 || earlier.Outcome != history.OK || earlier.End >= next.Start)
		}
		for _, step := range next.Steps {
			if step.Element != 0 {
				after[step.Key] = append(after[step.Key], step.Element)
			} else if next.Outcome == history.OK {
				legal = legal && len(step.List) == len(after[step.Key]) && isPrefix(step.List, after[step.Key])
			}
		}
		if legal && hasLegalOrder(transactions, done|1<<id, after) {
			return true
		}
	}
	return complete
}

func TestCheckAgreesWithTryingAllOrders(t *testing.T) {
	random, cases := rand.New(rand.NewSource(1)), map[bool]int{}
	for range 30000 {
		transactions := randomHistory(random, 5)
		for changes := random.Intn(4); changes > 0; changes-- {
			corrupt(random, &transactions[random.Intn(len(transactions))])
		}
		legal := hasLegalOrder(transactions, 0, [2][]int{})
		if anomalies := Check(transactions); legal != (len(anomalies) == 0) {
			t.Fatalf("legal: %v, anomalies: %v, history: %+v", legal, anomalies, transactions)
		}
		cases[legal]++
	}
	if cases[true] < 1000 || cases[false] < 1000 {
		t.Errorf("too few histories are legal or illegal: %v", cases)
	}
}

func BenchmarkHourAtHundredTransactionsPerSecond(b *testing.B) {
	transactions := randomHistory(rand.New(rand.NewSource(1)), 360000)
	b.ResetTimer()
	for i := 0; i < b.N; i++ {
		if anomalies := Check(transactions); len(anomalies) > 0 {
			b.Fatal(anomalies[0])
		}
	}
}

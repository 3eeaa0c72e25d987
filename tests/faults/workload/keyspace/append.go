package keyspace

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/keyspace/listappend"
)

const (
	listKeys    folder = "append"
	activeLists        = 5
	// After so many commits the oldest active list is replaced, which keeps the lists short.
	commitsPerList      = 12
	transactionStepsMax = 4
)

// lists runs transactions that read lists and append to them. The API cannot append, so a client fetches
// the lists first, and its transaction commits only if those that it changes are still the same.
type lists struct {
	noSetup
	env *workload.Env
	guard
	history              listHistory
	lastElement, commits int
}

func newLists(env *workload.Env) workload.Workload { return &lists{env: env} }

func (l *lists) Run(ctx context.Context) { runClients(ctx, l.env, "append", l.env.Rate/2, l.step) }

func (l *lists) step(c client) {
	var first int
	l.locked(func() { first = l.commits / commitsPerList })
	// An isolated member answers a serializable read, so it gets the transaction too.
	_, fetched := c.get(&pb.RangeRequest{Key: listKeys.key(first), RangeEnd: listKeys.key(first + activeLists), Serializable: true})
	if fetched == nil {
		return
	}
	steps, request := l.plan(c, first, listKeys.byNumber(fetched))
	call, response := c.txn(request)
	if response != nil && !response.Succeeded {
		if comparesHold(request, response) {
			l.locked(func() { l.history.NeedlessAborts = append(l.history.NeedlessAborts, call) })
		}
		call.Outcome, response = history.Failed, nil
	}
	transaction := listappend.Transaction{Call: call}
	for index, ofOperation := range steps {
		for _, found := range rangeAt(response, index).GetKvs() {
			ofOperation[0].List = decodeList(found.Value)
		}
		transaction.Steps = append(transaction.Steps, ofOperation...)
	}
	l.locked(func() {
		l.history.Transactions = append(l.history.Transactions, transaction)
		if call.Write && call.Outcome == history.OK {
			l.commits++
		}
	})
}

// plan returns a request and the steps of each of its operations. A transaction may put a key only once,
// so two appends to a list share one put.
func (l *lists) plan(c client, first int, fetched map[int]*mvccpb.KeyValue) (steps [][]listappend.Step, request *pb.TxnRequest) {
	request = &pb.TxnRequest{}
	written := map[int]bool{}
	for count := 1 + c.random.Intn(transactionStepsMax); count > 0; count-- {
		key := first + c.random.Intn(activeLists)
		if written[key] || c.oneIn(2) {
			steps = append(steps, []listappend.Step{{Key: key}})
			request.Success = append(request.Success, rangeOp(listKeys.one(key)))
			continue
		}
		appends, value := make([]listappend.Step, 1+c.random.Intn(2)), string(fetched[key].GetValue())
		for i := range appends {
			l.locked(func() {
				l.lastElement++
				appends[i] = listappend.Step{Key: key, Element: l.lastElement}
			})
			value += fmt.Sprint(" ", appends[i].Element)
		}
		steps, written[key] = append(steps, appends), true
		request.Compare = append(request.Compare, modifiedAt(listKeys.key(key), fetched[key].GetModRevision()))
		request.Success = append(request.Success, putOp(listKeys.key(key), []byte(value)))
		request.Failure = append(request.Failure, rangeOp(listKeys.one(key)))
	}
	return steps, request
}

// comparesHold evaluates the compares of an aborted transaction with the keys that it has returned.
func comparesHold(request *pb.TxnRequest, response *pb.TxnResponse) bool {
	for index, compare := range request.Compare {
		if stateOf(rangeAt(response, index).GetKvs()...).Revision != compare.GetModRevision() {
			return false
		}
	}
	return true
}

func decodeList(value []byte) (list []int) {
	for field := range strings.FieldsSeq(string(value)) {
		list = append(list, decode(field))
	}
	return list
}

func (l *lists) Check(ctx context.Context) []history.Verdict {
	call, response, err := finalRead(ctx, l.env, listKeys)
	if err == nil {
		final, found := listappend.Transaction{Call: call}, listKeys.byNumber(response)
		for key := 0; key < l.commits/commitsPerList+activeLists; key++ {
			final.Steps = append(final.Steps, listappend.Step{Key: key, List: decodeList(found[key].GetValue())})
		}
		l.history.Transactions = append(l.history.Transactions, final)
	}
	return conclude(l.env, "append", l.history, checkLists(&l.history), err)
}

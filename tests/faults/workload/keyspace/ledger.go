package keyspace

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	ledgerKeys folder = "ledger"
	// The version of this key counts the entries.
	ledgerCounter = "ledger-counter"
	// entriesPerSecondMax keeps the ledger small, because nothing is deleted.
	entriesPerSecondMax = 10
)

// ledger writes numbered entries and notes which cluster has acknowledged each. It reads all entries once in
// each cluster that it meets, because that cluster may be gone at the end.
type ledger struct {
	env *workload.Env
	guard
	history ledgerHistory
	entries int
	wasRead map[uint64]bool
}

func newLedger(env *workload.Env) workload.Workload {
	return &ledger{env: env, wasRead: map[uint64]bool{}}
}

func (l *ledger) Setup(ctx context.Context) error {
	call, response, err := finalRead(ctx, l.env, ledgerKeys)
	if err == nil {
		l.history.First = response.Header.GetClusterId()
		l.recordRead(call, 0, response)
	}
	return err
}

func (l *ledger) Run(ctx context.Context) {
	runClients(ctx, l.env, "ledger", math.Min(l.env.Rate, entriesPerSecondMax), l.write)
}

func (l *ledger) write(c client) {
	var entry int
	l.locked(func() { entry, l.entries = l.entries, l.entries+1 })
	counter := []byte(ledgerCounter)
	call, response := c.txn(&pb.TxnRequest{Success: []*pb.RequestOp{
		putOp(ledgerKeys.key(entry), nil), putOp(counter, nil), rangeOp(&pb.RangeRequest{Key: counter})}})
	if response == nil {
		return
	}
	write := ledgerWrite{ledgerCall: answerOf(call, c.member, response.Header), Entry: entry}
	for _, found := range rangeAt(response, 2).GetKvs() {
		write.Position = found.Version
	}
	var wasRead bool
	l.locked(func() { l.history.Writes, wasRead = append(l.history.Writes, write), l.wasRead[write.Cluster] })
	if !wasRead {
		if call, response := c.get(ledgerKeys.all()); response != nil {
			l.recordRead(call, c.member, response)
		}
	}
}

func answerOf(call history.Call, member int, header *pb.ResponseHeader) ledgerCall {
	return ledgerCall{revisionCall{call, member, header.GetRevision()}, header.GetClusterId()}
}

func (l *ledger) recordRead(call history.Call, member int, response *pb.RangeResponse) {
	read := ledgerRead{answerOf(call, member, response.Header), map[int]bool{}}
	for _, found := range response.Kvs {
		read.Entries[ledgerKeys.number(found.Key)] = true
	}
	l.locked(func() { l.history.Reads, l.wasRead[read.Cluster] = append(l.history.Reads, read), true })
}

func (l *ledger) Check(ctx context.Context) []history.Verdict {
	call, response, err := finalRead(ctx, l.env, ledgerKeys)
	if err == nil {
		l.recordRead(call, 0, response)
	}
	l.history.Refoundings = l.env.Timeline.Refoundings()
	return conclude(l.env, "ledger", l.history, checkLedger(&l.history), err)
}

package keyspace

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	watchedKeys     folder = "watch"
	receiptKeys     folder = "watch-receipt"
	watchedKeyCount        = 4
	watchClients           = 4
	// Each write becomes about ten recorded events, so their rate is bounded.
	watchWritesPerSecondMax = 10
	receiptsDeletedMax      = 4
	// catchUpTimeMax is how long the watchers may take to get the last writes from the healed cluster.
	catchUpTimeMax = 30 * time.Second
)

// watches changes a few keys while clients watch them. Each write also puts a receipt, a key of its own
// that stays unless the write is acknowledged. So the revision of every applied write is known at the end,
// without trusting any watch and in spite of compaction.
type watches struct {
	noSetup
	env          *workload.Env
	clients      []*watchClient
	stopWatching func()
	guard
	history       watchHistory
	spareReceipts []int
}

func newWatches(env *workload.Env) workload.Workload { return &watches{env: env} }

// Run leaves the watchers open, so that Check notices one that a fault has stopped for good.
func (w *watches) Run(ctx context.Context) {
	watching, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.stopWatching = func() {
		cancel()
		running.Wait()
	}
	for i := range watchClients {
		watcher := newWatchClient(client{env: w.env, random: w.env.Random(fmt.Sprint("watcher", i))}, i%2 == 0)
		w.clients = append(w.clients, watcher)
		running.Go(func() {
			watcher.run(watching)
		})
	}
	runClients(ctx, w.env, "watch", math.Min(w.env.Rate, watchWritesPerSecondMax), func(c client) { w.write(c) })
}

// write returns the revision of the write, or 0 without an answer.
func (w *watches) write(c client) int64 {
	var id int
	var receipts []int
	w.locked(func() {
		id = len(w.history.Writes)
		w.history.Writes = append(w.history.Writes, watchedWrite{})
		for ; len(w.spareReceipts) > 0 && len(receipts) < receiptsDeletedMax; w.spareReceipts = w.spareReceipts[1:] {
			receipts = append(receipts, w.spareReceipts[0])
		}
	})
	var write watchedWrite
	operations := []*pb.RequestOp{putOp(receiptKeys.key(id), nil)}
	for _, key := range c.random.Perm(watchedKeyCount)[:1+c.random.Intn(watchedKeyCount-1)] {
		if c.oneIn(3) {
			write.Deletes, operations = append(write.Deletes, key), append(operations, deleteOp(watchedKeys.key(key)))
		} else {
			write.Puts, operations = append(write.Puts, key), append(operations, putOp(watchedKeys.key(key), encode(id)))
		}
	}
	for _, receipt := range receipts {
		operations = append(operations, deleteOp(receiptKeys.key(receipt)))
	}
	_, response := c.txn(&pb.TxnRequest{Success: operations})
	if response != nil {
		write.Revision, receipts = response.Header.GetRevision(), []int{id}
	}
	w.locked(func() { w.history.Writes[id], w.spareReceipts = write, append(w.spareReceipts, receipts...) })
	return write.Revision
}

// awaitWatchers writes until every watcher has got an event from the healed cluster.
func (w *watches) awaitWatchers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeMax)
	defer cancel()
	// After so many writes, it is practically certain that each filter has let an event pass.
	const conclusiveWrites = 100
	writer, behind := client{env: w.env, random: w.env.Random("last writes")}, w.clients
	var revisions []int64
	for len(behind) > 0 && workload.Sleep(ctx, 50*time.Millisecond) {
		revision := w.write(writer)
		if revision == 0 {
			writer.member = (writer.member + 1) % len(w.env.Endpoints)
			continue
		}
		revisions, behind = append(revisions, revision), nil
		for _, watcher := range w.clients {
			if !watcher.hasReached(revisions[0]) {
				behind = append(behind, watcher)
			}
		}
	}
	w.stopWatching()
	if len(behind) > 0 && len(revisions) < conclusiveWrites {
		return errors.New("the healed cluster took too few writes to tell whether all watchers still get events")
	}
	for _, watcher := range behind {
		// A member that no longer belongs to the cluster owes no events.
		if _, response := watcher.get(watchedKeys.one(0)); response != nil {
			w.history.StalledAt = append(w.history.StalledAt, watcher.member)
		}
	}
	return nil
}

func (w *watches) Check(ctx context.Context) []history.Verdict {
	awaitError := w.awaitWatchers(ctx)
	for _, watcher := range w.clients {
		w.history.Watches = append(w.history.Watches, watcher.watches...)
	}
	_, response, err := finalRead(ctx, w.env, receiptKeys)
	if err != nil {
		return conclude(w.env, "watch", w.history, nil, err)
	}
	receipts := receiptKeys.byNumber(response)
	for id := range w.history.Writes {
		if write := &w.history.Writes[id]; write.Revision == 0 {
			write.Revision = receipts[id].GetCreateRevision()
		}
	}
	return conclude(w.env, "watch", w.history, checkWatches(&w.history), awaitError)
}

package keyspace

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	counterKeys folder = "counter"
	// The cluster keeps 100,000 answers for ten minutes. An increment is repeated only well within both limits.
	repeatAgeMax      = 5 * time.Minute
	repeatDistanceMax = 2000
	// With so many unanswered increments, clients start no new one.
	unansweredMax = 8
)

// counter counts the puts of one key by its version. Each put has an idempotency key, and clients repeat it
// at any member: while it is open, until it is answered, and long after that.
type counter struct {
	noSetup
	env *workload.Env
	guard
	history    counterHistory
	unanswered []int
}

func newCounter(env *workload.Env) workload.Workload { return &counter{env: env} }

func (n *counter) Run(ctx context.Context) {
	runClients(ctx, n.env, "counter", n.env.Rate, func(c client) {
		var id int
		n.locked(func() { id = n.choose(c) })
		n.env.Write(func(ctx context.Context) error { return n.send(ctx, n.env.Endpoints[c.member], id) })
	})
}

func (n *counter) mayRepeat(id int) bool {
	return n.env.Timeline.Now()-n.history.Increments[id].Start < repeatAgeMax && len(n.history.Increments)-id <= repeatDistanceMax
}

func (n *counter) updateUnanswered() {
	kept := n.unanswered[:0]
	for _, id := range n.unanswered {
		if one := n.history.Increments[id]; len(one.Answers) == 0 && !one.FoundNoSpace && n.mayRepeat(id) {
			kept = append(kept, id)
		}
	}
	n.unanswered = kept
}

func (n *counter) choose(c client) int {
	n.updateUnanswered()
	if open := len(n.unanswered); open >= unansweredMax || open > 0 && c.oneIn(2) {
		return n.unanswered[c.random.Intn(open)]
	}
	next := len(n.history.Increments)
	// The mean distance is about half a minute, so the answer must survive restarts and snapshots.
	if old := next - 1 - int(c.random.ExpFloat64()*10*n.env.Rate); old >= 0 && c.oneIn(3) && n.mayRepeat(old) {
		return old
	}
	n.history.Increments = append(n.history.Increments, increment{Start: n.env.Timeline.Now()})
	n.unanswered = append(n.unanswered, next)
	return next
}

func (n *counter) send(ctx context.Context, endpoint workload.Endpoint, id int) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "rallypoint-idempotency-key", fmt.Sprint("counter-", id))
	response, err := pb.NewKVClient(endpoint.Conn).Put(ctx, &pb.PutRequest{Key: counterKeys.key(0), Value: encode(id), PrevKv: true})
	if status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), "idempotency") {
		n.locked(func() { n.history.Increments[id].Refusal = err.Error() })
	}
	if status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), "database space exceeded") {
		n.locked(func() { n.history.Increments[id].FoundNoSpace = true })
	}
	if err != nil {
		return err
	}
	answer := counterAnswer{Count: 1, Revision: response.Header.GetRevision()}
	if response.PrevKv != nil {
		answer.Count += response.PrevKv.Version
	}
	n.locked(func() { n.history.Increments[id].Answers = append(n.history.Increments[id].Answers, answer) })
	return nil
}

// finish repeats the unanswered increments, because each of them could hide one that was applied twice.
func (n *counter) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	n.updateUnanswered()
	for _, id := range n.unanswered {
		err := n.env.Retry(ctx, func(ctx context.Context, endpoint workload.Endpoint) error { return n.send(ctx, endpoint, id) })
		if err != nil {
			return fmt.Errorf("increment %d got no answer from the healed cluster: %w", id, err)
		}
	}
	_, response, err := finalRead(ctx, n.env, counterKeys)
	n.history.Final = counterKeys.byNumber(response)[0].GetVersion()
	return err
}

func (n *counter) Check(ctx context.Context) []history.Verdict {
	if err := n.finish(ctx); err != nil {
		return conclude(n.env, "counter", n.history, nil, err)
	}
	return conclude(n.env, "counter", n.history, checkCounter(&n.history), nil)
}

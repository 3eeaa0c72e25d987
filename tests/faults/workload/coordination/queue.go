package coordination

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	contenders        = 3
	queuePollInterval = 700 * time.Millisecond
)

// service is the Lock or the Election service. Both keep a queue of keys, whose oldest is the holder.
type service interface {
	// acquire starts the call that waits for the turn. After its success, token returns the fencing token.
	acquire(ctx context.Context, conn *grpc.ClientConn, own *turn) (call *rpc.Held, token func() int64)
	// write makes a write that only the holder may make, and fills in its result.
	write(ctx context.Context, conn *grpc.ClientConn, own *turn, write *fencedWrite) error
	release(ctx context.Context, conn *grpc.ClientConn, own *turn) error
}

type responseHeader struct {
	Revision int64 `field:"3"`
}

// queue has the clients that contend for one lock or election.
type queue struct {
	env     *workload.Env
	name    string
	service service
	mutex   sync.Mutex
	turns   []*turn
}

func (q *queue) Setup(context.Context) error { return nil }

func (q *queue) Run(ctx context.Context) {
	var group rpc.Group
	for i := range contenders {
		group.Loop(ctx, newOwner(q.env, fmt.Sprint(q.name, i)), q.takeTurn)
	}
	group.Wait()
}

// takeTurn uses a new lease, so a delayed call of an earlier turn cannot affect this one.
func (q *queue) takeTurn(ctx context.Context, client *rpc.Client) {
	own := &turn{}
	client.Move()
	if !own.grant(ctx, client, 2+client.Random.Int63n(3)) {
		return
	}
	own.Key = fmt.Sprintf("%s/%x", q.name, own.ID)
	rules.Record(&q.mutex, &q.turns, own)
	if !q.wait(ctx, client, own) {
		own.revoke(ctx, client)
		workload.Sleep(ctx, rpc.RetryPause)
		return
	}
	client.Wander()
	own.Ahead, _ = place(q.list(client.Conn()), own.Key)
	for left := 1 + client.Random.Intn(3); left > 0 && ctx.Err() == nil; left-- {
		q.write(client, own)
		q.env.Pause(ctx, client.Random, 2)
		own.renewIfDue(client)
	}
	q.endTurn(ctx, client, own)
	q.write(client, own)
}

func (q *queue) endTurn(ctx context.Context, client *rpc.Client, own *turn) {
	switch {
	case client.Random.Float64() < 1/(4+q.env.Rate):
		// The holder stands still until about the end of its lease, as in a long garbage collection.
		workload.Sleep(ctx, own.TTL+client.Between(-time.Second, 2*time.Second))
	case client.Random.Intn(4) == 0:
		own.revoke(ctx, client)
	default:
		call := client.Insist(ctx, func(ctx context.Context) error { return q.service.release(ctx, client.Conn(), own) })
		own.Release = &call
	}
}

// wait returns true if the client has become the holder. It gives up if its member does not list it for a while.
func (q *queue) wait(ctx context.Context, client *rpc.Client, own *turn) bool {
	conn, patience := client.Conn(), client.Between(time.Second, 8*time.Second)
	own.Acquire = history.Call{Start: q.env.Timeline.Now(), Outcome: history.Unknown}
	call, token := q.service.acquire(ctx, conn, own)
	if client.Random.Intn(8) == 0 && workload.Sleep(call.Ended, 20*time.Millisecond) {
		q.dropOut(ctx, client, own)
	}
	listed := own.Acquire.Start
	for workload.Sleep(call.Ended, queuePollInterval) && q.env.Timeline.Now() < listed+patience && own.Ignored <= ignoredMax {
		own.renewIfDue(client)
		if ahead, found := place(q.list(conn), own.Key); found {
			listed = q.env.Timeline.Now()
			if ahead == 0 {
				own.Ignored += queuePollInterval
			}
		}
	}
	if call.Close() == nil {
		own.Acquire.Outcome, own.Token = history.OK, token()
	}
	own.Acquire.End = q.env.Timeline.Now()
	return own.Acquire.Outcome == history.OK
}

// dropOut revokes the lease of a waiter and leaves its call open.
func (q *queue) dropOut(ctx context.Context, client *rpc.Client, own *turn) {
	keys := q.list(client.Conn())
	if ahead, _ := place(keys, own.Key); ahead > 0 {
		own.revoke(ctx, client)
		_, behind := place(q.list(client.Conn()), keys[ahead-1])
		own.DroppedOut = behind && own.Revoke.Outcome == history.OK
	}
}

func place(keys []string, key string) (ahead int, found bool) {
	for index := range keys {
		if keys[index] == key {
			return index, true
		}
	}
	return 0, false
}

// list returns the keys of the queue, the oldest first. It returns none if the read fails.
func (q *queue) list(conn *grpc.ClientConn) (keys []string) {
	q.env.Read(func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
		defer cancel()
		request := keysBelow(q.name)
		request.SortTarget, request.SortOrder = pb.RangeRequest_CREATE, pb.RangeRequest_ASCEND
		response, err := pb.NewKVClient(conn).Range(ctx, request)
		for _, pair := range response.GetKvs() {
			keys = append(keys, string(pair.Key))
		}
		return err
	})
	return keys
}

func (q *queue) write(client *rpc.Client, own *turn) {
	client.Wander()
	write := fencedWrite{Value: fmt.Sprintf("%x/%d", own.ID, len(own.Writes))}
	write.Call = client.Write(func(ctx context.Context) error { return q.service.write(ctx, client.Conn(), own, &write) })
	own.Writes = append(own.Writes, write)
}

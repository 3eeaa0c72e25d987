package coordination

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	keysPerLease = 2
	leasedKeys   = "lease/keys"
)

// leaseWorkload has owners that renew leases and then abandon or revoke them, and a client that lists their keys.
type leaseWorkload struct {
	env    *workload.Env
	mutex  sync.Mutex
	record leaseHistory
}

func newLease(env *workload.Env) workload.Workload { return &leaseWorkload{env: env} }

func (w *leaseWorkload) Setup(context.Context) error { return nil }

func (w *leaseWorkload) Run(ctx context.Context) {
	var group rpc.Group
	for i := 0; i < 1+int(w.env.Rate/15); i++ {
		group.Loop(ctx, newOwner(w.env, fmt.Sprint("lease/short/", i)), func(ctx context.Context, client *rpc.Client) {
			w.own(ctx, client, 2+client.Random.Int63n(2), client.Between(0, 3*time.Second), false)
		})
		// These leases outlast elections, so a former leader can return while they are renewed.
		group.Loop(ctx, newOwner(w.env, fmt.Sprint("lease/long/", i)), func(ctx context.Context, client *rpc.Client) {
			w.own(ctx, client, 3+client.Random.Int63n(6), client.Between(0, 40*time.Second), client.Random.Intn(2) == 0)
		})
	}
	group.Loop(ctx, newOwner(w.env, "lease/list"), func(ctx context.Context, client *rpc.Client) {
		client.Wander()
		client.Write(func(ctx context.Context) error { return w.list(ctx, w.env.Endpoints[client.Endpoint]) })
		workload.Sleep(ctx, rules.Seconds(0.05+2/(w.env.Rate+3)))
	})
	group.Wait()
}

func (w *leaseWorkload) own(ctx context.Context, client *rpc.Client, seconds int64, keep time.Duration, revoke bool) {
	lease := &ownedLease{}
	if !lease.grant(ctx, client, seconds) {
		return
	}
	rules.Record(&w.mutex, &w.record.Leases, lease)
	client.Write(func(ctx context.Context) error {
		request := &pb.TxnRequest{}
		for i := range keysPerLease {
			key := fmt.Sprintf("%s/%x/%d", leasedKeys, lease.ID, i)
			request.Success = append(request.Success, put(key, fmt.Sprint(lease.ID), lease.ID))
		}
		response, err := pb.NewKVClient(client.Conn()).Txn(ctx, request)
		lease.Attached = response.GetHeader().GetRevision()
		return err
	})
	keeping, cancel := context.WithTimeout(ctx, keep)
	defer cancel()
	for lease.Denied == nil && workload.Sleep(keeping, client.Between(0, lease.TTL/3)) {
		client.Wander()
		for !lease.renew(client) && workload.Sleep(keeping, rpc.RetryPause) {
		}
	}
	if revoke {
		lease.revoke(ctx, client)
	}
}

// list also writes, which proves that the leader could have committed an expiry.
func (w *leaseWorkload) list(ctx context.Context, endpoint workload.Endpoint) error {
	seen := listing{Keys: map[int64]int{},
		Start: w.env.Timeline.Now()}
	response, err := pb.NewKVClient(endpoint.Conn).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestRange{RequestRange: keysBelow(leasedKeys)}}, put("lease/probe", "", 0),
	}})
	if err != nil {
		return err
	}
	seen.End, seen.Term, seen.Revision = w.env.Timeline.Now(), response.Header.RaftTerm, response.Header.Revision
	for _, part := range response.Responses {
		for _, pair := range part.GetResponseRange().GetKvs() {
			// A damaged value counts for lease 0, so the key is missed.
			id, _ := strconv.ParseInt(string(pair.Value), 10, 64)
			seen.Keys[id]++
		}
	}
	w.record.Listings = append(w.record.Listings, seen)
	return nil
}

// awaitsExpiry returns true while a lease that should have expired during Run has keys and time left.
func (w *leaseWorkload) awaitsExpiry() bool {
	last := w.record.Listings[len(w.record.Listings)-1]
	for _, lease := range w.record.Leases {
		if last.Keys[lease.ID] > 0 && lease.Renewed.End+lease.TTL < w.record.Healed {
			return last.Start <= w.record.Healed+finalExpiryMax
		}
	}
	return false
}

func (w *leaseWorkload) Check(ctx context.Context) []history.Verdict {
	w.record.Healed = w.env.Timeline.Now()
	err := w.env.Retry(ctx, w.list)
	for err == nil && w.awaitsExpiry() && workload.Sleep(ctx, 3*rpc.RetryPause) {
		err = w.env.Retry(ctx, w.list)
	}
	w.record.Faults = w.env.Timeline.Faults()
	return rules.SaveAndJudge(w.env, "lease", &w.record, err)
}

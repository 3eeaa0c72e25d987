package failover

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

const (
	leasesPerTrial = 4
	// A lease outlasts an election, but it runs out on the old leader's clock during a long fault.
	leaseSeconds = 6
	// renewalInterval is also the deadline of a renewal.
	renewalInterval = 500 * time.Millisecond
)

// A leaseHolder renews leases with one key each until its context ends.
type leaseHolder struct {
	mutex sync.Mutex
	// validUntil has an item for each key. It counts from the moment at which a confirmed renewal was sent.
	validUntil map[string]time.Time
}

func startLeaseHolder(ctx context.Context, members []*cluster.Member, prefix string) (*leaseHolder, error) {
	holder := &leaseHolder{validUntil: map[string]time.Time{}}
	for number := range leasesPerTrial {
		key, member, sent := fmt.Sprint(prefix, number), members[number%len(members)], time.Now()
		lease, err := etcdserverpb.NewLeaseClient(member.Conn).LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: leaseSeconds})
		if err == nil {
			_, err = etcdserverpb.NewKVClient(member.Conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte(key), Lease: lease.ID})
		}
		if err != nil {
			return nil, fmt.Errorf("cannot create a key with a lease: %w", err)
		}
		holder.confirm(key, sent)
		go func() {
			for workload.Sleep(ctx, renewalInterval-time.Since(sent)) {
				if sent = time.Now(); renew(ctx, member, lease.ID) {
					holder.confirm(key, sent)
				}
			}
		}()
	}
	return holder, nil
}

// renew opens a new stream, because an earlier renewal that waits for the old leader would block its stream.
func renew(ctx context.Context, member *cluster.Member, lease int64) bool {
	ctx, cancel := context.WithTimeout(ctx, renewalInterval)
	defer cancel()
	stream, err := etcdserverpb.NewLeaseClient(member.Conn).LeaseKeepAlive(ctx)
	if err != nil || stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: lease}) != nil {
		return false
	}
	response, err := stream.Recv()
	return err == nil && response.TTL > 0
}

func (h *leaseHolder) confirm(key string, sent time.Time) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.validUntil[key] = sent.Add(leaseSeconds * time.Second)
}

func (h *leaseHolder) losses(present map[string]bool, readEnded time.Time) (losses Losses) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	for key, validUntil := range h.validUntil {
		losses.count(present[key], readEnded.Before(validUntil))
	}
	return losses
}

package cluster

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/workload"
)

// Hashes holds the hash of each member's keyspace, by the member's name.
type Hashes struct {
	Revision int64
	Values   map[string]uint32
}

// ReadHashes fails unless all the members answer and have compacted equally far.
func ReadHashes(ctx context.Context, members []*Member) (Hashes, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*workload.CallTimeout)
	defer cancel()
	found := Hashes{Values: map[string]uint32{}}
	compactions := map[int64]bool{}
	for _, member := range members {
		// The write brings the member up to date, and its revision is above every compaction.
		put, err := etcdserverpb.NewKVClient(member.Conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("hash")})
		if err != nil {
			return found, fmt.Errorf("%s: %w", member, err)
		}
		if found.Revision == 0 {
			found.Revision = put.Header.Revision
		}
		hash, err := etcdserverpb.NewMaintenanceClient(member.Conn).HashKV(ctx, &etcdserverpb.HashKVRequest{Revision: found.Revision})
		if err != nil {
			return found, fmt.Errorf("%s: %w", member, err)
		}
		found.Values[member.Name], compactions[hash.CompactRevision] = hash.Hash, true
	}
	if len(compactions) > 1 {
		return found, fmt.Errorf("the members have compacted at different revisions: %v", compactions)
	}
	return found, nil
}

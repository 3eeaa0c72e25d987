package nemesis

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/cluster"
	"rallypoint/faults/host/network"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	// Such a link carries the heartbeats, but not the entries of all workloads.
	linkBytesPerSecondMin, linkBytesPerSecondMax = 10_000, 20_000
	// The fault itself writes this multiple of the limit, so that a follower trails far with any choice of workloads.
	paddingFactor = 20
	// A follower gets several such entries in each second, so it always makes progress.
	paddingBytes = 4 << 10
	// A rendezvous waits 23 s for an agent that has not heard of the end of its round. Only a longer fault can
	// give a rank to two agents.
	trailingDuration = 30 * time.Second
)

// slowLinks limits the links between a minority and the other members. The clients' links stay fast.
func slowLinks(f *fault) error {
	members := f.pick(f.cluster.Nodes)
	count := 1 + f.random.Intn(f.cluster.Nodes/2)
	group, others := members[:count], members[count:]
	limit := linkBytesPerSecondMin + f.random.Intn(linkBytesPerSecondMax-linkBytesPerSecondMin)
	f.describe("%v, %d bytes per second", group, limit)
	f.settle(group...)
	defer f.cluster.Network.Add(network.Rule{Links: bothWays(leaving(group)), BytesPerSecond: limit})()
	writePadding(f.ctx, others, paddingFactor*limit)
	return nil
}

// writePadding adds entries to the log until ctx ends. The padding is in the branch of a transaction that does not run,
// so it takes no quota. The deadline of the calls bounds how many are open.
func writePadding(ctx context.Context, members []*cluster.Member, bytesPerSecond int) {
	put := func(bytes int) []*pb.RequestOp {
		request := &pb.PutRequest{Key: []byte("padding"), Value: make([]byte, bytes)}
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: request}}}
	}
	request := &pb.TxnRequest{Success: put(0), Failure: put(paddingBytes)}
	var calls rpc.Group
	for index := 0; workload.Sleep(ctx, paddingBytes*time.Second/time.Duration(bytesPerSecond)); index++ {
		client := pb.NewKVClient(members[index%len(members)].Conn)
		calls.Go(func() {
			limited, cancel := context.WithTimeout(ctx, workload.CallTimeout)
			defer cancel()
			_, _ = client.Txn(limited, request) // The workloads judge whether writes succeed.
		})
	}
	calls.Wait()
}

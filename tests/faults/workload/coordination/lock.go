package coordination

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const lockName = "lock/queue"

// The messages of storage/etcd_api/lock.proto.
type (
	lockRequest struct {
		Name  string `field:"1"`
		Lease int64  `field:"2"`
	}
	lockResponse struct {
		Header responseHeader `field:"1"`
	}
	unlockRequest struct {
		Key string `field:"1"`
	}
)

type lockWorkload struct{ queue }

func newLock(env *workload.Env) workload.Workload {
	return &lockWorkload{queue{env: env, name: lockName, service: lockService{}}}
}

func (w *lockWorkload) Check(context.Context) []history.Verdict {
	return rules.SaveAndJudge(w.env, "lock", &queueHistory{"lock holder", w.turns, w.env.Timeline.Faults()}, nil)
}

type lockService struct{}

func (lockService) acquire(ctx context.Context, conn *grpc.ClientConn, own *turn) (*rpc.Held, func() int64) {
	var response lockResponse
	call := rpc.Hold(ctx, conn, "/v3lockpb.Lock/Lock", lockRequest{lockName, own.ID}, &response)
	return call, func() int64 { return response.Header.Revision }
}

func (lockService) write(ctx context.Context, conn *grpc.ClientConn, own *turn, write *fencedWrite) error {
	exists := &pb.Compare{Key: []byte(own.Key), Target: pb.Compare_CREATE, Result: pb.Compare_GREATER,
		TargetUnion: &pb.Compare_CreateRevision{}}
	change := put("lock/resource", write.Value, 0)
	change.GetRequestPut().PrevKv = true
	response, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{exists}, Success: []*pb.RequestOp{change}})
	for _, part := range response.GetResponses() {
		write.Revision = response.Header.Revision
		if previous := part.GetResponsePut().GetPrevKv(); previous != nil {
			write.Replaced = string(previous.Value)
		}
	}
	return err
}

func (lockService) release(ctx context.Context, conn *grpc.ClientConn, own *turn) error {
	return rpc.Invoke(ctx, conn, "/v3lockpb.Lock/Unlock", unlockRequest{own.Key}, nil)
}

package coordination

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

// ownerTimeout lets the owner of a lease leave a silent member before the lease expires.
const ownerTimeout = time.Second

// session is what the owner of a lease knows about it.
type session struct {
	ID  int64
	TTL time.Duration
	// Renewed is the last acknowledged renewal, or the grant.
	Renewed history.Call
	// UnknownRenewals may take effect at any later time.
	UnknownRenewals int
	// Denied is the renewal that was told that the lease does not exist. No renewal follows it.
	Denied *history.Call
	Revoke *history.Call
}

func newOwner(env *workload.Env, name string) *rpc.Client {
	client := rpc.NewClient(env, name)
	client.Timeout = ownerTimeout
	return client
}

// grant returns false, after a pause, if the client got no lease.
func (s *session) grant(ctx context.Context, client *rpc.Client, seconds int64) bool {
	s.Renewed = client.Write(func(ctx context.Context) error {
		response, err := pb.NewLeaseClient(client.Conn()).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: seconds})
		s.ID, s.TTL = response.GetID(), time.Duration(response.GetTTL())*time.Second
		return err
	})
	if s.Renewed.Outcome != history.OK {
		workload.Sleep(ctx, 3*rpc.RetryPause)
	}
	return s.Renewed.Outcome == history.OK
}

// renew counts as a read on the timeline, because a server may answer it without a commit.
func (s *session) renew(client *rpc.Client) bool {
	var response *pb.LeaseKeepAliveResponse
	call := client.Read(func(ctx context.Context) error {
		stream, err := pb.NewLeaseClient(client.Conn()).LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		if err = stream.Send(&pb.LeaseKeepAliveRequest{ID: s.ID}); err == nil {
			response, err = stream.Recv()
		}
		if err != nil {
			s.UnknownRenewals++
		}
		return err
	})
	if response.GetTTL() > 0 {
		s.Renewed = call
	} else if call.Outcome == history.OK {
		s.Denied = &call
	}
	return call.Outcome == history.OK
}

func (s *session) renewIfDue(client *rpc.Client) {
	if s.Denied == nil && s.Revoke == nil && client.Env.Timeline.Now() > s.Renewed.Start+s.TTL/3 {
		s.renew(client)
	}
}

func (s *session) revoke(ctx context.Context, client *rpc.Client) {
	if s.Revoke != nil {
		return
	}
	call := client.Insist(ctx, func(ctx context.Context) error {
		_, err := pb.NewLeaseClient(client.Conn()).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: s.ID})
		if status.Code(err) == codes.NotFound {
			return nil
		}
		return err
	})
	s.Revoke = &call
}

// promisedUntil returns the time before which the lease must exist. A lease never returns, so the last
// acknowledged renewal also covers all earlier times.
func (s *session) promisedUntil(faults rules.Faults) time.Duration {
	from := s.Renewed.Start
	return earlier(from+faults.Shortest(s.TTL, from, from+s.TTL), s.Revoke)
}

// earlier returns the start of the call if it was made before the limit, and the limit otherwise.
func earlier(limit time.Duration, call *history.Call) time.Duration {
	if call != nil && call.Start < limit {
		return call.Start
	}
	return limit
}

func acknowledgedBefore(call *history.Call, limit time.Duration) bool {
	return call != nil && call.Outcome == history.OK && call.End < limit
}

func put(key, value string, lease int64) *pb.RequestOp {
	request := &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: request}}
}

func keysBelow(name string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(name + "/"), RangeEnd: []byte(name + "0")}
}

package nemesis

import (
	"errors"
	"io"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/cluster"
)

// Requests counts the requests of one kind of fault.
type Requests struct {
	Kind                string
	Attempts, Successes int
}

// repeat sends an operator's request to random members until the fault is over. Other faults may make it fail.
func (f *fault) repeat(request func(*cluster.Member) error) error {
	var attempts, successes int
	var lastErr error
	for active := true; active; active = f.wait() {
		attempts++
		if lastErr = request(f.anyMember()); lastErr == nil {
			successes++
		}
	}
	f.Requests[f.kind.Name].Attempts += attempts
	f.Requests[f.kind.Name].Successes += successes
	f.describe("%d of %d succeeded", successes, attempts)
	if successes == 0 {
		f.describe("%s: %v", f.detail, lastErr)
	}
	return nil
}

func (f *fault) anyMember() *cluster.Member { return f.cluster.Members[f.random.Intn(f.cluster.Nodes)] }

func transferLeadership(f *fault) error {
	return f.repeat(func(target *cluster.Member) error {
		statuses := f.cluster.Statuses()
		leader := cluster.LeaderOf(statuses)
		for target == leader {
			target = f.anyMember()
		}
		if leader == nil || statuses[target] == nil {
			return errors.New("the leader or its successor does not answer")
		}
		request := &etcdserverpb.MoveLeaderRequest{TargetID: statuses[target].Header.MemberId}
		_, err := etcdserverpb.NewMaintenanceClient(leader.Conn).MoveLeader(f.ctx, request)
		return err
	})
}

func compact(f *fault) error {
	const keptRevisionsMax = 200
	return f.repeat(func(member *cluster.Member) error {
		status, err := etcdserverpb.NewMaintenanceClient(member.Conn).Status(f.ctx, &etcdserverpb.StatusRequest{})
		if err != nil {
			return err
		}
		if status.Header.Revision == 0 {
			return errors.New("the member has no data yet")
		}
		// A cluster that was just founded again has a shorter history.
		revision := status.Header.Revision - f.random.Int63n(keptRevisionsMax)%status.Header.Revision
		request := &etcdserverpb.CompactionRequest{Revision: revision, Physical: f.random.Intn(2) == 0}
		_, err = etcdserverpb.NewKVClient(member.Conn).Compact(f.ctx, request)
		return err
	})
}

func saveSnapshots(f *fault) error {
	f.settle()
	return f.repeat(func(member *cluster.Member) error {
		stream, err := etcdserverpb.NewMaintenanceClient(member.Conn).Snapshot(f.ctx, &etcdserverpb.SnapshotRequest{})
		for err == nil {
			_, err = stream.Recv()
		}
		if err == io.EOF {
			return nil
		}
		return err
	})
}

func defragment(f *fault) error {
	f.settle()
	return f.repeat(func(member *cluster.Member) error {
		_, err := etcdserverpb.NewMaintenanceClient(member.Conn).Defragment(f.ctx, &etcdserverpb.DefragmentRequest{})
		return err
	})
}

package nemesis

import (
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/history"
)

// refound runs a procedure that replaces the cluster with another one, and records it for the checkers.
// The new cluster gets its data from the source, which therefore serves a write first. Without one, it is empty.
func (f *fault) refound(source *cluster.Member, procedure func() error) (err error) {
	record := history.Refounding{Kind: f.kind.Name}
	if record.Old, err = f.cluster.Members[0].AwaitClusterID(f.ctx); err != nil {
		return err
	}
	if source != nil {
		record.Keeps = f.env.Timeline.Now()
		if err := f.awaitWrites(source); err != nil {
			return err
		}
	}
	if err := procedure(); err != nil {
		return err
	}
	// Former members may be healthy in the old cluster until they hear of the new one.
	last := f.cluster.Members[0]
	if source != nil {
		last = source
	}
	if record.New, err = last.AwaitClusterID(f.ctx); err != nil {
		return err
	}
	f.describe("%s; cluster %x follows %x", f.detail, record.New, record.Old)
	err = f.cluster.AwaitCluster(f.ctx, record.New, record.Old)
	record.End = f.env.Timeline.Now()
	f.env.Timeline.AddRefounding(record)
	return err
}

// recoverQuorum leaves one survivor. Each other member loses its disk and starts again at once, or returns with its
// data after the recovery. Those that return cannot reach the survivor at first, so they may revive the old cluster.
func recoverQuorum(f *fault) error {
	survivor, others := f.pickOneAndOthers()
	counts := []int{0, f.random.Intn(len(others)), len(others) / 2, len(others)}
	wiped := others[:counts[f.random.Intn(len(counts))]]
	returning := others[len(wiped):]
	f.describe("at %s, after %v were wiped and %v stopped", survivor, wiped, returning)
	for _, member := range returning {
		defer member.ExpectExit()() // It cannot start while `retire` holds the lock of its directory.
	}
	return f.refound(survivor, func() error {
		var restarts []func()
		for _, member := range returning {
			restarts = append(restarts, member.Kill())
		}
		cluster.Each(wiped, (*cluster.Member).StartEmpty)
		err := survivor.Recover(f.ctx)
		defer f.cluster.Network.Cut(bothWays(leaving([]*cluster.Member{survivor})))()
		for _, restart := range restarts {
			restart()
		}
		time.Sleep(f.duration)
		return err
	})
}

// restoreBackup restores one member after the other, while the remaining ones go on in the old cluster.
func restoreBackup(f *fault) error {
	members := f.pick(f.cluster.Nodes)
	return f.refound(members[0], func() error {
		if err := members[0].SaveBackup(f.ctx); err != nil {
			return err
		}
		for _, member := range members {
			f.wait()
			if err := member.Restore(f.ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

func wipeAll(f *fault) error {
	f.describe("%v", f.cluster.Members)
	return f.refound(nil, func() error { return f.cluster.FoundAgain(f.ctx) })
}

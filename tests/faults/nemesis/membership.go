package nemesis

import "time"

// addMember makes the cluster one larger for a while.
func addMember(f *fault) error {
	f.describe("%s", f.cluster.Spare)
	if err := f.cluster.Add(f.ctx, f.cluster.Spare); err != nil {
		return err
	}
	time.Sleep(f.duration)
	return f.cluster.Remove(f.ctx, f.cluster.Spare)
}

// removeMember takes a running member out of the cluster for a while.
func removeMember(f *fault) error {
	member := f.pickOne()
	if err := f.cluster.Remove(f.ctx, member); err != nil {
		return err
	}
	time.Sleep(f.duration)
	return f.cluster.Add(f.ctx, member)
}

// replaceMember removes a dead member and adds a new one with the same address.
func replaceMember(f *fault) error {
	member := f.pickOne()
	restart := member.Kill()
	err := f.cluster.Remove(f.ctx, member)
	restart()
	if err != nil {
		return err
	}
	return f.cluster.Add(f.ctx, member)
}

func wipeMember(f *fault) error { return f.cluster.Wipe(f.ctx, f.pickOne()) }

// upgrade is only a rolling restart if the members already run the binary under test.
func upgrade(f *fault) error {
	f.cluster.Spare.Upgrade()
	for _, member := range f.pick(f.cluster.Nodes) {
		member.Upgrade()
		if err := member.AwaitHealth(f.ctx); err != nil {
			return err
		}
		f.wait()
	}
	return nil
}

package nemesis

import (
	"time"

	"rallypoint/faults/cluster"
)

const (
	// In this time, the heartbeats of a healthy cluster tell every member how much the others have stored.
	receiptDelay = 1500 * time.Millisecond
	// In this time, a majority that was cut off connects, elects a leader and acknowledges writes.
	electionDelay = 4 * time.Second
)

func (f *fault) awaitHealth(members ...*cluster.Member) error {
	return cluster.AwaitAll(f.ctx, members, (*cluster.Member).AwaitHealth)
}

func (f *fault) awaitWrites(members ...*cluster.Member) error {
	return cluster.AwaitAll(f.ctx, members, (*cluster.Member).AwaitWrite)
}

// pickOneAndOthers is pickOne that also returns the other members.
func (f *fault) pickOneAndOthers() (*cluster.Member, []*cluster.Member) {
	members := f.pick(f.cluster.Nodes)
	f.describe("%s", members[0])
	return members[0], members[1:]
}

func startEmpty(f *fault) error {
	member := f.pickOne()
	member.StartEmpty()
	return f.awaitHealth(member)
}

// rollBack starts a member on an older copy of its disk. Other faults can destroy every proof of that, and then
// writes may be lost. So the others first serve writes without the member, after which they need none of its data.
func rollBack(f *fault) error {
	member, others := f.pickOneAndOthers()
	image := member.CopyDisk()
	time.Sleep(f.duration)
	if err := f.awaitWrites(member); err != nil {
		return err
	}
	restart := member.Kill()
	member.ReplaceDisk(image)
	err := f.awaitWrites(others...)
	restart()
	if err != nil {
		return err
	}
	if err := f.awaitWrites(member); err != nil {
		return err
	}
	return f.awaitHealth(member)
}

// rollBackMajority lets a member that was rolled back meet only members that missed the last writes. Together they
// are a majority without these writes. They can prove the rollback, because no other fault is active.
func rollBackMajority(f *fault) error {
	member, others := f.pickOneAndOthers()
	behind, current := others[:len(others)/2], others[len(others)/2:]
	f.describe("%s, which meets only %v", member, behind)
	image := member.CopyDisk()
	if err := f.awaitWrites(f.cluster.Members...); err != nil {
		return err
	}
	time.Sleep(receiptDelay)

	heal := f.cluster.Network.Cut(bothWays(leaving(behind)))
	err := f.awaitWrites(member)
	time.Sleep(f.duration)
	restart := member.Kill()
	member.ReplaceDisk(image)
	healCurrent := f.cluster.Network.Cut(bothWays(leaving(current)))
	heal()
	restart()
	time.Sleep(electionDelay)
	healCurrent()
	if err != nil {
		return err
	}
	return f.awaitHealth(f.cluster.Members...)
}

// cloneMember runs a copy of a member on another host. The copy must stop, and is then restarted for a while.
func cloneMember(f *fault) error {
	member, keepsURL := f.pickOne(), f.random.Intn(2) == 0
	f.describe("%s, with its peer URL: %t", member, keepsURL)
	_, exits := f.cluster.Spare.Exits()
	defer f.cluster.Clone(member, keepsURL)()
	err := f.cluster.Spare.AwaitExit(f.ctx, len(exits))
	time.Sleep(f.duration)
	return err
}

// swapDisks gives two members each other's disk for a while. They may refuse to run.
func swapDisks(f *fault) error {
	pair := f.pick(2)
	swap := func() {
		defer pair[0].Kill()()
		defer pair[1].Kill()()
		first, second := pair[0].CopyDisk(), pair[1].CopyDisk()
		pair[0].ReplaceDisk(second)
		pair[1].ReplaceDisk(first)
	}
	firstDone, secondDone := pair[0].ExpectExit(), pair[1].ExpectExit()
	swap()
	time.Sleep(f.duration)
	firstDone()
	secondDone()
	swap()
	return f.awaitHealth(pair...)
}

// moveMember gives a member another peer URL while a minority is down or cut off. When that returns, as many of the
// others are down, so the quorum needs the member that has moved.
func moveMember(f *fault) error {
	members := f.pick(f.cluster.Nodes)
	minority := (f.cluster.Nodes - 1) / 2
	moved, away, informed := members[0], members[1:1+minority], members[1+minority:1+2*minority]
	isCutOff := f.random.Intn(2) == 0
	f.describe("%s without %v, cut off: %t", moved, away, isCutOff)
	var bringBack func()
	if isCutOff {
		bringBack = f.cluster.Network.Cut(bothWays(leaving(away)))
	} else {
		bringBack = killEach(away)
	}
	err := f.cluster.Move(f.ctx, moved)
	if err == nil {
		err = f.awaitWrites(moved)
	}
	restart := killEach(informed)
	bringBack()
	if err == nil {
		err = f.awaitWrites(away...)
	}
	restart()
	if err != nil {
		return err
	}
	return f.awaitHealth(members...)
}

func killEach(members []*cluster.Member) (restart func()) {
	var restarts []func()
	for _, member := range members {
		restarts = append(restarts, member.Kill())
	}
	return func() {
		for _, restart := range restarts {
			restart()
		}
	}
}

// joinMembers lets a removed member and the spare ask to join at the same time.
func joinMembers(f *fault) error {
	member := f.pickOne()
	if err := f.cluster.Remove(f.ctx, member); err != nil {
		return err
	}
	if err := f.cluster.Join(f.ctx, member, f.cluster.Spare); err != nil {
		return err
	}
	// A running process with --join would ask again.
	defer f.cluster.Spare.Kill()()
	return f.cluster.Remove(f.ctx, f.cluster.Spare)
}

func resize(f *fault) error {
	sizes := []int{f.cluster.Nodes + 1, f.cluster.Nodes - 1}
	if f.random.Intn(2) == 0 {
		sizes[0], sizes[1] = sizes[1], sizes[0]
	}
	f.describe("to %v and back", sizes)
	return f.cluster.Resize(f.ctx, sizes)
}

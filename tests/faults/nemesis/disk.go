package nemesis

import (
	"context"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

// ResumeDelayMax is the time within which a member that has waited for room must go on after it has got some.
const ResumeDelayMax = 15 * time.Second

func slowDisk(f *fault) error {
	members := f.pickSome()
	delay := between(f.random, 10*time.Millisecond, 300*time.Millisecond)
	f.describe("%v, %v for each sync", members, delay)
	return f.holdSteadily(members, func(member *cluster.Member) func() { return member.SlowDisk(delay) })
}

func stallDisk(f *fault) error {
	return f.holdSteadily(f.pickMinority(), func(member *cluster.Member) func() {
		member.Disk.SetStalled(true)
		return func() { member.Disk.SetStalled(false) }
	})
}

// fillDisk acts as another program that takes a part of the free space, all of it, or also all that becomes free.
func fillDisk(f *fault) error {
	const leftBytesMax = 64 << 20
	members := f.pickSome()
	var leftBytes int64
	keepsWriting := false
	switch choice := f.random.Intn(4); {
	case choice == 0 || f.alone:
		keepsWriting = true
	case choice <= 2:
		leftBytes = f.random.Int63n(leftBytesMax >> f.random.Intn(8))
	}
	f.describe("%v, at most %d KiB left; freed space is taken too: %t", members, leftBytes>>10, keepsWriting)
	f.settle(members...).Aftermath = ResumeDelayMax
	return f.holdEach(members, func(member *cluster.Member) func() {
		done := member.ExpectFullDisk()
		giveBack := member.Disk.TakeSpace(leftBytes)
		member.Disk.SetFull(keepsWriting)
		return func() {
			member.Disk.SetFull(false)
			giveBack()
			done()
		}
	})
}

func failDisk(f *fault) error {
	member := f.pickOne()
	percent := 1 + f.random.Intn(20)
	f.describe("%s, %d %% of the calls", member, percent)
	defer member.ExpectExit()()
	member.Disk.SetErrorRate(float64(percent) / 100)
	return f.hold(func() { member.Disk.SetErrorRate(0) })
}

// flipBits lets a member serve from damaged files. It may stop, but it must not give a wrong answer.
// Its disk is replaced in the end, because damage that it has not read yet could later add up to a majority.
func flipBits(f *fault) error {
	member := f.pickOne()
	defer member.ExpectExit()()
	place, err := member.Disk.FlipBit()
	if err != nil {
		return err
	}
	if f.random.Intn(3) > 0 {
		member.Kill()() // Servers read most of their files only when they start.
	}
	f.describe("%s, %s", member, place)
	time.Sleep(f.duration)
	f.compareWithAnother(member)
	return f.cluster.Wipe(f.ctx, member)
}

// compareWithAnother makes the member read all its keys. Other faults may prevent that for a while, so it tries
// until the member has stopped by itself or the other faults are over.
func (f *fault) compareWithAnother(member *cluster.Member) {
	ctx, cancel := context.WithTimeout(f.ctx, episodeDuration)
	defer cancel()
	_, exitsBefore := member.Exits()
	for active := true; active; active = workload.Sleep(ctx, 200*time.Millisecond) {
		other := f.anyMember()
		if other == member {
			continue
		}
		if hashes, err := cluster.ReadHashes(ctx, []*cluster.Member{member, other}); err == nil {
			f.Hashes = append(f.Hashes, hashes)
			f.describe("%s; hashes compared", f.detail)
			return
		}
		if _, exits := member.Exits(); len(exits) > len(exitsBefore) {
			f.describe("%s; it stops", f.detail)
			return
		}
	}
}

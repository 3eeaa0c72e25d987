package nemesis

import (
	"time"

	"rallypoint/faults/cluster"
)

func slowDisk(f *fault) error {
	members := f.pickSome()
	delay := between(f.random, 10*time.Millisecond, 300*time.Millisecond)
	f.describe("%v, %v for each write and sync", members, delay)
	return f.holdEach(members, func(member *cluster.Member) func() {
		member.Disk.SetDelay(delay)
		return func() { member.Disk.SetDelay(0) }
	})
}

func stallDisk(f *fault) error {
	return f.holdEach(f.pickMinority(), func(member *cluster.Member) func() {
		member.Disk.SetStalled(true)
		return func() { member.Disk.SetStalled(false) }
	})
}

func fillDisk(f *fault) error {
	return f.holdEach(f.pickSome(), func(member *cluster.Member) func() {
		done := member.ExpectExit()
		member.Disk.SetFull(true)
		return func() {
			member.Disk.SetFull(false)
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
	restart := member.Kill() // Servers read most of their files only when they start.
	place, err := member.Disk.FlipBit()
	restart()
	if err != nil {
		return err
	}
	f.describe("%s, %s", member, place)
	time.Sleep(time.Second + f.duration)
	return f.cluster.Wipe(f.ctx, member)
}

package main

// Syncs that take -sync longer. The kernel holds each one as for slow_disk.go, and then the real sync runs. Syncs
// of different threads overlap, as on a network disk.

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

var syncDelays latencies

func delaySyncs(listener uintptr) {
	type heldCall struct {
		id    uint64
		since time.Time
	}
	held := make(chan heldCall, 1024) // A member has fewer threads.
	defer close(held)
	go func() {
		timer := newExactTimer()
		defer timer.file.Close()
		for call := range held {
			if areDisksSlow.Load() {
				timer.sleepUntil(call.since.Add(*syncTime))
				syncDelays.add(time.Since(call.since))
			}
			continueDiskCall(listener, call.id)
		}
	}()
	// Go's poller waits for the calls. A thread that blocked in the ioctl would delay the other goroutines.
	must(syscall.SetNonblock(int(listener), true))
	file, err := os.NewFile(listener, "seccomp").SyscallConn()
	must(err)
	must(file.Read(func(uintptr) (hasMemberEnded bool) {
		for {
			events := pollNow(listener)
			if events&syscall.EPOLLIN == 0 {
				return events&syscall.EPOLLHUP != 0
			}
			if id, isHeld := receiveDiskCall(listener); isHeld {
				held <- heldCall{id, time.Now()}
			}
		}
	}))
}

func pollNow(descriptor uintptr) (events int16) {
	request := struct {
		descriptor    int32
		wanted, found int16
	}{descriptor: int32(descriptor), wanted: syscall.EPOLLIN}
	for {
		var noWait syscall.Timespec
		_, _, errno := syscall.RawSyscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&request)), 1, uintptr(unsafe.Pointer(&noWait)), 0, 0, 0)
		if errno != syscall.EINTR {
			mustSucceed("ppoll", errno)
			return request.found
		}
	}
}

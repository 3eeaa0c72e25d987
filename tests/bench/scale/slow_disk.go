package main

// A simulated disk of -disk MB/s for each member, which needs no root. The kernel holds the member's syncs and
// large writes (seccomp_unotify(2)), and each goes on when such a disk would have taken all earlier bytes.

import (
	"fmt"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// areDisksSlow is false while the data is loaded.
var areDisksSlow atomic.Bool

func startOnSlowDisk(process *exec.Cmd) {
	inBackground(func() {
		runtime.LockOSThread() // The child inherits the filter of this thread, which ends with the goroutine.
		listener := holdDiskCalls()
		must(process.Start())
		if *diskRate > 0 {
			go releaseDiskCalls(listener, process.Process.Pid)
		} else {
			go delaySyncs(listener)
		}
	})()
}

func holdDiskCalls() (listener uintptr) {
	const (
		load, ifEqual, ifAtLeast                   = syscall.BPF_LD | syscall.BPF_ABS, syscall.BPF_JMP | syscall.BPF_JEQ, syscall.BPF_JMP | syscall.BPF_JGE
		callNumber, thirdArgument                  = 0, 32
		setNoNewPrivileges, setFilter, newListener = 38, 1, 8
		largeWriteBytes                            = 256 << 10
	)
	hold, allow := syscall.SockFilter{Code: syscall.BPF_RET, K: 0x7fc00000}, syscall.SockFilter{Code: syscall.BPF_RET, K: 0x7fff0000}
	filter := []syscall.SockFilter{{Code: load, K: callNumber}}
	for _, call := range []uint32{syscall.SYS_FSYNC, syscall.SYS_FDATASYNC} {
		filter = append(filter, syscall.SockFilter{Code: ifEqual, K: call, Jf: 1}, hold)
	}
	if *diskRate > 0 {
		filter = append(filter, []syscall.SockFilter{{Code: ifEqual, K: syscall.SYS_SYNC_FILE_RANGE, Jf: 1}, hold,
			{Code: ifEqual, K: syscall.SYS_PWRITE64, Jt: 1}, allow,
			{Code: load, K: thirdArgument}, {Code: ifAtLeast, K: largeWriteBytes, Jf: 1}, hold}...)
	}
	filter = append(filter, allow)
	seccomp, isKnown := map[string]uintptr{"amd64": 317, "arm64": 277}[runtime.GOARCH]
	if !isKnown {
		must(fmt.Errorf("-disk and -sync work on amd64 and arm64, but not on %s", runtime.GOARCH))
	}
	_, _, errno := syscall.Syscall6(syscall.SYS_PRCTL, setNoNewPrivileges, 1, 0, 0, 0, 0)
	mustSucceed("prctl", errno)
	program := syscall.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno = syscall.Syscall(seccomp, setFilter, newListener, uintptr(unsafe.Pointer(&program)))
	mustSucceed("seccomp", errno)
	return listener
}

// receiveDiskCall waits for a call. It has none if a signal came first.
func receiveDiskCall(listener uintptr) (id uint64, isHeld bool) {
	const receive = 0xc0502100
	var call struct {
		id uint64
		_  [72]byte
	}
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, listener, receive, uintptr(unsafe.Pointer(&call)))
	if errno == syscall.EINTR || errno == syscall.ENOENT {
		return 0, false
	}
	mustSucceed("ioctl", errno)
	return call.id, true
}

func continueDiskCall(listener uintptr, id uint64) {
	const send, continueCall = 0xc0182101, 1
	answer := struct {
		id, value    uint64
		errno, flags uint32
	}{id: id, flags: continueCall}
	// It fails if a signal has interrupted the call, which then comes again.
	_, _, _ = syscall.Syscall(syscall.SYS_IOCTL, listener, send, uintptr(unsafe.Pointer(&answer)))
}

func releaseDiskCalls(listener uintptr, pid int) {
	idleAt, counted := time.Now(), 0.0
	for syscall.Kill(pid, 0) == nil {
		id, isHeld := receiveDiskCall(listener)
		if !isHeld {
			continue
		}
		if time.Until(idleAt) < 0 {
			idleAt = time.Now()
		}
		written := bytesWrittenBy(pid)
		if areDisksSlow.Load() {
			idleAt = idleAt.Add(time.Duration((written - counted) / *diskRate * float64(time.Microsecond)))
		}
		counted = written
		time.AfterFunc(time.Until(idleAt), func() { continueDiskCall(listener, id) })
	}
}

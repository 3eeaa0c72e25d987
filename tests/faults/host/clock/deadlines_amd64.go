package clock

// A condition variable passes an absolute deadline to the kernel, which compares it with the machine's clock. A child whose
// clock is behind would spin, and one whose clock is ahead would oversleep. So a seccomp filter holds these calls until this
// process has converted the deadline (see seccomp_unotify(2)). Go's runtime and Asio use relative timeouts.

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// From linux/futex.h and linux/seccomp.h.
const (
	futexCommandMask   = 0x7f
	futexWaitBitset    = 9
	futexClockRealtime = 256

	seccompSetModeFilter = 1
	seccompNewListener   = 8
	seccompWaitKillable  = 32
	seccompAllow         = 0x7fff0000
	seccompNotify        = 0x7fc00000
	seccompReceive       = 0xc0502100
	seccompSend          = 0xc0182101
	seccompContinue      = 1
)

type notification struct {
	id                   uint64
	thread, flags        uint32
	number, architecture uint32
	instruction          uint64
	arguments            [6]uint64
}

type response struct {
	id, value    uint64
	errno, flags uint32
}

const (
	operationArgument = 1
	deadlineArgument  = 3
	argumentsOffset   = 16 // in seccomp_data

	load        = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
	skipIfEqual = unix.BPF_JMP | unix.BPF_JEQ
)

// deadlineFilter selects FUTEX_WAIT_BITSET with a deadline. Jt and Jf count the instructions to skip.
var deadlineFilter = [...]unix.SockFilter{
	{Code: load, K: 0},
	{Code: skipIfEqual, K: unix.SYS_FUTEX, Jf: 8},
	{Code: load, K: argumentsOffset + 8*operationArgument},
	{Code: unix.BPF_ALU | unix.BPF_AND, K: futexCommandMask},
	{Code: skipIfEqual, K: futexWaitBitset, Jf: 5},
	{Code: load, K: argumentsOffset + 8*deadlineArgument},
	{Code: skipIfEqual, K: 0, Jf: 2},
	{Code: load, K: argumentsOffset + 8*deadlineArgument + 4},
	{Code: skipIfEqual, K: 0, Jt: 1},
	{Code: unix.BPF_RET, K: seccompNotify},
	{Code: unix.BPF_RET, K: seccompAllow},
}

func (c *Clock) interceptDeadlines(child *tracee, pageAddress uint64) error {
	page := c.shared
	page.filter = deadlineFilter
	page.program.length, page.program.address = uint64(len(page.filter)), pageAddress+uint64(unsafe.Offsetof(page.filter))
	child.call(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1)
	// No signal may end a held call, or the converted deadline could be written to a stack frame that is used for something else.
	const flags = seccompNewListener | seccompWaitKillable
	descriptor := child.call(unix.SYS_SECCOMP, seccompSetModeFilter, flags, pageAddress+uint64(unsafe.Offsetof(page.program)))
	child.step(func() error {
		process, err := unix.PidfdOpen(child.pid, 0)
		if err != nil {
			return err
		}
		defer unix.Close(process)
		listener, err := unix.PidfdGetfd(process, int(descriptor), 0)
		if err == nil {
			go c.convertDeadlines(listener)
		}
		return err
	})
	child.call(unix.SYS_CLOSE, descriptor)
	return child.err
}

// convertDeadlines returns when the child has ended.
func (c *Clock) convertDeadlines(listener int) {
	defer unix.Close(listener)
	// After a signal or a spurious wake-up, a thread waits again with the deadline that is already converted.
	converted := map[uint32]unix.Timespec{}
	for {
		events := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		unix.Poll(events, -1)
		if events[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var call notification
		if events[0].Revents&unix.POLLIN == 0 || control(listener, seccompReceive, unsafe.Pointer(&call)) != 0 {
			continue
		}
		var deadline unix.Timespec
		local := []unix.Iovec{{Base: (*byte)(unsafe.Pointer(&deadline)), Len: uint64(unsafe.Sizeof(deadline))}}
		remote := []unix.RemoteIovec{{Base: uintptr(call.arguments[deadlineArgument]), Len: int(local[0].Len)}}
		if _, err := unix.ProcessVMReadv(int(call.thread), local, remote, 0); err == nil && deadline != converted[call.thread] {
			deadline = c.machineDeadline(deadline, call.arguments[operationArgument]&futexClockRealtime != 0)
			converted[call.thread] = deadline
			unix.ProcessVMWritev(int(call.thread), local, remote, 0)
		}
		control(listener, seccompSend, unsafe.Pointer(&response{id: call.id, flags: seccompContinue}))
	}
}

func control(listener int, request uintptr, argument unsafe.Pointer) unix.Errno {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument)); errno != unix.EINTR {
			return errno
		}
	}
}

// machineDeadline returns what the machine's clock shows when the host's clock reaches the deadline.
func (c *Clock) machineDeadline(deadline unix.Timespec, onWallClock bool) unix.Timespec {
	const neverSeconds = 1 << 32 // Larger deadlines would overflow below.
	if deadline.Sec >= neverSeconds {
		return deadline
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	now := machineTime(unix.CLOCK_MONOTONIC)
	ahead := c.setting.offsetAt(now)
	if onWallClock {
		now, ahead = now+c.shared.bootTime, ahead+c.setting.jump
	}
	if left := deadline.Nano() - ahead - now; left > 0 {
		now += int64(float64(left) / (1 + float64(c.setting.drift)/(1<<32)))
	}
	return unix.NsecToTimespec(now)
}

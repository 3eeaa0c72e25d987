package main

import (
	"math/rand"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// An exactTimer is a timerfd(2). time.Sleep can be a millisecond late, which is as long as a write takes.
type exactTimer struct {
	descriptor uintptr
	file       *os.File
}

func newExactTimer() exactTimer {
	const monotonicClock = 1
	descriptor, _, errno := syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, monotonicClock, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	mustSucceed("timerfd_create", errno)
	return exactTimer{descriptor, os.NewFile(descriptor, "timer")}
}

func (t exactTimer) sleepUntil(due time.Time) {
	left := time.Until(due)
	if left <= 0 {
		return
	}
	setting := struct{ interval, value syscall.Timespec }{value: syscall.NsecToTimespec(int64(left))}
	_, _, errno := syscall.RawSyscall6(syscall.SYS_TIMERFD_SETTIME, t.descriptor, 0, uintptr(unsafe.Pointer(&setting)), 0, 0, 0)
	mustSucceed("timerfd_settime", errno)
	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	must(err)
}

// atRandomTimes calls `start` at the times of a Poisson process. It catches up if it is late.
func atRandomTimes(perSecond float64, length time.Duration, start func(due time.Time)) {
	timer, began := newExactTimer(), time.Now()
	defer timer.file.Close()
	for due := began; due.Sub(began) < length; due = due.Add(time.Duration(rand.ExpFloat64() / perSecond * 1e9)) {
		timer.sleepUntil(due)
		start(due)
	}
}

func mustSucceed(call string, errno syscall.Errno) {
	if errno != 0 {
		must(os.NewSyscallError(call, errno))
	}
}

// Package clock gives a child process clocks that jump and drift. The machine's own clocks do not change.
//
// A preload library reaches neither a static binary nor a Go program, but both read the time through the vDSO. Start
// points the vDSO symbols of the child at functions that apply a setting from shared memory (child_amd64.go).
// Absolute deadlines of futex calls are converted back to the machine's time (deadlines_amd64.go).
//
// The kernel does not know the setting. So relative timeouts pass at the machine's speed, a wait that has begun ignores
// later changes, and file times are the machine's.
package clock

import (
	"errors"
	"fmt"
	"math"
	"os/exec"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const driftMax = 0.5

// A setting maps the machine's monotonic clock to the clocks of a host. All times are nanoseconds.
type setting struct {
	since  int64 // the machine's monotonic time at the last change
	offset int64 // how far both clocks had drifted by then
	drift  int64 // in units of 2^-32
	jump   int64 // how much further the wall clock is ahead
}

// offsetAt rounds as the child does, so that a change of the setting moves the monotonic clock by exactly nothing.
func (s setting) offsetAt(now int64) int64 {
	elapsed := now - s.since
	return s.offset + (elapsed>>32)*s.drift + (elapsed&math.MaxUint32)*s.drift>>32
}

func machineTime(clock int32) int64 {
	var now unix.Timespec
	unix.ClockGettime(clock, &now)
	return now.Nano()
}

// A Clock belongs to a host and keeps running between the host's processes. The zero value shows the right time.
// Any goroutine may use it.
type Clock struct {
	mutex   sync.Mutex
	setting setting
	shared  *sharedPage // of the newest child, or nil
}

// Start replaces cmd.Start. The previous child must have ended, and the program must not execute another one.
func (c *Clock) Start(cmd *exec.Cmd) error {
	if !Supported() {
		return cmd.Start()
	}
	return c.start(cmd)
}

// Jump moves the wall clock.
func (c *Clock) Jump(distance time.Duration) error {
	return c.change(func(s *setting) { s.jump += int64(distance) })
}

// SetDrift makes both clocks run faster by this fraction, or slower if it is negative.
func (c *Clock) SetDrift(fraction float64) error {
	if !(math.Abs(fraction) < driftMax) {
		return fmt.Errorf("drift %v is not between %v and %v", fraction, -driftMax, driftMax)
	}
	return c.change(func(s *setting) { s.drift = int64(fraction * (1 << 32)) })
}

// Reset ends the drift and sets the wall clock right. The monotonic clock keeps what it has gained or lost.
func (c *Clock) Reset() error {
	if !Supported() {
		return nil
	}
	return c.change(func(s *setting) { s.drift, s.jump = 0, -s.offset })
}

func (c *Clock) change(edit func(*setting)) error {
	if !Supported() {
		return errors.New("clock faults need x86-64, Linux 5.19 or later, and the right to trace a child process")
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.shared.publish(func() setting {
		now := machineTime(unix.CLOCK_MONOTONIC)
		c.setting.offset, c.setting.since = c.setting.offsetAt(now), now
		edit(&c.setting)
		return c.setting
	})
	return nil
}

var support struct {
	once  sync.Once
	works bool
}

// Supported reports whether the clocks of a child can be changed here. The first call tries it.
func Supported() bool {
	support.once.Do(func() {
		probe := exec.Command("true")
		support.works = new(Clock).start(probe) == nil && probe.Wait() == nil
	})
	return support.works
}

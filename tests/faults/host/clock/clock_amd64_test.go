package clock

// The tests compare each reading of the child with readings of the machine before and after it, so load cannot fail them.

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	childVariable = "CLOCK_TEST_CHILD"
	rounding      = int64(time.Millisecond)
	pause         = 30 * time.Millisecond
)

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) == "" {
		os.Exit(m.Run())
	}
	runtime.LockOSThread()
	start := time.Now()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var operation, deadline int64
		if _, err := fmt.Sscanf(lines.Text(), "wait %d %d", &operation, &deadline); err == nil {
			waitTwice(uintptr(operation), unix.NsecToTimespec(deadline))
		}
		if lines.Text() == "watch" {
			go exitIfTimeGoesBack(start)
		}
		fmt.Println(time.Now().UnixNano(), int64(time.Since(start)))
	}
}

// waitTwice first makes a call that returns at once, like a spurious wake-up, and then one that waits for the deadline.
func waitTwice(operation uintptr, deadline unix.Timespec) {
	var futex uint32
	for expected, errno := uintptr(1), unix.Errno(0); errno != unix.ETIMEDOUT; expected = 0 {
		_, _, errno = unix.Syscall6(unix.SYS_FUTEX, uintptr(unsafe.Pointer(&futex)), operation, expected, uintptr(unsafe.Pointer(&deadline)), 0, 1)
	}
}

func exitIfTimeGoesBack(start time.Time) {
	for previous, now := time.Duration(0), time.Duration(0); now >= previous; {
		previous, now = now, time.Since(start)
	}
	os.Exit(1)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expectBetween(t *testing.T, low, value, high int64) {
	t.Helper()
	if value < low-rounding || value > high+rounding {
		t.Fatalf("%d is not between %d and %d", value, low, high)
	}
}

// newClock skips only if the machine refuses a system call. Supported is also false if the child crashes.
func newClock(t *testing.T) *Clock {
	probe := exec.Command("true")
	if err := new(Clock).start(probe); err != nil {
		t.Skip(err)
	}
	must(t, probe.Wait())
	return new(Clock)
}

type reading struct{ before, wall, monotonic, after int64 }

func startChild(t *testing.T, clock *Clock) (ask func(request string) reading) {
	command := exec.Command("/proc/self/exe")
	command.Env = append(os.Environ(), childVariable+"=1")
	input, _ := command.StdinPipe()
	output, _ := command.StdoutPipe()
	must(t, clock.Start(command))
	hung := time.AfterFunc(time.Minute, func() { command.Process.Kill() })
	t.Cleanup(func() { hung.Stop(); command.Process.Kill(); command.Wait() })
	return func(request string) (r reading) {
		r.before = time.Now().UnixNano()
		io.WriteString(input, request+"\n")
		_, err := fmt.Fscanln(output, &r.wall, &r.monotonic)
		must(t, err)
		r.after = time.Now().UnixNano()
		return r
	}
}

func TestAJumpMovesOnlyTheWallClockOfOneChild(t *testing.T) {
	clock := newClock(t)
	ask, askOther := startChild(t, clock), startChild(t, new(Clock))
	first, total := ask(""), int64(0)
	for _, jump := range []time.Duration{3 * time.Hour, -8 * time.Hour} {
		must(t, clock.Jump(jump))
		total += int64(jump)
		r, other := ask(""), askOther("")
		expectBetween(t, r.before, r.wall-total, r.after)
		expectBetween(t, 0, r.monotonic-first.monotonic, r.after-first.before)
		expectBetween(t, other.before, other.wall, other.after)
	}
}

func TestBothClocksDriftUntilReset(t *testing.T) {
	clock := newClock(t)
	ask := startChild(t, clock)
	for _, percent := range []int64{120, 80} {
		must(t, clock.SetDrift(float64(percent-100)/100))
		first := ask("")
		time.Sleep(3 * pause)
		second := ask("")
		for _, passed := range []int64{second.wall - first.wall, second.monotonic - first.monotonic} {
			expectBetween(t, second.before-first.after, passed*100/percent, second.after-first.before)
		}
		must(t, clock.Reset())
		time.Sleep(pause)
		r := ask("")
		expectBetween(t, r.before, r.wall, r.after)
	}
}

func TestTheMonotonicClockNeverGoesBack(t *testing.T) {
	clock := newClock(t)
	ask := startChild(t, clock)
	ask("watch")
	for range 20000 {
		must(t, clock.SetDrift(0.4))
		must(t, clock.Reset())
		must(t, clock.SetDrift(-0.4))
	}
	ask("")
}

func TestEachNewChildSeesTheJumpThroughLibc(t *testing.T) {
	clock := newClock(t)
	must(t, clock.Jump(-time.Hour))
	// These call clock_gettime, gettimeofday and time.
	for _, words := range [][]string{{"date", "+%s"}, {"bash", "-c", "echo $EPOCHREALTIME"}, {"perl", "-e", "print time"}} {
		var output strings.Builder
		command := exec.Command(words[0], words[1:]...)
		command.Stdout = &output
		before := time.Now().Add(-time.Second).UnixNano()
		must(t, clock.Start(command))
		must(t, command.Wait())
		var seconds int64
		fmt.Sscanf(output.String(), "%d", &seconds)
		expectBetween(t, before, time.Unix(seconds, 0).Add(time.Hour).UnixNano(), time.Now().UnixNano())
	}
}

// Without the conversion, a wait ends at once or after an hour.
func TestAnAbsoluteDeadlineCountsOnTheClockOfTheChild(t *testing.T) {
	for _, offset := range []int64{int64(time.Hour), -int64(time.Second)} {
		clock := newClock(t)
		clock.setting = setting{offset: offset, jump: offset}
		ask := startChild(t, clock)
		deadline := ask("").wall + int64(pause)
		r := ask(fmt.Sprint("wait ", futexWaitBitset|futexClockRealtime, deadline))
		expectBetween(t, deadline, r.wall, deadline+int64(time.Minute))

		deadline = machineTime(unix.CLOCK_MONOTONIC) + int64(pause)
		ask(fmt.Sprint("wait ", futexWaitBitset, deadline+offset))
		expectBetween(t, deadline, machineTime(unix.CLOCK_MONOTONIC), deadline+int64(time.Minute))
	}
}

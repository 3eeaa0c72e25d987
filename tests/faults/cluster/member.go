package cluster

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"rallypoint/faults/host/clock"
	"rallypoint/faults/host/disk"
	"rallypoint/faults/host/network"
	"rallypoint/faults/workload"
)

const (
	restartPause = 500 * time.Millisecond
	// A member that has not stopped this long after SIGTERM is killed.
	terminationTimeout = 3 * time.Second
	// A paused process notices an error of its disk only when it continues.
	exitDelayMax      = 15 * time.Second
	panicExitStatus   = 2
	divergenceMessage = "restart this member: it then sets its data aside"
)

var noSpaceMessage = regexp.MustCompile(`(?i)no space left on device|disk quota exceeded|error="ResourceExhausted`)

// Exit describes a process that ended although the test did not stop it.
type Exit struct {
	Member string
	Status string
	// Crashed is true if a signal or a Go panic ended the process.
	Crashed bool
	// Expected is true if the process had a reason to stop, such as a failing disk.
	Expected bool
	LogTail  string
}

// Member is a host and its server process. A process that ends is restarted, as by systemd.
// Faults may overlap, so each one returns the function that ends it, and the member counts them.
type Member struct {
	workload.Endpoint
	Name  string
	Host  int
	Disk  *disk.Disk
	Clock clock.Clock

	cluster *Cluster
	// Only exclusive faults use these two.
	peerURL string
	moves   int

	mutex     sync.Mutex
	binary    string
	arguments []string    // It is nil while the host is not part of the cluster.
	process   *process    // It is nil while none runs.
	command   *os.Process // An operator runs it on this host.
	kills     int
	pauses    int
	diskDelay time.Duration
	excuses   int
	starts    int
	exits     []Exit
}

type process struct {
	command     *exec.Cmd
	ended       chan struct{}
	excusedAt   time.Time
	terminating bool
}

func (m *Member) String() string { return m.Name }

// Kill sends SIGKILL and keeps the member down until the returned function is called.
func (m *Member) Kill() (restart func()) {
	m.change(func() { m.kills++ })
	return func() { m.change(func() { m.kills-- }) }
}

// Pause freezes the process until the returned function is called.
func (m *Member) Pause() (resume func()) {
	m.change(func() { m.pauses++ })
	return func() { m.change(func() { m.pauses-- }) }
}

// SlowDisk adds a delay to each sync until the returned function is called.
func (m *Member) SlowDisk(delay time.Duration) (undo func()) {
	add := func(delay time.Duration) {
		m.change(func() {
			m.diskDelay += delay
			m.Disk.SetDelay(m.diskDelay)
		})
	}
	add(delay)
	return func() { add(-delay) }
}

// CutPower stops the host without closing its connections, and loses what its disk has not synced.
func (m *Member) CutPower() (restore func()) {
	heal := m.cluster.Network.Cut(network.Around(m.Host))
	m.change(func() {
		m.kills++
		m.signal(syscall.SIGSTOP) // Otherwise the process could see the errors of its disk.
		if m.command != nil {
			_ = m.command.Kill() // It fails only if the command has ended.
		}
		m.Disk.CutPower()
		m.stop()
		must(m.Disk.RestorePower())
		must(m.changeBootID())
	})
	return func() {
		heal()
		m.change(func() { m.kills-- })
	}
}

// ExpectExit allows the member to stop by itself until shortly after the returned function is called.
func (m *Member) ExpectExit() (done func()) {
	m.change(func() { m.excuses++ })
	return func() { m.change(func() { m.excuses-- }) }
}

// ExpectFullDisk is ExpectExit for etcd and older releases. The Rallypoint under test must wait for room.
func (m *Member) ExpectFullDisk() (done func()) {
	m.mutex.Lock()
	waits := m.waitsForRoom(m.binary)
	if m.process != nil {
		waits = m.waitsForRoom(m.process.command.Args[0])
	}
	m.mutex.Unlock()
	if waits {
		return func() {}
	}
	return m.ExpectExit()
}

func (m *Member) waitsForRoom(binary string) bool {
	return m.cluster.Server.IsRallypoint() && binary != m.cluster.OldBinary
}

// Upgrade stops the process with SIGTERM and starts the binary under test.
func (m *Member) Upgrade() {
	var old *process
	m.change(func() {
		m.binary = m.cluster.Server.Binary
		if old = m.process; old != nil {
			old.terminating = true
			m.signal(syscall.SIGTERM)
		}
	})
	if old != nil {
		select {
		case <-old.ended:
		case <-time.After(terminationTimeout):
		}
		m.change(func() {
			if m.process == old {
				log.Printf("%s has not stopped after SIGTERM and is killed", m)
				m.stop()
			}
		})
	}
}

// Exits returns the number of starts, and the processes that ended by themselves.
func (m *Member) Exits() (starts int, exits []Exit) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.starts, append(exits, m.exits...)
}

// MemoryBytes returns the resident memory of the process, or 0 if none runs.
func (m *Member) MemoryBytes() int64 {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.process == nil {
		return 0
	}
	var virtual, resident int64
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", m.process.command.Process.Pid))
	if _, err := fmt.Sscan(string(text), &virtual, &resident); err != nil {
		return 0
	}
	return resident * int64(os.Getpagesize())
}

func (m *Member) enable(state string, members []*Member) {
	m.restartWith(m.commandLine(m.identityOptions(state, members)))
}

func (m *Member) restartWith(arguments []string) {
	m.change(func() {
		m.stop()
		m.arguments = arguments
	})
}

func (m *Member) disable() { m.change(func() { m.arguments = nil }) }

// change applies an update and then starts, stops or freezes the process as the new state demands.
func (m *Member) change(update func()) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.process != nil && m.excuses > 0 {
		m.process.excusedAt = time.Now()
	}
	update()
	switch {
	case m.kills > 0 || m.arguments == nil:
		m.stop()
	case m.pauses > 0:
		m.signal(syscall.SIGSTOP)
	case m.process == nil:
		m.start()
	default:
		m.signal(syscall.SIGCONT)
	}
}

func (m *Member) start() {
	output, err := os.OpenFile(m.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	must(err)
	defer output.Close()
	started := &process{command: exec.Command(m.binary, m.arguments...), ended: make(chan struct{})}
	started.command.Stdout, started.command.Stderr = output, output
	started.command.Env = []string{} // Variables such as ETCD_NAME would change the server's options.
	if m.cluster.Threads != 0 {
		// etcd and older releases ignore the variable, but they would refuse the flag.
		started.command.Env = []string{fmt.Sprint("RALLYPOINT_THREADS=", m.cluster.Threads)}
	}
	if m.Host%2 == 0 {
		// These leaders serve a member that was away from the log on disk. The others send snapshots, as the data is small.
		started.command.Env = append(started.command.Env, "RALLYPOINT_CATCH_UP_LOG_BYTES=100000000")
	}
	must(m.cluster.Network.On(m.Host, func() error {
		if m.cluster.ClockFaults {
			return m.Clock.Start(started.command)
		}
		return started.command.Start()
	}))
	m.process = started
	m.starts++
	go m.supervise(started)
}

func (m *Member) supervise(started *process) {
	_ = started.command.Wait() // ProcessState holds the same information.
	close(started.ended)
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.process == started {
		m.recordExit(false)
		time.AfterFunc(restartPause, func() { m.change(func() {}) })
	}
}

func (m *Member) stop() {
	if m.process != nil {
		m.signal(syscall.SIGKILL)
		<-m.process.ended
		m.recordExit(true)
	}
}

func (m *Member) recordExit(killed bool) {
	ended := m.process
	m.process = nil
	state := ended.command.ProcessState
	status := state.Sys().(syscall.WaitStatus)
	if killed && status.Signal() == syscall.SIGKILL || ended.terminating && (state.Success() || status.Signal() == syscall.SIGTERM) {
		return
	}
	crashed := status.Signaled() || status.ExitStatus() == panicExitStatus
	tail := m.lastLogLines()
	excused := m.excuses > 0 || time.Since(ended.excusedAt) < exitDelayMax || endsWithKeyMismatch(tail)
	// A member whose state differs repairs itself at its next start, so no other checker would notice.
	expected := excused && !strings.Contains(tail, divergenceMessage)
	// Another fault at the same time does not excuse an exit for lack of space.
	if m.waitsForRoom(ended.command.Args[0]) && noSpaceMessage.MatchString(lastLineOf(tail)) {
		// Only the first start of an empty directory fails at once, as the manual says.
		_, err := os.Stat(m.path("mount/data/identity"))
		expected = os.IsNotExist(err) && strings.Contains(lastLineOf(tail), `"can't start"`)
	}
	exit := Exit{Member: m.Name, Status: state.String(), Crashed: crashed, Expected: expected, LogTail: tail}
	log.Printf("%s has ended by itself: %s (expected: %t)", m, exit.Status, exit.Expected)
	m.exits = append(m.exits, exit)
}

func (m *Member) signal(signal syscall.Signal) {
	if m.process != nil {
		_ = m.process.command.Process.Signal(signal) // It fails only if the process has ended, which supervise notices.
	}
}

func (m *Member) lastLogLines() string {
	const bytesMax = 1000
	text, err := os.ReadFile(m.path("log"))
	if err != nil {
		return err.Error()
	}
	if len(text) > bytesMax {
		text = text[len(text)-bytesMax:]
	}
	return strings.TrimSpace(string(text))
}

func lastLineOf(text string) string { return text[strings.LastIndex(text, "\n")+1:] }

// must ends the run if the test's own machinery has failed.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

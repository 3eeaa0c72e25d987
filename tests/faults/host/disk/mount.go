package disk

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	requestBytesMax = 128 << 10
	// Beyond this, the oldest changes become durable without a sync, which frees the memory of removed files.
	pendingChangesMax = 64
	killPollInterval  = 10 * time.Millisecond
)

// A mount serves the kernel's requests until the next power loss. The kernel handles file locks by itself.
type mount struct {
	fuse.RawFileSystem // answers ENOSYS, after which the kernel does not ask again
	disk               *Disk
	server             *fuse.Server
	powered            bool
	inodes             map[uint64]*inode // those that the kernel knows
	lookups            map[uint64]uint64 // the kernel's references to them
	openCounts         map[*inode]int    // only of files that are open
	listings           map[uint64][]fuse.DirEntry
	lastHandle         uint64
}

// attach does not use go-fuse's DirectMount, whose descriptor child processes inherit. If the runner died, a member
// would then keep the connection open and wait for an answer forever.
func (d *Disk) attach() error {
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/fuse: %w", err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other,max_read=%d", device, requestBytesMax)
	if err := unix.Mount("faults", d.directory, "fuse", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOATIME, options); err != nil {
		unix.Close(device)
		return fmt.Errorf("mount %s: %w", d.directory, err)
	}
	m := &mount{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), disk: d, powered: true,
		inodes: map[uint64]*inode{d.root.id: d.root}, lookups: map[uint64]uint64{d.root.id: 1},
		listings: map[uint64][]fuse.DirEntry{}, openCounts: map[*inode]int{},
	}
	m.server, err = fuse.NewServer(m, fmt.Sprintf("/dev/fd/%d", device), &fuse.MountOptions{
		MaxWrite: requestBytesMax, MaxBackground: 12,
		DisableXAttrs: true, DisableReadDirPlus: true, ExplicitDataCacheControl: true,
	})
	if err != nil {
		unix.Unmount(d.directory, unix.MNT_DETACH)
		return fmt.Errorf("serve %s: %w", d.directory, err)
	}
	d.update(func() { d.mount = m })
	go m.server.Serve()
	return disablePolling(d.directory)
}

// disablePolling polls a file that go-fuse provides for this purpose and answers with ENOSYS. Otherwise os.Open in
// this process would send the first poll from inside Go's runtime, which can block the goroutine that must answer it.
func disablePolling(directory string) error {
	// A child that inherited the file would wait for this process when it closes it, while this process waits for the child.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	file, err := unix.Open(directory+"/.go-fuse-epoll-hack", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("first request to %s: %w", directory, err)
	}
	unix.Poll([]unix.PollFd{{Fd: int32(file), Events: unix.POLLIN}}, 0)
	return unix.Close(file)
}

// inspect runs an action that no stall affects.
func (m *mount) inspect(header *fuse.InHeader, action func(*inode) fuse.Status) fuse.Status {
	m.disk.mutex.Lock()
	defer m.disk.mutex.Unlock()
	// A read ahead may arrive after the kernel has forgotten the file.
	node := m.inodes[header.NodeId]
	if !m.powered || node == nil {
		return fuse.EIO
	}
	return action(node)
}

// change runs an action when the disk is not stalled and, if it is direct, when the delay has passed.
func (m *mount) change(interrupt <-chan struct{}, header *fuse.InHeader, kind writeKind, action func(*inode) fuse.Status) fuse.Status {
	d := m.disk
	d.mutex.Lock()
	defer d.mutex.Unlock()
	for start := time.Now(); m.powered; {
		left := d.delay - time.Since(start)
		if d.stalled {
			left = time.Hour
		} else if kind == buffered || left <= 0 {
			if !d.ignoresSyncs {
				d.journal.commit(d.journal.end() - pendingChangesMax)
			}
			return action(m.inodes[header.NodeId])
		}
		changed := d.changed
		d.mutex.Unlock()
		killed := wait(left, changed, interrupt, header.Pid)
		d.mutex.Lock()
		if killed {
			return fuse.EINTR
		}
	}
	return fuse.EIO
}

// wait returns when the time is over, the faults change or the thread is killed. The kernel reports only the first signal
// that the thread gets, and a real disk ignores signals such as SIGSTOP. So from then on it looks for SIGKILL itself.
func wait(limit time.Duration, changed, interrupt <-chan struct{}, thread uint32) (killed bool) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	var poll <-chan time.Time
	for {
		select {
		case <-timer.C:
			return false
		case <-changed:
			return false
		case <-interrupt:
			interrupt = nil
		case <-poll:
		}
		if isKilled(thread) {
			return true
		}
		poll = time.After(killPollInterval)
	}
}

// isKilled is also true when another thread ends the process, because the kernel then sends SIGKILL to this one.
func isKilled(thread uint32) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread))
	_, rest, found := strings.Cut(string(status), "\nSigPnd:")
	if err != nil || !found {
		return true
	}
	pending, _ := strconv.ParseUint(strings.Fields(rest)[0], 16, 64)
	return pending&(1<<(syscall.SIGKILL-1)) != 0
}

func (m *mount) fails() bool {
	return m.disk.errorRate > 0 && m.disk.errorRandom.Float64() < m.disk.errorRate
}

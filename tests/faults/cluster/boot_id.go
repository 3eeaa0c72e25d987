package cluster

import (
	"fmt"
	"os"
	"syscall"
	"time"
)

// mountBootID gives the host a boot id of its own. Members with equal ids may assume that they share a monotonic clock.
func (m *Member) mountBootID() error {
	if err := m.changeBootID(); err != nil {
		return err
	}
	return m.cluster.Network.On(m.Host, func() error {
		if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
			return err
		}
		// The host must still see the disks when they are mounted again.
		if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SLAVE, ""); err != nil {
			return err
		}
		return syscall.Mount(m.path("boot_id"), "/proc/sys/kernel/random/boot_id", "", syscall.MS_BIND, "")
	})
}

func (m *Member) changeBootID() error {
	return os.WriteFile(m.path("boot_id"), []byte(fmt.Sprintf("%s-%x\n", m, time.Now().UnixNano())), 0o644)
}

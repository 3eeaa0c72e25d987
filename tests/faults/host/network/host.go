package network

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	deviceName     = "test0"
	packetBytesMax = 9000
	firstAddress   = 100
)

// Address returns the IP address of a host. It exists only in the namespaces of the test.
func Address(host int) net.IP { return net.IPv4(10, 77, 0, byte(firstAddress+host)) }

// destination returns the host to which an IPv4 packet goes (RFC 791 3.1), or a negative number.
func destination(packet []byte) int {
	if len(packet) < 20 || packet[0]>>4 != 4 {
		return -1
	}
	return int(packet[19]) - firstAddress
}

// host is a network namespace with one thread that stays in it.
type host struct {
	device *os.File
	work   chan func()
}

func newHost(number int) (*host, error) {
	host := &host{work: make(chan func())}
	go func() {
		runtime.LockOSThread()
		for function := range host.work {
			function()
		}
	}()
	return host, host.call(func() (err error) {
		if number != Clients {
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				return err
			}
		}
		if host.device, err = openDevice(); err != nil {
			return fmt.Errorf("/dev/net/tun: %w", err)
		}
		configure := exec.Command("ip", "-batch", "-")
		configure.Stdin = strings.NewReader(fmt.Sprintf("link set lo up\naddress add %s/24 dev %[2]s\nlink set %[2]s mtu %d up\n",
			Address(number), deviceName, packetBytesMax))
		if output, err := configure.CombinedOutput(); err != nil {
			return fmt.Errorf("ip: %w: %s", err, output)
		}
		return nil
	})
}

func (h *host) call(function func() error) error {
	result := make(chan error)
	h.work <- func() { result <- function() }
	return <-result
}

func (h *host) receive(packet []byte) {
	_, _ = h.device.Write(packet) // A packet that the kernel refuses is lost, as on a real network.
}

func openDevice() (*os.File, error) {
	request, err := unix.NewIfreq(deviceName)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	descriptor, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(descriptor, unix.TUNSETIFF, request); err != nil {
		unix.Close(descriptor)
		return nil, err
	}
	return os.NewFile(uintptr(descriptor), deviceName), nil
}

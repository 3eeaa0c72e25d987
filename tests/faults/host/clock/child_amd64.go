package clock

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants of functions_amd64.s.
const (
	pagePlaceholder = 0x1122334455667788 // stands for the address of the shared page in the child
	monotonicClock  = unix.CLOCK_MONOTONIC
	wallClocks      = 1<<unix.CLOCK_REALTIME | 1<<unix.CLOCK_REALTIME_COARSE
	monotonicClocks = 1<<unix.CLOCK_MONOTONIC | 1<<unix.CLOCK_MONOTONIC_COARSE | 1<<unix.CLOCK_MONOTONIC_RAW | 1<<unix.CLOCK_BOOTTIME
)

const (
	pageBytes    = 4096
	vdsoBytesMax = 1 << 20
)

// machineCode is long enough for each function of functions_amd64.s.
type machineCode [256]byte

var replacedNames = [...]string{"clock_gettime", "gettimeofday", "time"}

// replacements returns the functions in the order of replacedNames.
func replacements() [len(replacedNames)]*machineCode

// A sharedPage is written by this process. The child reads and executes it.
type sharedPage struct {
	sequence  uint64 // odd while the setting changes
	setting   setting
	bootTime  int64  // the machine's wall time minus its monotonic time
	original  uint64 // the child's address of the kernel's clock_gettime
	functions [len(replacedNames)]machineCode
	filter    [len(deadlineFilter)]unix.SockFilter
	program   struct{ length, address uint64 } // the sock_fprog of the filter
}

// publish keeps the child from reading the time while next runs. Otherwise the child could apply the old drift to a
// time after the change, and its next reading could be earlier.
func (p *sharedPage) publish(next func() setting) {
	if p == nil {
		next()
		return
	}
	atomic.AddUint64(&p.sequence, 1)
	p.setting = next()
	atomic.AddUint64(&p.sequence, 1)
}

// bootTime takes the best of several readings, because the thread may be preempted between the two clocks.
func bootTime() (best int64) {
	for range 5 {
		if difference := machineTime(unix.CLOCK_REALTIME) - machineTime(unix.CLOCK_MONOTONIC); difference > best {
			best = difference
		}
	}
	return best
}

// replacePage returns the file behind a new shared page.
func (c *Clock) replacePage() (*os.File, error) {
	descriptor, err := unix.MemfdCreate("clock", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(descriptor), "clock")
	var memory []byte
	if err = file.Truncate(pageBytes); err == nil {
		memory, err = unix.Mmap(descriptor, 0, pageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	if c.shared != nil {
		unix.Munmap((*[pageBytes]byte)(unsafe.Pointer(c.shared))[:])
	}
	c.shared = (*sharedPage)(unsafe.Pointer(&memory[0]))
	c.shared.setting, c.shared.bootTime = c.setting, bootTime()
	return file, nil
}

func (c *Clock) start(cmd *exec.Cmd) error {
	runtime.LockOSThread() // Only the thread that started the child may trace it.
	defer runtime.UnlockOSThread()
	c.mutex.Lock()
	defer c.mutex.Unlock()
	file, err := c.replacePage()
	if err != nil {
		return fmt.Errorf("create the shared page of a clock: %w", err)
	}
	defer file.Close()
	cmd.ExtraFiles = append(cmd.ExtraFiles, file)
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Ptrace = true
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := c.install(cmd.Process.Pid, uint64(syscall.Stderr+len(cmd.ExtraFiles))); err != nil {
		cmd.Process.Kill()
		cmd.Wait()
		return fmt.Errorf("replace the clocks of %s: %w", cmd.Path, err)
	}
	return nil
}

// install prepares a child that has not run its first instruction yet, and lets it go.
func (c *Clock) install(pid int, pageDescriptor uint64) error {
	child := &tracee{pid: pid}
	child.awaitTrap()
	address := child.call(unix.SYS_MMAP, 0, pageBytes, unix.PROT_READ|unix.PROT_EXEC, unix.MAP_SHARED, pageDescriptor)
	child.call(unix.SYS_CLOSE, pageDescriptor)
	if child.err != nil {
		return child.err
	}
	for i, code := range replacements() {
		copy(c.shared.functions[i][:], bytes.Replace(code[:], word(pagePlaceholder), word(address), 1))
	}
	if err := c.shared.redirectSymbols(child, address); err != nil {
		return err
	}
	if err := c.interceptDeadlines(child, address); err != nil {
		return err
	}
	return unix.PtraceDetach(pid)
}

// redirectSymbols changes the child's private copy of the vDSO's symbol table, before libc or Go's runtime reads it.
func (p *sharedPage) redirectSymbols(child *tracee, pageAddress uint64) error {
	base, err := vdsoAddress(child.pid)
	if err != nil {
		return err
	}
	image, err := elf.NewFile(io.NewSectionReader(child, int64(base), vdsoBytesMax))
	if err != nil {
		return err
	}
	symbols, err := image.DynamicSymbols()
	if err != nil {
		return err
	}
	table := base + image.SectionByType(elf.SHT_DYNSYM).Offset + elf.Sym64Size // DynamicSymbols omits the first entry.
	for position, symbol := range symbols {
		if symbol.Name == "__vdso_clock_gettime" {
			p.original = base + symbol.Value
		}
		for i, name := range replacedNames {
			if strings.TrimPrefix(symbol.Name, "__vdso_") == name {
				target := pageAddress + uint64(unsafe.Offsetof(p.functions)) + uint64(i*len(machineCode{}))
				child.write(table+uint64(position)*elf.Sym64Size+uint64(unsafe.Offsetof(elf.Sym64{}.Value)), word(target-base))
			}
		}
	}
	if p.original == 0 {
		return errors.New("the vDSO has no clock_gettime")
	}
	return child.err
}

func vdsoAddress(pid int) (uint64, error) {
	const vdsoKey = 33 // AT_SYSINFO_EHDR
	pairs, err := os.ReadFile(fmt.Sprintf("/proc/%d/auxv", pid))
	if err != nil {
		return 0, err
	}
	for ; len(pairs) >= 16; pairs = pairs[16:] {
		if binary.LittleEndian.Uint64(pairs) == vdsoKey {
			return binary.LittleEndian.Uint64(pairs[8:]), nil
		}
	}
	return 0, errors.New("the process has no vDSO")
}

func word(value uint64) []byte { return binary.LittleEndian.AppendUint64(nil, value) }

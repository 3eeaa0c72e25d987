package clock

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// A tracee is a child that is stopped under ptrace. After the first error, which err keeps, no further step is taken.
type tracee struct {
	pid int
	err error
}

func (t *tracee) step(action func() error) {
	if t.err == nil {
		t.err = action()
	}
}

func (t *tracee) awaitTrap() {
	t.step(func() error {
		var status unix.WaitStatus
		_, err := unix.Wait4(t.pid, &status, 0, nil)
		for err == unix.EINTR {
			_, err = unix.Wait4(t.pid, &status, 0, nil)
		}
		if err == nil && status.StopSignal() != unix.SIGTRAP {
			return fmt.Errorf("the child has wait status %#x instead of a trap", uint32(status))
		}
		return err
	})
}

func (t *tracee) ReadAt(buffer []byte, address int64) (int, error) {
	return unix.PtracePeekData(t.pid, uintptr(address), buffer)
}

func (t *tracee) write(address uint64, data []byte) {
	t.step(func() error { _, err := unix.PtracePokeData(t.pid, uintptr(address), data); return err })
}

// call makes the child execute one system call, and restores its code and registers. Missing arguments are zero.
func (t *tracee) call(number uint64, arguments ...uint64) uint64 {
	instruction := []byte{0x0f, 0x05} // SYSCALL
	savedCode := make([]byte, len(instruction))
	var saved unix.PtraceRegs
	t.step(func() error { return unix.PtraceGetRegs(t.pid, &saved) })
	t.step(func() error { _, err := t.ReadAt(savedCode, int64(saved.Rip)); return err })

	registers := saved
	registers.Rax = number
	for i, register := range []*uint64{&registers.Rdi, &registers.Rsi, &registers.Rdx, &registers.R10, &registers.R8, &registers.R9} {
		*register = 0
		if i < len(arguments) {
			*register = arguments[i]
		}
	}
	t.write(saved.Rip, instruction)
	t.step(func() error { return unix.PtraceSetRegs(t.pid, &registers) })
	t.step(func() error { return unix.PtraceSingleStep(t.pid) })
	t.awaitTrap()
	t.step(func() error { return unix.PtraceGetRegs(t.pid, &registers) })

	t.write(saved.Rip, savedCode)
	t.step(func() error { return unix.PtraceSetRegs(t.pid, &saved) })
	if t.err == nil && int64(registers.Rax) < 0 {
		t.err = fmt.Errorf("system call %d in the child: %w", number, unix.Errno(-registers.Rax))
	}
	return registers.Rax
}

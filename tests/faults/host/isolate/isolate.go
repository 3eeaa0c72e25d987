// Package isolate runs a function in a child process with its own network, mounts and process table.
// The function can reach no other host, and all processes and mounts that it leaves end with it.
package isolate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

const (
	taskVariable     = "RALLYPOINT_ISOLATED_TASK"
	outputDescriptor = 3
)

// Task is a function whose input and output can be encoded as JSON.
type Task[Input, Output any] struct {
	Name     string
	Function func(Input) Output
}

// Run starts this program again and returns the function's output. The child's messages go to messages.
func (t Task[Input, Output]) Run(input Input, messages io.Writer) (output Output, err error) {
	if os.Geteuid() != 0 {
		return output, errors.New("the test creates namespaces and mounts; run it as root")
	}
	encoded, err := json.Marshal(input)
	if err != nil {
		return output, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return output, err
	}
	defer reader.Close()
	child := exec.Command("/proc/self/exe")
	child.Args[0] = os.Args[0]
	child.Env = append(os.Environ(), taskVariable+"="+t.Name)
	child.Stdin, child.Stdout, child.Stderr = bytes.NewReader(encoded), messages, messages
	child.ExtraFiles = []*os.File{writer}
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // With this flag, Go also makes all mounts private.
		Pdeathsig:    syscall.SIGKILL,
	}
	runtime.LockOSThread() // Pdeathsig is sent when the starting thread ends.
	defer runtime.UnlockOSThread()
	err = child.Start()
	writer.Close()
	if err != nil {
		return output, fmt.Errorf("cannot create namespaces (a container needs --privileged): %w", err)
	}
	decodeErr := json.NewDecoder(reader).Decode(&output)
	if err := child.Wait(); err != nil {
		return output, fmt.Errorf("the test process has failed: %w", err)
	}
	return output, decodeErr
}

// Serve must be called at the start of the program. In a child of Run it calls the function and exits.
func (t Task[Input, Output]) Serve() {
	if os.Getenv(taskVariable) != t.Name || os.Getpid() != 1 {
		return
	}
	syscall.CloseOnExec(outputDescriptor)
	if err := syscall.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		log.Fatalf("cannot mount /proc: %v", err)
	}
	// The mounts are already separate from the machine's. This shares them with namespaces that the function creates.
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SHARED, ""); err != nil {
		log.Fatalf("cannot share the mounts: %v", err)
	}
	var input Input
	if err := json.NewDecoder(os.Stdin).Decode(&input); err != nil {
		log.Fatalf("cannot read the input of %s: %v", t.Name, err)
	}
	if err := json.NewEncoder(os.NewFile(outputDescriptor, "output")).Encode(t.Function(input)); err != nil {
		log.Fatalf("cannot write the output of %s: %v", t.Name, err)
	}
	os.Exit(0)
}

//go:build !amd64

package clock

import (
	"errors"
	"os/exec"
)

type sharedPage struct{}

func (*sharedPage) publish(func() setting) {}

func (*Clock) start(*exec.Cmd) error { return errors.New("clock faults need x86-64") }

package cluster

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"rallypoint/faults/workload"
)

// Server is a program that takes etcd's options and speaks its API.
type Server struct {
	Binary string
	// Name and Version are for display, such as "etcd" and "3.4.23".
	Name, Version string
	APIs          map[workload.API]bool
}

// Inspect asks a binary what it is and which interfaces it has.
func Inspect(binary string) (Server, error) {
	path, err := exec.LookPath(binary)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return Server{}, fmt.Errorf("cannot run the server: %w", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	version, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return Server{}, fmt.Errorf("%s --version has failed: %w", path, err)
	}
	help, _ := exec.CommandContext(ctx, path, "--help").CombinedOutput() // Its exit status differs between servers.
	server := Server{Binary: path, Name: filepath.Base(path), APIs: map[workload.API]bool{
		workload.V3:      true,
		workload.V2:      strings.Contains(string(help), "--enable-v2"),
		workload.Joining: strings.Contains(string(help), "--allow-join"),
	}}
	text := strings.ToLower(string(version))
	if _, rest, found := strings.Cut(text, "rallypoint"); found {
		server.Name, text = "Rallypoint", rest
		server.APIs[workload.V2], server.APIs[workload.Rallypoint] = true, true
	}
	server.Version = regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(text)
	return server, nil
}

func (s Server) String() string { return s.Name + " " + s.Version }

// IsRallypoint is false for etcd and other servers.
func (s Server) IsRallypoint() bool { return s.APIs[workload.Rallypoint] }

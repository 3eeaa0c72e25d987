package main

// Members on loopback.

import (
	"fmt"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

type member struct {
	name, address, peerURL, data string
	arguments                    []string
	readDelay                    time.Duration // strace adds it to each read of a file
	process                      *exec.Cmd
	clients                      []*client
}

var (
	members    []*member
	takenPorts = map[int]bool{}
)

// freeAddress avoids the ports of outgoing connections, which could take that of a stopped member.
func freeAddress() string {
	for {
		port := 10000 + rand.Intn(20000)
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil && listener.Close() == nil && !takenPorts[port] {
			takenPorts[port] = true
			return listener.Addr().String()
		}
		if err != nil && !strings.Contains(err.Error(), syscall.EADDRINUSE.Error()) {
			must(err)
		}
	}
}

// newMember adds a member that is not started yet.
func newMember() *member {
	listened := freeAddress()
	advertised := listened
	if *roundTrip > 0 {
		advertised = freeAddress()
		startProxy(advertised, listened)
	}
	m := &member{name: fmt.Sprint("m", len(members)), address: freeAddress(), peerURL: "http://" + advertised}
	m.data = filepath.Join(folder, m.name)
	m.arguments = append([]string{serverBinary, "--name", m.name, "--data-dir", m.data,
		"--quota-backend-bytes", fmt.Sprint(int64(100) << 30),
		"--listen-client-urls", "http://" + m.address, "--advertise-client-urls", "http://" + m.address,
		"--listen-peer-urls", "http://" + listened, "--initial-advertise-peer-urls", m.peerURL,
	}, strings.Fields(*options)...)
	members = append(members, m)
	return m
}

func initialCluster() string {
	var all []string
	for _, m := range members {
		all = append(all, m.name+"="+m.peerURL)
	}
	return strings.Join(all, ",")
}

// startCluster returns the leader.
func startCluster(size int) *member {
	for range size {
		newMember()
	}
	for _, m := range members {
		m.arguments = append(m.arguments, "--initial-cluster", initialCluster())
		m.start()
	}
	for _, m := range members {
		m.connect()
	}
	return findLeader()
}

// findLeader also puts it first in `members`.
func findLeader() *member {
	for i, m := range members {
		if m.client(0).status().isLeader {
			members[0], members[i] = m, members[0]
		}
	}
	return members[0]
}

func (m *member) start() {
	arguments := m.arguments
	if m.readDelay > 0 {
		const reads = "pread64,preadv,preadv2"
		arguments = append([]string{"strace", "-D", "-f", "-qq", "--seccomp-bpf", "-o", os.DevNull,
			"-e", "signal=none", "-e", "raw=all", "-e", "trace=" + reads,
			"-e", fmt.Sprintf("inject=%s:delay_exit=%d", reads, m.readDelay.Microseconds())}, arguments...)
	}
	log, err := os.OpenFile(m.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	defer log.Close()
	m.process = exec.Command(arguments[0], arguments[1:]...)
	m.process.Stdout, m.process.Stderr = log, log
	if *diskRate > 0 || *syncTime > 0 {
		startOnSlowDisk(m.process)
	} else {
		must(m.process.Start())
	}
}

func (m *member) logPath() string { return m.data + ".log" }

// servesReads is true if the member answers a linearizable read within a second.
func (m *member) servesReads() bool {
	web := http.Client{Timeout: time.Second}
	answer, err := web.Post("http://"+m.address+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"YQ=="}`))
	return err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
}

func (m *member) connect() {
	if !waitFor(*patience, m.servesReads) {
		must(fmt.Errorf("%s serves no read after %v; its log:\n%s", m.name, *patience, fileText(m.logPath())))
	}
	m.clients = []*client{dial(m.address), dial(m.address), dial(m.address), dial(m.address)}
}

func (m *member) client(i int) *client { return m.clients[i%len(m.clients)] }

func (m *member) stop(signal os.Signal) {
	if m.process != nil && m.process.Process != nil && m.process.Process.Signal(signal) == nil {
		_ = m.process.Wait() // It reports the signal.
	}
}

// restart returns the time from the start to the first read.
func (m *member) restart() time.Duration {
	m.stop(syscall.SIGTERM)
	began := time.Now()
	m.start()
	m.connect()
	return time.Since(began)
}

func saveLogs(path string) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	for _, m := range members {
		fmt.Fprintf(file, "== %s of %s\n%s%s", m.name, strings.Join(os.Args[1:], " "), fileText(m.logPath()), m.engineLog())
	}
	return file.Close()
}

// Package cluster runs the members of one cluster, each on a host with its own network, disk and clock.
// It also does what an operator would do: it restarts, adds, removes and repairs members.
package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/host/disk"
	"rallypoint/faults/host/network"
	"rallypoint/faults/workload"
)

const (
	clientPort    = 2379
	peerPort      = 2380
	statusTimeout = 300 * time.Millisecond
	retryPause    = 100 * time.Millisecond
)

// Config describes a cluster.
type Config struct {
	Server Server
	// OldBinary, if set, runs on each member until Member.Upgrade is called.
	OldBinary string
	Nodes     int
	// Secure switches on TLS for clients and peers, and authentication.
	Secure bool
	// ClockFaults lets Member.Clock affect the processes, which makes their timed waits slower.
	ClockFaults bool
	// AllowJoin lets the leader add members that ask for it and have the secret.
	AllowJoin bool
	// Threads is Rallypoint's --threads. With 0, the server chooses.
	Threads int
	// DiskBytes is the size of each member's disk. With 0, only a fault fills it.
	DiskBytes int64
	// Arguments are added to each member's command line.
	Arguments []string
	// Dir receives the logs, certificates and mount points.
	Dir  string
	Seed int64
}

// Cluster lives until the process ends, which must be a task of the package isolate. Any goroutine may use it.
type Cluster struct {
	Config
	Network *network.Network
	Members []*Member
	// Spare is a host that is not part of the cluster until it is added.
	Spare *Member
	// Authority and TLS are nil unless the cluster is secure. TLS identifies the user root.
	Authority *Authority
	TLS       *tls.Config
}

// Start returns when each member has served a write.
func Start(ctx context.Context, config Config) (*Cluster, error) {
	cluster := &Cluster{Config: config}
	if err := cluster.createHosts(); err != nil {
		return nil, err
	}
	for _, member := range cluster.Members {
		member.enable("new", cluster.Members)
	}
	for _, member := range cluster.Members {
		if err := member.AwaitWrite(ctx); err != nil {
			return nil, fmt.Errorf("%w; its log ends with: %s", err, member.lastLogLines())
		}
	}
	if config.Secure {
		if err := cluster.enableAuthentication(ctx); err != nil {
			return nil, fmt.Errorf("cannot enable authentication: %w", err)
		}
	}
	return cluster, nil
}

func (c *Cluster) createHosts() (err error) {
	if err = os.MkdirAll(c.Dir, 0o755); err != nil {
		return err
	}
	if err = os.WriteFile(c.secretFile(), []byte("the secret of this test"), 0o600); err != nil {
		return err
	}
	if c.Network, err = network.New(c.Nodes+1, c.Seed); err != nil {
		return err
	}
	if c.Secure {
		if c.Authority, err = newAuthority(c.Dir); err != nil {
			return err
		}
		if c.TLS, err = c.Authority.Client("root"); err != nil {
			return err
		}
	}
	c.Members = make([]*Member, c.Nodes)
	for index := range c.Members {
		if c.Members[index], err = c.newMember(index + 1); err != nil {
			return err
		}
	}
	c.Spare, err = c.newMember(c.Nodes + 1)
	return err
}

func (c *Cluster) newMember(host int) (member *Member, err error) {
	member = &Member{cluster: c, Host: host, Name: fmt.Sprintf("m%d", host), binary: c.Server.Binary}
	if c.OldBinary != "" {
		member.binary = c.OldBinary
	}
	member.URL, member.peerURL = c.url(host, clientPort), c.url(host, peerPort)
	if err = os.MkdirAll(member.path("mount"), 0o700); err != nil {
		return nil, err
	}
	if err = member.mountBootID(); err != nil {
		return nil, fmt.Errorf("cannot mount a boot id: %w", err)
	}
	if member.Disk, err = disk.Mount(member.path("mount"), c.Seed*100+int64(host)); err != nil {
		return nil, fmt.Errorf("cannot mount a FUSE file system: %w", err)
	}
	if c.DiskBytes != 0 {
		member.Disk.SetSize(c.DiskBytes)
	}
	if c.Secure {
		if err = member.RenewCertificate(); err != nil {
			return nil, err
		}
	}
	member.Conn, err = workload.Dial(member.URL, c.TLS)
	return member, err
}

func (c *Cluster) url(host, port int) string {
	scheme := "http"
	if c.Secure {
		scheme = "https"
	}
	return fmt.Sprintf("%s://%s:%d", scheme, network.Address(host), port)
}

// Hosts returns the members and the spare.
func (c *Cluster) Hosts() []*Member { return append(append([]*Member(nil), c.Members...), c.Spare) }

// Statuses returns the status of each member that answers quickly.
func (c *Cluster) Statuses() map[*Member]*etcdserverpb.StatusResponse {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	var mutex sync.Mutex
	statuses := map[*Member]*etcdserverpb.StatusResponse{}
	Each(c.Hosts(), func(member *Member) {
		if status, err := etcdserverpb.NewMaintenanceClient(member.Conn).Status(ctx, &etcdserverpb.StatusRequest{}); err == nil {
			mutex.Lock()
			defer mutex.Unlock()
			statuses[member] = status
		}
	})
	return statuses
}

// LeaderOf returns the member that claims leadership in the highest term, or nil.
func LeaderOf(statuses map[*Member]*etcdserverpb.StatusResponse) (leader *Member) {
	for member, status := range statuses {
		if status.Leader != 0 && status.Leader == status.Header.MemberId && status.RaftTerm > statuses[leader].GetRaftTerm() {
			leader = member
		}
	}
	return leader
}

// Export stops all members and copies their disks into Dir.
func (c *Cluster) Export() error {
	Each(c.Hosts(), (*Member).disable)
	for _, member := range c.Hosts() {
		if err := member.Disk.Export(member.path("disk")); err != nil {
			return err
		}
	}
	return nil
}

// Each calls the function for all members at once and waits for the calls.
func Each(members []*Member, function func(*Member)) {
	var group sync.WaitGroup
	for _, member := range members {
		group.Add(1)
		go func(member *Member) {
			defer group.Done()
			function(member)
		}(member)
	}
	group.Wait()
}

func (m *Member) path(name string) string { return filepath.Join(m.cluster.Dir, m.Name, name) }

// identityOptions say who the member is, in etcd's way.
func (m *Member) identityOptions(state string, members []*Member) []string {
	var peers []string
	for _, member := range members {
		peers = append(peers, member.Name+"="+member.peerURL)
	}
	return []string{
		"--name=" + m.Name, "--initial-advertise-peer-urls=" + m.peerURL,
		"--initial-cluster=" + strings.Join(peers, ","), "--initial-cluster-state=" + state,
	}
}

// commandLine adds the options that belong to the host.
func (m *Member) commandLine(identityOptions []string) []string {
	arguments := append([]string{
		"--data-dir=" + m.path("mount/data"), "--listen-peer-urls=" + m.peerURL,
		"--listen-client-urls=" + m.URL, "--advertise-client-urls=" + m.URL,
	}, identityOptions...)
	if m.cluster.AllowJoin {
		arguments = append(arguments, "--allow-join", "--join-secret-file="+m.cluster.secretFile())
	}
	if m.cluster.Server.APIs[workload.V2] {
		arguments = append(arguments, "--enable-v2")
	}
	if m.cluster.Secure {
		arguments = append(arguments, m.securityArguments()...)
	}
	return append(arguments, m.cluster.Arguments...)
}

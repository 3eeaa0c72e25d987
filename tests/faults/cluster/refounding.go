package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/workload"
)

func (c *Cluster) backupFile() string { return filepath.Join(c.Dir, "backup") }

// AwaitClusterID returns the cluster id in the member's answer to a linearizable read.
func (m *Member) AwaitClusterID(ctx context.Context) (id uint64, err error) {
	err = retry(ctx, func(ctx context.Context) (err error) {
		id, err = m.readClusterID(ctx)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%s serves no read: %w", m, err)
	}
	return id, nil
}

// AwaitCluster returns when all members are in the cluster with this id, and are healthy.
// It retires a member of the old cluster that advises this.
func (c *Cluster) AwaitCluster(ctx context.Context, id, old uint64) error {
	retire := fmt.Sprintf("retire --cluster %x", old)
	return AwaitAll(ctx, c.Members, func(member *Member, ctx context.Context) error {
		return repeat(ctx, func() error {
			found, err := member.readClusterID(ctx)
			if logged, _ := os.ReadFile(member.path("log")); found != id && bytes.Contains(logged, []byte(retire)) {
				// The next attempt repeats a command that has failed.
				_ = member.runCommand(ctx, append(strings.Fields(retire), "--yes", "--data-dir="+member.path("mount/data")))
			}
			if err != nil {
				return fmt.Errorf("%s serves no read: %w", member, err)
			}
			if found != id {
				return fmt.Errorf("%s is in cluster %x instead of %x", member, found, id)
			}
			return member.AwaitHealth(ctx)
		})
	})
}

func (m *Member) readClusterID(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, workload.CallTimeout)
	defer cancel()
	response, err := etcdserverpb.NewKVClient(m.Conn).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte(probeKey)})
	return response.GetHeader().GetClusterId(), err
}

// SaveBackup replaces the file that Restore reads.
func (m *Member) SaveBackup(ctx context.Context) error {
	return repeat(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, 5*workload.CallTimeout)
		defer cancel()
		var backup []byte
		stream, err := etcdserverpb.NewMaintenanceClient(m.Conn).Snapshot(ctx, &etcdserverpb.SnapshotRequest{})
		for err == nil {
			var piece *etcdserverpb.SnapshotResponse
			piece, err = stream.Recv()
			backup = append(backup, piece.GetBlob()...)
		}
		if err != io.EOF {
			return fmt.Errorf("cannot save a backup at %s: %w", m, err)
		}
		return os.WriteFile(m.cluster.backupFile(), backup, 0o600)
	})
}

// Restore replaces the member's data with the backup, as etcd's guide says, and starts it with its first options.
func (m *Member) Restore(ctx context.Context) error {
	arguments := m.commandLine(m.identityOptions("new", m.cluster.Members))
	err := repeat(ctx, func() error {
		m.erase()
		return m.runCommand(ctx, append([]string{"snapshot", "restore", m.cluster.backupFile()}, arguments...))
	})
	if err == nil {
		m.restartWith(arguments)
	}
	return err
}

// Recover runs `rallypoint recover` until the member serves reads, which needs a new cluster if it is the only survivor.
// It follows the command's advice to run it elsewhere, because a wiped member may have got a longer log meanwhile.
func (m *Member) Recover(ctx context.Context) error {
	return repeat(ctx, func() error {
		// A command that a power loss has interrupted may still have had its effect.
		commandErr := m.runRecover(ctx)
		for _, other := range m.cluster.Members {
			if commandErr != nil && strings.Contains(commandErr.Error(), "the best survivor is "+other.Name) {
				commandErr = other.runRecover(ctx)
			}
		}
		if _, err := m.readClusterID(ctx); err != nil {
			return fmt.Errorf("%s serves no read: %w; the error of the command: %v", m, err, commandErr)
		}
		return nil
	})
}

func (m *Member) runRecover(ctx context.Context) error {
	defer m.ExpectExit()() // The member cannot start while the command holds the lock of its directory.
	arguments := []string{"recover", "--yes", "--data-dir=" + m.path("mount/data")}
	if m.cluster.Secure {
		arguments = append(arguments, m.securityArguments()...)
	}
	return m.runCommand(ctx, arguments)
}

// FoundAgain erases all disks at once, and starts the members with their first options.
func (c *Cluster) FoundAgain(ctx context.Context) error {
	Each(c.Members, (*Member).erase)
	Each(c.Members, (*Member).StartEmpty)
	if c.Secure {
		return c.enableAuthentication(ctx)
	}
	return nil
}

// runCommand runs the server's binary on the member's host. A power loss ends it.
func (m *Member) runCommand(ctx context.Context, arguments []string) (err error) {
	var output bytes.Buffer
	command := exec.CommandContext(ctx, m.cluster.Server.Binary, arguments...)
	command.Stdout, command.Stderr, command.Env = &output, &output, []string{}
	m.change(func() {
		err = m.cluster.Network.On(m.Host, command.Start)
		m.command = command.Process
	})
	if err == nil {
		err = command.Wait()
	}
	m.change(func() { m.command = nil })
	log.Printf("%s has run %s (%v): %s", m, arguments[0], command.ProcessState, bytes.TrimSpace(output.Bytes()))
	if err != nil {
		return fmt.Errorf("%s at %s: %w: %s", arguments[0], m, err, bytes.TrimSpace(output.Bytes()))
	}
	return nil
}

package cluster

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
)

// A leader replaces a silent member after 5 s. The spare is started again if that has not happened by this time.
const replacementTimeout = 15 * time.Second

func (c *Cluster) secretFile() string { return filepath.Join(c.Dir, "join-secret") }

func (c *Cluster) sizeFile() string { return filepath.Join(c.Dir, "wanted-size") }

func (c *Cluster) joinOption() string {
	var urls []string
	for _, member := range c.Members {
		urls = append(urls, member.peerURL)
	}
	return "--join=" + strings.Join(urls, ",")
}

func (m *Member) joiningCommandLine(options ...string) []string {
	return m.commandLine(append(options, "--name="+m.Name, "--initial-advertise-peer-urls="+m.peerURL, m.cluster.joinOption()))
}

// Join starts hosts that are no members with --join, all at once, and waits until they are healthy.
// They keep that command line.
func (c *Cluster) Join(ctx context.Context, hosts ...*Member) error {
	for _, host := range hosts {
		host.restartWith(host.joiningCommandLine())
	}
	return AwaitAll(ctx, hosts, (*Member).AwaitHealth)
}

// Resize restarts all hosts with a wanted size, and waits for each of the sizes in turn. It sends no request
// that changes the membership. In the end, the cluster has its usual members and options again.
func (c *Cluster) Resize(ctx context.Context, sizes []int) error {
	if err := c.setWantedSize(c.Nodes); err != nil {
		return err
	}
	start := func(host *Member) { host.restartWith(host.joiningCommandLine("--wanted-size-file=" + c.sizeFile())) }
	Each(c.Hosts(), start)
	for _, size := range append(sizes, c.Nodes) {
		if err := c.setWantedSize(size); err != nil {
			return err
		}
		if err := c.awaitMembers(ctx, size, c.Hosts()); err != nil {
			return err
		}
	}
	// The spare may have got the place of a member that was silent. That one returns if the spare stops.
	for {
		c.Spare.disable()
		limited, cancel := context.WithTimeout(ctx, replacementTimeout)
		err := c.awaitMembers(limited, c.Nodes, c.Members)
		cancel()
		if err == nil {
			break
		}
		start(c.Spare)
		if c.awaitMembers(ctx, c.Nodes, c.Hosts()) != nil {
			return err
		}
	}
	c.Spare.erase()
	Each(c.Members, func(member *Member) { member.restartWith(member.joiningCommandLine()) })
	return AwaitAll(ctx, c.Members, (*Member).AwaitHealth)
}

func (c *Cluster) setWantedSize(size int) error {
	log.Printf("the wanted size is %d", size)
	if err := os.WriteFile(c.sizeFile()+".new", []byte(strconv.Itoa(size)), 0o644); err != nil {
		return err
	}
	return os.Rename(c.sizeFile()+".new", c.sizeFile())
}

// awaitMembers returns when the cluster has this many members, which are all healthy and among the allowed hosts.
func (c *Cluster) awaitMembers(ctx context.Context, size int, allowed []*Member) error {
	err := c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) error {
		ids, err := c.memberIDs(ctx, connection)
		if err != nil {
			return err
		}
		var listed []*Member
		for _, host := range allowed {
			if ids[host] != 0 {
				listed = append(listed, host)
			}
		}
		if len(ids) != size || len(listed) != size {
			return fmt.Errorf("the members are %v", ids)
		}
		return AwaitAll(ctx, listed, (*Member).AwaitHealth)
	})
	if err != nil {
		return fmt.Errorf("the cluster does not get %d members out of %v: %w", size, allowed, err)
	}
	return nil
}

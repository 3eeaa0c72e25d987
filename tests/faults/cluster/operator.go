package cluster

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rallypoint/faults/workload"
)

const (
	probeKey = "probe"
	// etcd's members are replaced again if they have not joined after this time.
	joinTimeout = 30 * time.Second
)

func repeat(ctx context.Context, attempt func() error) error {
	err := attempt()
	for err != nil && workload.Sleep(ctx, retryPause) {
		// The error of an attempt that ctx has interrupted would hide the cause.
		if next := attempt(); next == nil || ctx.Err() == nil {
			err = next
		}
	}
	return err
}

// retry also limits the time of each attempt.
func retry(ctx context.Context, attempt func(context.Context) error) error {
	return repeat(ctx, func() error {
		limited, cancel := context.WithTimeout(ctx, workload.CallTimeout)
		defer cancel()
		return attempt(limited)
	})
}

// Retry tries the members in turn until the attempt succeeds or ctx ends.
func (c *Cluster) Retry(ctx context.Context, attempt func(context.Context, *grpc.ClientConn) error) error {
	next := 0
	return retry(ctx, func(ctx context.Context) error {
		next++
		return attempt(ctx, c.Members[next%len(c.Members)].Conn)
	})
}

// AwaitWrite returns when the member has acknowledged a write.
// It makes a new connection, because TCP may need many seconds to resume an old one after a partition.
func (m *Member) AwaitWrite(ctx context.Context) error {
	connection, err := workload.Dial(m.URL, m.cluster.TLS)
	if err != nil {
		return err
	}
	defer connection.Close()
	err = retry(ctx, func(ctx context.Context) error {
		// A short deadline is fair to a server that drops writes during an election.
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := etcdserverpb.NewKVClient(connection).Put(ctx, &etcdserverpb.PutRequest{Key: []byte(probeKey)})
		return err
	})
	if err != nil {
		return fmt.Errorf("%s serves no write: %w", m, err)
	}
	return nil
}

// HasQuorum is true if any member answers a linearizable read before ctx ends.
func (c *Cluster) HasQuorum(ctx context.Context) bool {
	var answered atomic.Bool
	Each(c.Members, func(member *Member) {
		if _, err := etcdserverpb.NewKVClient(member.Conn).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte(probeKey)}); err == nil {
			answered.Store(true)
		}
	})
	return answered.Load()
}

// AwaitHealth returns when /health succeeds, which tells an operator that the member votes.
func (m *Member) AwaitHealth(ctx context.Context) error {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: m.cluster.TLS}}
	defer client.CloseIdleConnections()
	return retry(ctx, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.URL+"/health", nil)
		if err != nil {
			return err
		}
		response, err := client.Do(request)
		if err != nil {
			return fmt.Errorf("%s is not healthy: %w", m, err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s is not healthy: %s", m, body)
		}
		return err
	})
}

// memberIDs returns the current id of each host that is in the cluster.
func (c *Cluster) memberIDs(ctx context.Context, connection *grpc.ClientConn) (map[*Member]uint64, error) {
	// MemberList of etcd 3.4 is not linearizable, so a read brings the member up to date first.
	if _, err := etcdserverpb.NewKVClient(connection).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte(probeKey)}); err != nil {
		return nil, err
	}
	list, err := etcdserverpb.NewClusterClient(connection).MemberList(ctx, &etcdserverpb.MemberListRequest{Linearizable: true})
	ids := map[*Member]uint64{}
	for _, listed := range list.GetMembers() {
		for _, host := range c.Hosts() {
			if len(listed.PeerURLs) > 0 && listed.PeerURLs[0] == host.peerURL {
				ids[host] = listed.ID
			}
		}
	}
	return ids, err
}

// Remove takes a member out of the cluster, then stops it and erases its disk.
func (c *Cluster) Remove(ctx context.Context, member *Member) error {
	defer member.ExpectExit()()
	err := c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) error {
		ids, err := c.memberIDs(ctx, connection)
		if err == nil && ids[member] != 0 {
			_, err = etcdserverpb.NewClusterClient(connection).MemberRemove(ctx, &etcdserverpb.MemberRemoveRequest{ID: ids[member]})
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot remove %s: %w", member, err)
	}
	log.Printf("%s is removed", member)
	member.erase()
	return nil
}

// RemoveSpare undoes a request to add the spare that timed out and took effect late.
func (c *Cluster) RemoveSpare(ctx context.Context) error {
	var ids map[*Member]uint64
	err := c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) (err error) {
		ids, err = c.memberIDs(ctx, connection)
		return err
	})
	if ids[c.Spare] != 0 {
		return c.Remove(ctx, c.Spare)
	}
	return err
}

// Add makes a host with an empty disk a member and waits until it is healthy. All other members must be in the cluster.
func (c *Cluster) Add(ctx context.Context, member *Member) error {
	for {
		err := c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) error {
			ids, err := c.memberIDs(ctx, connection)
			if err == nil && ids[member] == 0 {
				request := &etcdserverpb.MemberAddRequest{PeerURLs: []string{member.peerURL}}
				_, err = etcdserverpb.NewClusterClient(connection).MemberAdd(ctx, request)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("cannot add %s: %w", member, err)
		}
		log.Printf("%s is added", member)
		if c.Server.IsRallypoint() {
			return c.join(ctx, member)
		}
		// An etcd whose first start was interrupted may never start again.
		limited, cancel := context.WithTimeout(ctx, joinTimeout)
		err = c.join(limited, member)
		cancel()
		if err == nil || c.Remove(ctx, member) != nil {
			return err
		}
	}
}

// Move registers another peer port for the member, and restarts it there. Its --initial-cluster stays as it is.
func (c *Cluster) Move(ctx context.Context, member *Member) error {
	member.moves++
	former, url := member.peerURL, c.url(member.Host, peerPort+member.moves)
	var id uint64 // The former URL no longer finds it after an attempt that has timed out and taken effect.
	err := c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) error {
		if id == 0 {
			ids, err := c.memberIDs(ctx, connection)
			if id = ids[member]; err != nil {
				return err
			}
		}
		request := &etcdserverpb.MemberUpdateRequest{ID: id, PeerURLs: []string{url}}
		_, err := etcdserverpb.NewClusterClient(connection).MemberUpdate(ctx, request)
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot move %s: %w", member, err)
	}
	log.Printf("%s moves to %s", member, url)
	member.change(func() {
		member.stop()
		member.peerURL = url
		for index, argument := range member.arguments {
			if option, found := strings.CutSuffix(argument, "-peer-urls="+former); found {
				member.arguments[index] = option + "-peer-urls=" + url
			}
		}
	})
	return nil
}

// Wipe erases a member's disk and brings the member back as the server's manual says.
func (c *Cluster) Wipe(ctx context.Context, member *Member) error {
	member.erase()
	log.Printf("%s is wiped", member)
	if c.Server.IsRallypoint() {
		return c.join(ctx, member)
	}
	if err := c.Remove(ctx, member); err != nil {
		return err
	}
	return c.Add(ctx, member)
}

func (c *Cluster) join(ctx context.Context, member *Member) error {
	defer member.ExpectExit()() // A new member may give up if it reaches no other.
	members := c.Members
	if member == c.Spare {
		members = c.Hosts()
	}
	member.enable("existing", members)
	return member.AwaitHealth(ctx)
}

func (m *Member) erase() {
	m.change(func() {
		m.arguments = nil
		m.stop()
		must(m.Disk.Wipe())
	})
}

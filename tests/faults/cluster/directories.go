package cluster

import (
	"context"
	"fmt"
	"log"
	"strings"

	"rallypoint/faults/host/disk"
	"rallypoint/faults/workload"
)

// CopyDisk returns the member's files at this moment. The member may be running.
func (m *Member) CopyDisk() (image disk.Image) {
	m.change(func() { image = m.Disk.Image() })
	return image
}

// ReplaceDisk kills the process and starts the next one on the files of the image.
func (m *Member) ReplaceDisk(image disk.Image) {
	m.change(func() {
		m.stop()
		must(m.Disk.Load(image))
	})
}

// StartEmpty erases the member's disk and starts it with the options of the cluster's first start.
func (m *Member) StartEmpty() {
	m.erase()
	log.Printf("%s is wiped", m)
	m.enable("new", m.cluster.Members)
}

// Clone runs a copy of the member on the spare host, until the returned function is called.
// With keepsURL, the copy also tells others the peer URL of the original.
func (c *Cluster) Clone(original *Member, keepsURL bool) (remove func()) {
	options := original.identityOptions("new", c.Members)
	if !keepsURL {
		for index := range options {
			options[index] = strings.ReplaceAll(options[index], original.peerURL, c.Spare.peerURL)
		}
	}
	done := c.Spare.ExpectExit()
	c.Spare.ReplaceDisk(original.CopyDisk())
	c.Spare.restartWith(c.Spare.commandLine(options))
	return func() {
		c.Spare.erase()
		done()
	}
}

// AwaitExit returns when the member has ended by itself more often than the given count.
func (m *Member) AwaitExit(ctx context.Context, count int) error {
	for workload.Sleep(ctx, retryPause) {
		if _, exits := m.Exits(); len(exits) > count {
			return nil
		}
	}
	return fmt.Errorf("%s does not stop; its log ends with: %s", m, m.lastLogLines())
}

// AwaitAll calls a method such as AwaitHealth for each of the members, and returns the first error.
func AwaitAll(ctx context.Context, members []*Member, await func(*Member, context.Context) error) error {
	for _, member := range members {
		if err := await(member, ctx); err != nil {
			return err
		}
	}
	return nil
}

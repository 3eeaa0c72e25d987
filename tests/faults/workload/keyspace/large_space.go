package keyspace

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	// The disks stay full for up to this time, so that faults and other workloads meet them.
	reactionTimeMax = 4 * time.Second
	// The newest keys stay, so that reads find values that have survived the reclaiming.
	keptKeys = 8
	// A delete of more keys does not ask for their values.
	previousValuesMax = 16
	// prefill leaves this much of a disk for the log and the reserve, and writes at most prefillBytesMax.
	prefillRoomBytes, prefillBytesMax = 56 << 20, 100 << 20
)

// prefill nearly fills the disks, so that they also become full in a short run.
func (l *largeValues) prefill(ctx context.Context) {
	c := client{env: l.env, random: l.env.Random("large/prefill")}
	for bytes := int64(0); bytes < l.env.DiskBytes-prefillRoomBytes && bytes < prefillBytesMax && ctx.Err() == nil; {
		if l.refused.Load() || l.paused.Load() {
			return
		}
		bytes += int64(len(l.body(len(l.history.Puts))))
		l.put(c)
	}
}

func (l *largeValues) SetPaused(paused bool) { l.paused.Store(paused) }

func (l *largeValues) freeSpaceAfterRefusals(ctx context.Context) {
	random := l.env.Random("large/operator")
	for workload.Sleep(ctx, time.Duration(random.Int63n(int64(reactionTimeMax)))) {
		if l.refused.Load() {
			log.Printf("%.3f s: writes were refused for lack of space", l.env.Timeline.Now().Seconds())
			_ = l.FreeSpace(ctx) // It fails only when ctx ends.
			l.refused.Store(false)
		}
	}
}

// FreeSpace deletes the keys at once or in parts. After a refusal it deletes fewer at a time, as the manual says.
func (l *largeValues) FreeSpace(ctx context.Context) error {
	c := client{env: l.env, random: l.env.Random(fmt.Sprint("large/free/", l.revision.Load()))}
	partKeys := previousValuesMax
	if c.oneIn(2) {
		l.locked(func() { partKeys += l.nextKey })
	}
	for {
		c.member = c.random.Intn(len(l.env.Endpoints))
		err := l.deleteAndCompact(c, partKeys)
		if err == nil || !workload.Sleep(ctx, rpc.RetryPause) {
			return err
		}
		if status.Code(err) == codes.ResourceExhausted {
			partKeys = (partKeys + 1) / 2
		}
	}
}

func (l *largeValues) deleteAndCompact(c client, partKeys int) (err error) {
	request := largeKeys.all()
	request.KeysOnly = true
	_, listed := c.get(request)
	if listed == nil {
		return errors.New("no member lists the large values")
	}
	for left := listed.Kvs; len(left) > keptKeys && err == nil; {
		count := min(len(left)-keptKeys, partKeys)
		keys := keyRange{largeKeys.number(left[0].Key), largeKeys.number(left[count].Key)}
		left, err = left[count:], l.delete(c, keys, count <= previousValuesMax)
	}
	// A compaction may also make room for a delete that was refused.
	if err != nil && status.Code(err) != codes.ResourceExhausted {
		return err
	}
	_, remaining := c.get(request)
	if remaining == nil {
		return errors.New("no member tells the revision")
	}
	// OutOfRange means that the revision is already compacted.
	if compactErr := l.compact(c, remaining.Header.GetRevision()); err == nil && status.Code(compactErr) != codes.OutOfRange {
		err = compactErr
	}
	if err == nil {
		log.Printf("%.3f s: deleted and compacted; %d of %d large values are left", l.env.Timeline.Now().Seconds(), remaining.Count, listed.Count)
	}
	return err
}

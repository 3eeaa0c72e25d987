package keyspace

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand"
	"regexp"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	largeKeys     folder = "large-values"
	valueBytesMin        = 2 << 10
	valueBytesMax        = 600 << 10
	noiseBytes           = 8 << 20
	putIDBytes           = 4
	// Clients read, overwrite and delete among so many of the newest keys.
	activeKeys   = 60
	rangeKeysMax = 4
	// With fewer calls per second, the disks rarely fill up between the faults.
	fillingRate = 10
)

// largeValues adds large values faster than it deletes them, until the disks are full. Then it frees the space.
// New keys get ever higher numbers, so an unanswered delete can explain the absence of only a few of them.
type largeValues struct {
	noSetup
	env *workload.Env
	// Values are parts of noise, so they cannot be compressed.
	noise []byte
	// refused is true if a write has found no space since space was last freed.
	paused, refused atomic.Bool
	// revision is that of a recent answer.
	revision atomic.Int64
	guard
	history largeHistory
	nextKey int
}

func newLargeValues(env *workload.Env) workload.Workload {
	l := &largeValues{env: env, noise: make([]byte, noiseBytes+valueBytesMax)}
	env.Random("noise").Read(l.noise)
	return l
}

// body returns what follows the id in the value of a put. Two primes spread the offsets and lengths.
func (l *largeValues) body(id int) []byte {
	length := id * 236_887 % (valueBytesMax - valueBytesMin)
	if id%4 == 0 {
		length /= 32
	}
	return l.noise[id*1_299_709%noiseBytes:][:valueBytesMin+length]
}

// identify compares each value with the one that was sent, so that the history needs only the id of the put.
func (l *largeValues) identify(pairs ...*mvccpb.KeyValue) (found []largeVersion) {
	for _, pair := range pairs {
		if pair == nil {
			continue
		}
		version := largeVersion{Key: largeKeys.number(pair.Key), Put: garbage, Revision: pair.ModRevision}
		if len(pair.Value) >= putIDBytes {
			if id := int(binary.BigEndian.Uint32(pair.Value)); bytes.Equal(pair.Value[putIDBytes:], l.body(id)) {
				version.Put = id
			}
		}
		found = append(found, version)
	}
	return found
}

func (l *largeValues) observe(source string, c client, keys keyRange, revision int64, pairs ...*mvccpb.KeyValue) {
	view := largeView{keys, source, c.member, l.env.Timeline.Now(), revision, l.identify(pairs...)}
	l.locked(func() { l.history.Views = append(l.history.Views, view) })
}

func (l *largeValues) Run(ctx context.Context) {
	l.prefill(ctx)
	var group rpc.Group
	group.Go(func() { l.watch(ctx) })
	group.Go(func() { l.freeSpaceAfterRefusals(ctx) })
	runClients(ctx, l.env, "large", largeRate(l.env.Rate), func(c client) {
		switch percent := c.random.Intn(100); {
		case percent < 1:
			_ = l.compact(c, l.pastRevision(c.random)) // Another compaction may be ahead.
		case percent < 6:
			_ = l.delete(c, l.chooseRange(c.random), !c.oneIn(4)) // The history has the outcome.
		case percent < 13:
			l.read(c, l.chooseRange(c.random), 0)
		case percent < 20:
			l.read(c, l.chooseRange(c.random), l.pastRevision(c.random))
		case !l.paused.Load():
			l.put(c)
		}
	})
	group.Wait()
}

// largeRate doubles a low rate, up to fillingRate.
func largeRate(rate float64) float64 { return math.Max(rate, math.Min(2*rate, fillingRate)) }

func (l *largeValues) pastRevision(random *rand.Rand) int64 {
	if revision := l.revision.Load() - random.Int63n(rewindMax); revision > 0 {
		return revision
	}
	return 1
}

func (l *largeValues) chooseRange(random *rand.Rand) (keys keyRange) {
	l.locked(func() { keys.From = l.nextKey - 1 - random.Intn(activeKeys) })
	if keys.From < 0 {
		keys.From = 0
	}
	keys.To = keys.From + 1 + random.Intn(rangeKeysMax)
	return keys
}

// Other errors with the code ResourceExhausted, such as for too large an answer, may follow the write.
var noSpaceText = regexp.MustCompile(`space|disk`)

// write records the call on the timeline. A refusal for lack of space counts as certainly failed.
func (l *largeValues) write(c client, keys keyRange, send func(context.Context) (*pb.ResponseHeader, error)) (largeWrite, error) {
	var header *pb.ResponseHeader
	call, err := l.env.Write(func(ctx context.Context) (err error) {
		header, err = send(ctx)
		return err
	})
	write := largeWrite{keyRange: keys, revisionCall: revisionCall{call, c.member, header.GetRevision()}}
	if err == nil {
		l.revision.Store(write.Revision)
	} else if status.Code(err) == codes.ResourceExhausted && noSpaceText.MatchString(err.Error()) {
		write.Outcome, write.Refused = history.Failed, true
		l.refused.Store(true)
	}
	return write, err
}

func (l *largeValues) put(c client) {
	id, key := 0, l.chooseRange(c.random).From
	l.locked(func() {
		id, l.history.Puts = len(l.history.Puts), append(l.history.Puts, largeWrite{})
		if !c.oneIn(3) {
			key = l.nextKey
			l.nextKey++
		}
	})
	value := append(binary.BigEndian.AppendUint32(nil, uint32(id)), l.body(id)...)
	request := &pb.PutRequest{Key: largeKeys.key(key), Value: value, PrevKv: !c.oneIn(4)}
	write, _ := l.write(c, oneKey(key), func(ctx context.Context) (*pb.ResponseHeader, error) {
		response, err := c.kv().Put(ctx, request)
		if err == nil && request.PrevKv {
			l.observe("prev_kv of a put", c, oneKey(key), response.Header.GetRevision()-1, response.PrevKv)
		}
		return response.GetHeader(), err
	})
	l.locked(func() { l.history.Puts[id] = write })
}

func (l *largeValues) delete(c client, keys keyRange, withPrevious bool) error {
	request := &pb.DeleteRangeRequest{Key: largeKeys.key(keys.From), RangeEnd: largeKeys.key(keys.To), PrevKv: withPrevious}
	var response *pb.DeleteRangeResponse
	write, err := l.write(c, keys, func(ctx context.Context) (_ *pb.ResponseHeader, err error) {
		response, err = c.kv().DeleteRange(ctx, request)
		return response.GetHeader(), err
	})
	if err == nil && response.Deleted == 0 {
		l.observe("delete without effect", c, keys, write.Revision, response.PrevKvs...)
		return nil
	}
	if err == nil && withPrevious {
		l.observe("prev_kv of a delete", c, keys, write.Revision-1, response.PrevKvs...)
	}
	l.locked(func() { l.history.Deletes = append(l.history.Deletes, write) })
	return err
}

func (l *largeValues) compact(c client, revision int64) error {
	_, err := l.env.Write(func(ctx context.Context) error {
		_, err := c.kv().Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: c.oneIn(2)})
		return err
	})
	return err
}

// read returns true if it got an answer. The revision 0 stands for the current one.
func (l *largeValues) read(c client, keys keyRange, revision int64) bool {
	call, response := c.get(&pb.RangeRequest{Key: largeKeys.key(keys.From), RangeEnd: largeKeys.key(keys.To), Revision: revision})
	if response == nil {
		return false
	}
	if revision == 0 {
		revision = response.Header.GetRevision()
		l.locked(func() { l.history.Reads = append(l.history.Reads, revisionCall{call, c.member, revision}) })
	}
	l.observe("read", c, keys, revision, response.Kvs...)
	return true
}

// watch moves to another member every few seconds, and resumes where it was.
func (l *largeValues) watch(ctx context.Context) {
	c := client{env: l.env, random: l.env.Random("large/watcher")}
	for next := int64(1); workload.Sleep(ctx, rpc.RetryPause); {
		c.member = c.random.Intn(len(l.env.Endpoints))
		next = l.follow(ctx, c, next)
	}
}

// follow records one stream, and returns the revision at which the next one starts.
func (l *largeValues) follow(ctx context.Context, c client, next int64) int64 {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(c.random.Int63n(int64(streamTimeMax))))
	defer cancel()
	keys := largeKeys.all()
	create := &pb.WatchCreateRequest{Key: keys.Key, RangeEnd: keys.RangeEnd, StartRevision: next, PrevKv: true}
	stream, err := pb.NewWatchClient(l.env.Endpoints[c.member].Conn).Watch(ctx)
	if err != nil || stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
		return next
	}
	recorded := largeWatch{Member: c.member, Start: next}
	defer l.locked(func() { l.history.Watches = append(l.history.Watches, recorded) })
	for {
		response, err := stream.Recv()
		if response.GetCompactRevision() != 0 {
			return response.CompactRevision
		}
		if err != nil || response.Canceled {
			return next
		}
		for _, event := range response.Events {
			if event.Kv != nil {
				recorded.Events, next = append(recorded.Events, l.observeEvent(c, event)), event.Kv.ModRevision+1
			}
		}
	}
}

func (l *largeValues) observeEvent(c client, event *mvccpb.Event) largeEvent {
	key, revision := largeKeys.number(event.Kv.Key), event.Kv.ModRevision
	if event.Type == mvccpb.DELETE {
		l.observe("event", c, oneKey(key), revision)
	} else {
		l.observe("event", c, oneKey(key), revision, event.Kv)
	}
	// An event may lack a previous value that is compacted.
	if event.PrevKv != nil || event.Kv.Version == 1 || l.read(c, oneKey(key), revision-1) {
		l.observe("prev_kv of an event", c, oneKey(key), revision-1, event.PrevKv)
	}
	return largeEvent{key, revision}
}

// Check reads all keys at each member.
func (l *largeValues) Check(ctx context.Context) []history.Verdict {
	var finalError error
	for member := range l.env.Endpoints {
		for finalError == nil && !l.read(client{env: l.env, member: member}, keyRange{0, l.nextKey + 1}, 0) {
			if !workload.Sleep(ctx, rpc.RetryPause) {
				finalError = fmt.Errorf("the final read of %s/ failed at endpoint %d", largeKeys, member)
			}
		}
	}
	return conclude(l.env, "large", l.history, checkLarge(&l.history), finalError)
}

package keyspace

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rallypoint/faults/workload"
)

const (
	streamTimeMax    = 6 * time.Second
	progressInterval = time.Second
	// A client that moves may start so many revisions before or after its position.
	rewindMax, skipMax = 200, 10
	// allWatchers is the watch id of the answer to a progress request.
	allWatchers = -1
)

// watchClient keeps one stream with several watchers open. When the stream ends, they resume at any member.
// A watcher's id is its index plus one.
type watchClient struct {
	client
	// moves makes the client end its streams after a few seconds. Otherwise it stays until the stream breaks.
	moves    bool
	watchers []*watcher
	watches  []*watch
}

type watcher struct {
	options watchOptions
	// next is the revision at which it resumes.
	next int64
	// current is nil until the member has confirmed the watch.
	current   *watch
	lastEvent atomic.Int64
}

func newWatchClient(c client, moves bool) *watchClient {
	noPuts := c.oneIn(2)
	return &watchClient{client: c, moves: moves, watchers: []*watcher{
		{next: 1, options: watchOptions{Key: allKeys, WithPrevious: true}},
		{next: 1, options: watchOptions{Key: c.random.Intn(watchedKeyCount), WithPrevious: c.oneIn(2)}},
		{next: 1, options: watchOptions{Key: allKeys, NoPuts: noPuts, NoDeletes: !noPuts}},
	}}
}

// hasReached may be called while the client runs.
func (c *watchClient) hasReached(revision int64) bool {
	for _, watcher := range c.watchers {
		if watcher.lastEvent.Load() < revision {
			return false
		}
	}
	return true
}

func (c *watchClient) run(ctx context.Context) {
	for workload.Sleep(ctx, 100*time.Millisecond) {
		c.member = c.random.Intn(len(c.env.Endpoints))
		c.follow(ctx)
	}
}

func (c *watchClient) chooseStart(next int64) int64 {
	if !c.moves {
		return next
	}
	switch rewind := c.random.Int63n(rewindMax); {
	case c.oneIn(10):
		return 0
	case c.oneIn(10):
		return next + c.random.Int63n(skipMax)
	case c.oneIn(4) && rewind < next:
		return next - rewind
	}
	return next
}

func (o watchOptions) request(id, start int64) *pb.WatchRequest {
	keys := watchedKeys.all()
	if o.Key != allKeys {
		keys = watchedKeys.one(o.Key)
	}
	create := &pb.WatchCreateRequest{
		WatchId: id, Key: keys.Key, RangeEnd: keys.RangeEnd, StartRevision: start, PrevKv: o.WithPrevious, ProgressNotify: true}
	if o.NoPuts {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_NOPUT)
	}
	if o.NoDeletes {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_NODELETE)
	}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// follow records one stream until it ends or the member cancels one of its watchers.
func (c *watchClient) follow(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.moves {
		defer time.AfterFunc(time.Duration(c.random.Int63n(int64(streamTimeMax))), cancel).Stop()
	}
	stream, err := pb.NewWatchClient(c.env.Endpoints[c.member].Conn).Watch(ctx)
	if err != nil {
		return
	}
	for index, watcher := range c.watchers {
		watcher.current, watcher.next = nil, c.chooseStart(watcher.next)
		if stream.Send(watcher.options.request(int64(index+1), watcher.next)) != nil {
			return
		}
	}
	go func() {
		// The first request arrives while the watchers still read the history.
		progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
		for stream.Send(progress) == nil && workload.Sleep(ctx, progressInterval) {
		}
	}()
	for {
		response, err := stream.Recv()
		if err != nil {
			return
		}
		for index, watcher := range c.watchers {
			if response.WatchId == int64(index+1) || response.WatchId == allWatchers {
				c.receive(watcher, response)
			}
		}
		if response.Canceled {
			return
		}
	}
}

func (c *watchClient) receive(watcher *watcher, response *pb.WatchResponse) {
	if response.Canceled && response.CompactRevision == 0 {
		cancelled := watchResponse{At: c.env.Timeline.Now(), Cancelled: true, Reason: response.CancelReason}
		c.watches = append(c.watches, &watch{watchOptions: watcher.options, Member: c.member, Start: watcher.next, Responses: []watchResponse{cancelled}})
		return
	}
	if response.Created {
		if watcher.next == 0 {
			watcher.next = response.Header.GetRevision() + 1
		}
		watcher.current = &watch{watchOptions: watcher.options, Member: c.member, Start: watcher.next}
		c.watches = append(c.watches, watcher.current)
	}
	if watcher.current == nil {
		return
	}
	recorded := watchResponse{At: c.env.Timeline.Now(), Compacted: response.CompactRevision}
	for _, received := range response.Events {
		event := eventOf(received)
		if watcher.options.WithPrevious && received.PrevKv == nil && event.Version != 1 {
			event.PreviousUnreadable = !c.canRead(event.Revision - 1)
		}
		recorded.Events, watcher.next = append(recorded.Events, event), event.Revision+1
		watcher.lastEvent.Store(event.Revision)
	}
	if recorded.Compacted != 0 {
		watcher.next, recorded.StillReadable = recorded.Compacted, c.canRead(recorded.Compacted-1)
	} else if len(recorded.Events) == 0 && !response.Created {
		recorded.Progress = response.Header.GetRevision()
	}
	watcher.current.Responses = append(watcher.current.Responses, recorded)
}

// canRead returns true only if the revision is certainly not compacted.
func (c *watchClient) canRead(revision int64) bool {
	_, response := c.get(&pb.RangeRequest{Key: watchedKeys.key(0), Revision: revision})
	return response != nil
}

func eventOf(received *mvccpb.Event) event {
	if received.Kv == nil {
		return event{Key: garbage}
	}
	result := event{Key: watchedKeys.number(received.Kv.Key), keyVersion: versionOf(received.Kv),
		Deleted: received.Type == mvccpb.DELETE}
	if received.PrevKv != nil {
		result.Previous = versionOf(received.PrevKv)
	}
	return result
}

func versionOf(key *mvccpb.KeyValue) keyVersion {
	return keyVersion{Revision: key.ModRevision, Created: key.CreateRevision, Version: key.Version, Value: string(key.Value)}
}

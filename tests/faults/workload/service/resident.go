package service

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

// lockPause limits the writes that the lock causes.
const lockPause = 500 * time.Millisecond

// resident is a client with a watch, a lease and a place in the queue of the lock. Its streams begin at one member,
// and it then lists all members. The waits for the lock share the stream of the watch.
type resident struct {
	*serviceWorkload
	name    string
	client  *etcd.Client
	cancel  context.CancelFunc
	running rpc.Group
}

// startResident returns when the member holds both streams. ctx limits only that wait.
func startResident(ctx context.Context, w *serviceWorkload, name, url string) (*resident, error) {
	client, err := w.connect(url)
	if err != nil {
		return nil, err
	}
	life, cancel := context.WithCancel(context.Background())
	r := &resident{serviceWorkload: w, name: name, client: client, cancel: cancel}
	watching, renewing := make(chan struct{}, 1), make(chan struct{}, 1)
	for opened, use := range map[chan struct{}]func(context.Context, func()){watching: r.watch, renewing: r.useLease} {
		r.running.Go(func() {
			for active := true; active; active = workload.Sleep(life, rpc.RetryPause) {
				use(life, func() { signal(opened) })
			}
		})
	}
	for _, opened := range []chan struct{}{watching, renewing} {
		select {
		case <-opened:
		case <-ctx.Done():
			r.stop()
			return nil, ctx.Err()
		}
	}
	client.SetEndpoints(w.urls()...)
	return r, nil
}

func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

func (r *resident) stop() {
	r.cancel()
	// The library releases a lock without a deadline. Only Close ends that call on a broken cluster.
	timer := time.AfterFunc(2*delayMax, func() { r.client.Close() })
	r.running.Wait()
	if timer.Stop() {
		r.client.Close()
	}
}

// watch reads the key and follows it from there, until the watch or ctx ends.
func (r *resident) watch(ctx context.Context, opened func()) {
	var found *etcd.GetResponse
	err := r.call(ctx, "get", func(ctx context.Context) (err error) {
		if found, err = r.client.Get(ctx, tickKey); err == nil && len(found.Kvs) == 0 {
			return errors.New("the watched key is missing")
		}
		return err
	})
	if err != nil {
		return
	}
	record := watch{Client: r.name, After: found.Kvs[0].Version, Start: r.now()}
	err = errors.New("the library has closed the channel")
	for response := range r.client.Watch(ctx, tickKey, etcd.WithRev(found.Header.Revision+1), etcd.WithCreatedNotify()) {
		opened()
		for _, event := range response.Events {
			record.Events = append(record.Events, tick{event.Kv.Version, r.now()})
		}
		if response.Err() != nil {
			err = response.Err()
		}
	}
	if record.End = r.now(); ctx.Err() == nil {
		record.Error = err.Error()
	}
	rules.Record(&r.mutex, &r.record.Watches, record)
}

// useLease competes for the lock with a new lease, until that is lost or ctx ends.
func (r *resident) useLease(ctx context.Context, opened func()) {
	var granted *etcd.LeaseGrantResponse
	err := r.call(ctx, "grant", func(ctx context.Context) (err error) {
		granted, err = r.client.Grant(ctx, int64(leaseTTL/time.Second))
		return err
	})
	if err != nil {
		return
	}
	defer r.revoke(ctx, granted.ID)
	record := lease{Client: r.name, Renewals: []time.Duration{r.now()}}
	alive, end := context.WithCancel(ctx)
	defer end()
	renewals, err := r.client.KeepAlive(alive, granted.ID)
	if err != nil {
		return // The client is closed.
	}
	session, err := concurrency.NewSession(r.client, concurrency.WithLease(granted.ID), concurrency.WithContext(alive))
	if err != nil {
		return
	}
	var competitor rpc.Group
	competitor.Go(func() { r.compete(alive, session) })
	for range renewals {
		opened()
		record.Renewals = append(record.Renewals, r.now())
	}
	record.End, record.Lost = r.now(), ctx.Err() == nil
	rules.Record(&r.mutex, &r.record.Leases, record)
	end()
	competitor.Wait()
}

// revoke frees the lease's place in the queue of the lock. After the end of ctx it tries only once.
func (r *resident) revoke(ctx context.Context, id etcd.LeaseID) {
	for {
		limited, cancel := context.WithTimeout(context.Background(), workload.CallTimeout)
		_, err := r.client.Revoke(limited, id)
		cancel()
		if err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound) || !workload.Sleep(ctx, rpc.RetryPause) {
			return
		}
	}
}

func (r *resident) compete(ctx context.Context, session *concurrency.Session) {
	// After a failed call, a release may be executed at any time, and remove a later place in the queue.
	mayLosePlace := false
	for active := true; active; active = workload.Sleep(ctx, lockPause) {
		lock, start := concurrency.NewMutex(session, lockPrefix), r.now()
		err := lock.Lock(ctx)
		if err == nil {
			rules.Record(&r.mutex, &r.record.Acquisitions, r.now())
		}
		if !mayLosePlace || !errors.Is(err, concurrency.ErrSessionExpired) {
			r.recordCall(ctx, "lock", start, err)
		}
		mayLosePlace = mayLosePlace || err != nil
		release := func(ctx context.Context) error {
			// After a failed Lock, the library sends no release. The next Lock takes over a key that has remained.
			if failure := lock.Unlock(ctx); err == nil || !errors.Is(failure, concurrency.ErrLockReleased) {
				return failure
			}
			return nil
		}
		for r.call(ctx, "release", release) != nil && workload.Sleep(ctx, rpc.RetryPause) {
			mayLosePlace = true
		}
	}
}

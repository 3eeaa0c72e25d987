package failover

import (
	"context"
	"fmt"
	"sort"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

// The intervals are the resolution of the measurement.
const (
	putInterval       = 25 * time.Millisecond
	killPutInterval   = 5 * time.Millisecond
	leaderPutInterval = 250 * time.Millisecond
)

type put struct {
	key string
	// acknowledged and term are zero if the put has failed.
	acknowledged time.Time
	term         uint64
}

// A writer sends puts of new keys to its members in turn. It does not wait for answers, so a put that a server has
// dropped delays no other.
type writer struct {
	// newTerm is closed when a put is acknowledged in a term after the writer's first.
	newTerm chan struct{}
	// stop ends the sending, but not the puts that wait.
	stop  func()
	calls sync.WaitGroup
	puts  []*put
}

func startWriter(ctx context.Context, members []*cluster.Member, prefix string, interval time.Duration, term uint64) *writer {
	sending, stop := context.WithCancel(ctx)
	w := &writer{newTerm: make(chan struct{}), stop: stop}
	var once sync.Once
	send := func(member *cluster.Member, sent *put) {
		defer w.calls.Done()
		response, err := etcdserverpb.NewKVClient(member.Conn).Put(ctx, &etcdserverpb.PutRequest{Key: []byte(sent.key)})
		if err == nil {
			sent.acknowledged, sent.term = time.Now(), response.Header.RaftTerm
		}
		if sent.term > term {
			once.Do(func() { close(w.newTerm) })
		}
	}
	w.calls.Go(func() {
		for number := 0; workload.Sleep(sending, interval); number++ {
			w.puts = append(w.puts, &put{key: fmt.Sprint(prefix, number)})
			w.calls.Add(1)
			go send(members[number%len(members)], w.puts[number])
		}
	})
	return w
}

// finish waits until all puts have ended, and returns them in the order of their acknowledgements.
func (w *writer) finish() []*put {
	w.stop()
	w.calls.Wait()
	sort.Slice(w.puts, func(a, b int) bool { return w.puts[a].acknowledged.Before(w.puts[b].acknowledged) })
	return w.puts
}

func (p *put) isBetween(began, ended time.Time) bool {
	return p.acknowledged.After(began) && !p.acknowledged.After(ended)
}

func longestGap(puts []*put, began, ended time.Time) (longest time.Duration) {
	previous := began
	for _, next := range append(puts[:len(puts):len(puts)], &put{acknowledged: ended}) {
		if !next.isBetween(began, ended) {
			continue
		}
		if gap := next.acknowledged.Sub(previous); gap > longest {
			longest = gap
		}
		previous = next.acknowledged
	}
	return longest
}

func firstInNewTerm(puts []*put, term uint64, began, ended time.Time) time.Duration {
	for _, next := range puts {
		if next.isBetween(began, ended) && next.term > term {
			return next.acknowledged.Sub(began)
		}
	}
	return 0
}

func lostPuts(puts []*put, present map[string]bool) (losses Losses) {
	for _, sent := range puts {
		losses.count(present[sent.key], !sent.acknowledged.IsZero())
	}
	return losses
}

func (l *Losses) count(present, promised bool) {
	l.Total++
	if !present {
		l.Missing++
		if promised {
			l.Promised++
		}
	}
}

// readKeys repeats a linearizable read until it succeeds or ctx ends.
func readKeys(ctx context.Context, member *cluster.Member, prefix string) (map[string]bool, error) {
	request := &etcdserverpb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "\xff"), KeysOnly: true}
	for {
		limited, cancel := context.WithTimeout(ctx, workload.CallTimeout)
		response, err := etcdserverpb.NewKVClient(member.Conn).Range(limited, request)
		cancel()
		if err != nil && workload.Sleep(ctx, putInterval) {
			continue
		}
		present := map[string]bool{}
		for _, pair := range response.GetKvs() {
			present[string(pair.Key)] = true
		}
		return present, err
	}
}

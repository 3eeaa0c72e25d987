package main

// What the works share: keys, values, callers and latencies.

import (
	"fmt"
	"math"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"
)

const pods = "/registry/pods/"

var noise = make([]byte, 32<<20)

func randomValue(size int) []byte { return noise[rand.Intn(len(noise)-size):][:size] }

// keyOf has about 50 bytes. Consecutive numbers are far apart in key order.
func keyOf(prefix string, number int) string {
	hash := uint64(number+1) * 0x9e3779b97f4a7c15
	return fmt.Sprintf("%steam-%03d/trainer-%016x", prefix, hash>>20%100, hash)
}

// smallest stands in for min, which Debian 12's Go lacks.
func smallest(first int, others ...int) int {
	for _, other := range others {
		if other < first {
			first = other
		}
	}
	return first
}

func raise(highest *atomic.Int64, value int64) {
	for old := highest.Load(); old < value && !highest.CompareAndSwap(old, value); old = highest.Load() {
	}
}

func waitFor(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if holds() {
			return true
		}
	}
	return false
}

// spread gives item i to caller i % callers.
func spread(callers, items int, work func(i int)) {
	var all sync.WaitGroup
	all.Add(callers)
	for caller := range callers {
		go func(first int) {
			defer all.Done()
			defer exitOnPanic()
			for i := first; i < items; i += callers {
				work(i)
			}
		}(caller)
	}
	all.Wait()
}

// inBackground returns a function that waits for the work.
func inBackground(work func()) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer exitOnPanic()
		work()
	}()
	return func() { <-done }
}

func dueTime(began time.Time, call, perSecond int) time.Time {
	return began.Add(time.Duration(call) * time.Second / time.Duration(perSecond))
}

// fill writes -n pods, several in each transaction, and returns their revisions.
func fill(m *member) []int64 {
	each, revisions := smallest(100, 1 + 50000 / *valueBytes), make([]int64, *count)
	spread(32, (*count+each-1)/each, func(batch int) {
		first, end := batch*each, smallest(*count, (batch+1)*each)
		txn := make(message, 0, each*(*valueBytes+70))
		for i := first; i < end; i++ {
			txn = txn.bytes(2, message{}.bytes(2, keyed(keyOf(pods, i)).bytes(2, randomValue(*valueBytes))))
		}
		revision := m.client(batch).call("KV/Txn", txn).revision()
		for i := first; i < end; i++ {
			revisions[i] = revision
		}
	})
	return revisions
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

// latencies counts times in buckets that grow by 2 %, from 1 µs to several minutes.
type latencies [1000]atomic.Int64

const bucketGrowth = 1.02

func (l *latencies) add(taken time.Duration) {
	bucket := math.Log(math.Max(1, float64(taken.Microseconds()))) / math.Log(bucketGrowth)
	l[smallest(int(math.Ceil(bucket)), len(l)-1)].Add(1)
}

func (l *latencies) clear() {
	for i := range l {
		l[i].Store(0)
	}
}

func (l *latencies) count() (sum int64) {
	for i := range l {
		sum += l[i].Load()
	}
	return sum
}

// milliseconds returns the time that this share of the calls has not exceeded.
func (l *latencies) milliseconds(share float64) float64 {
	rest := int64(math.Ceil(share * float64(l.count())))
	for i := range l {
		if rest -= l[i].Load(); rest <= 0 {
			return math.Pow(bucketGrowth, float64(i)) / 1e3
		}
	}
	return math.NaN()
}

func (l *latencies) String() string {
	return fmt.Sprintf("p50 %.1f, p99 %.0f, max %.0f ms", l.milliseconds(.5), l.milliseconds(.99), l.milliseconds(1))
}

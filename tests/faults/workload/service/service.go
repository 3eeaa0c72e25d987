package service

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	tickKey, lockPrefix = "service/tick", "service/lock"
	// Calls begin on a schedule, so that one that hangs hides no others. Their deadline bounds how many are open.
	callInterval = 100 * time.Millisecond
	// With gRPC's default of 120 s, a client would not know within settleTime that a member is back.
	reconnectPauseMax = time.Second
)

// serviceWorkload has one client that reads and writes, and one resident for each member.
type serviceWorkload struct {
	env    *workload.Env
	caller *etcd.Client

	// residentsMutex orders Spread and the end of Run.
	residentsMutex sync.Mutex
	residents      []*resident
	residentCount  int

	mutex  sync.Mutex
	record serviceHistory
}

func newService(env *workload.Env) workload.Workload { return &serviceWorkload{env: env} }

func (w *serviceWorkload) now() time.Duration { return w.env.Timeline.Now() }

func (w *serviceWorkload) urls() (urls []string) {
	for _, endpoint := range w.env.Endpoints {
		urls = append(urls, endpoint.URL)
	}
	return urls
}

func (w *serviceWorkload) connect(urls ...string) (*etcd.Client, error) {
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = reconnectPauseMax
	return etcd.New(etcd.Config{
		Endpoints: urls, TLS: w.env.TLS, Logger: zap.NewNop(),
		DialKeepAliveTime: workload.KeepaliveTime, DialKeepAliveTimeout: workload.KeepaliveTimeout,
		DialOptions: []grpc.DialOption{grpc.WithNoProxy(),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: workload.CallTimeout})},
	})
}

func (w *serviceWorkload) Setup(ctx context.Context) (err error) {
	if w.caller, err = w.connect(w.urls()...); err != nil {
		return err
	}
	if _, err = w.caller.Put(ctx, tickKey, ""); err != nil {
		return err
	}
	return w.Spread(ctx)
}

// Spread replaces the residents. The old ones stop last, so that the lock is always wanted.
func (w *serviceWorkload) Spread(ctx context.Context) error {
	w.residentsMutex.Lock()
	defer w.residentsMutex.Unlock()
	old := w.residents
	w.residents = nil
	defer stopAll(old)
	for index, url := range w.urls() {
		w.residentCount++
		added, err := startResident(ctx, w, fmt.Sprintf("client %d, which began at m%d,", w.residentCount, index+1), url)
		if err != nil {
			return err
		}
		w.residents = append(w.residents, added)
	}
	return nil
}

func stopAll(residents []*resident) {
	var group rpc.Group
	for _, each := range residents {
		group.Go(each.stop)
	}
	group.Wait()
}

func (w *serviceWorkload) Run(ctx context.Context) {
	var calls rpc.Group
	for random := w.env.Random("service"); workload.Sleep(ctx, callInterval); {
		// The choice is random, because a fixed order could send all writes to one member of the round robin.
		if random.Intn(2) == 0 {
			calls.Go(func() { _ = w.call(ctx, "put", w.tick) })
		} else {
			calls.Go(func() { _ = w.call(ctx, "get", w.read) })
		}
	}
	w.record.End = w.now()
	calls.Wait()
	w.residentsMutex.Lock()
	defer w.residentsMutex.Unlock()
	stopAll(w.residents)
	w.caller.Close()
}

func (w *serviceWorkload) tick(ctx context.Context) error {
	response, err := w.caller.Put(ctx, tickKey, "", etcd.WithPrevKV())
	if err == nil && response.PrevKv != nil {
		rules.Record(&w.mutex, &w.record.Ticks, tick{response.PrevKv.Version + 1, w.now()})
	}
	return err
}

func (w *serviceWorkload) read(ctx context.Context) error {
	_, err := w.caller.Get(ctx, tickKey)
	return err
}

// call sends a request with the deadline delayMax, and records it.
func (w *serviceWorkload) call(ctx context.Context, method string, send func(context.Context) error) error {
	start := w.now()
	limited, cancel := context.WithTimeout(ctx, delayMax)
	defer cancel()
	err := send(limited)
	w.recordCall(ctx, method, start, err)
	return err
}

// recordCall leaves out a call that the test has cancelled by ending ctx.
func (w *serviceWorkload) recordCall(ctx context.Context, method string, start time.Duration, err error) {
	if ctx.Err() == nil {
		rules.Record(&w.mutex, &w.record.Calls, call{method, start, w.now(), textOf(err)})
	}
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func (w *serviceWorkload) Check(context.Context) []history.Verdict {
	w.record.conditions = conditions{len(w.env.Endpoints), w.env.Timeline.Faults(), w.env.Timeline.Recoveries(), w.record.End}
	for _, judged := range w.record.periods() {
		log.Printf("the service is judged from %v", judged)
	}
	return rules.SaveAndJudge(w.env, "service", &w.record, nil)
}

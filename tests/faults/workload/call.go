package workload

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"rallypoint/faults/history"
)

// CallTimeout is the deadline of Read and Write.
const CallTimeout = 2 * time.Second

// Dial returns a connection to one member. It does not wait until the member answers.
func Dial(url string, config *tls.Config) (*grpc.ClientConn, error) {
	security := insecure.NewCredentials()
	if config != nil {
		security = credentials.NewTLS(config)
	}
	_, address, _ := strings.Cut(url, "://")
	return grpc.Dial(address, grpc.WithTransportCredentials(security), grpc.WithNoProxy(), grpc.WithDisableRetry(),
		grpc.WithStatsHandler(deliveryObserver{}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: KeepaliveTime, Timeout: KeepaliveTimeout}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: 300 * time.Millisecond},
			MinConnectTimeout: CallTimeout,
		}))
}

// Read runs a call that changes nothing, and records it on the timeline.
func (e *Env) Read(send func(context.Context) error) (history.Call, error) {
	return e.record(history.Call{Outcome: history.Failed}, send)
}

// Write runs a call that may change something, and records it. After an error its outcome is unknown,
// unless no gRPC or HTTP request that used the given context got a connection, or an overloaded member refused the only
// one that did. Then it has failed.
func (e *Env) Write(send func(context.Context) error) (history.Call, error) {
	return e.record(history.Call{Write: true, Outcome: history.Unknown}, send)
}

func (e *Env) record(call history.Call, send func(context.Context) error) (history.Call, error) {
	ctx, cancel := context.WithTimeout(context.Background(), CallTimeout)
	defer cancel()
	ctx, delivery := observeDelivery(ctx)
	call.Start = e.Timeline.Now()
	err := send(ctx)
	call.End = e.Timeline.Now()
	if err == nil {
		call.Outcome = history.OK
	} else if delivery.neverSent() {
		call.Outcome = history.Failed
	} else if delivery.wasRefused(err) {
		call.Outcome, call.Overloaded = history.Failed, true
	}
	e.Timeline.AddCall(call)
	return call, err
}

// Retry tries the endpoints in turn until send succeeds or ctx ends. It records nothing.
func (e *Env) Retry(ctx context.Context, send func(context.Context, Endpoint) error) error {
	for attempt := 0; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, 5*CallTimeout)
		err := send(limited, e.Endpoints[attempt%len(e.Endpoints)])
		cancel()
		if err == nil || !Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

// Save writes a history to the file NAME.json in Dir.
func (e *Env) Save(name string, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(e.Dir, name+".json"), encoded, 0o644)
}

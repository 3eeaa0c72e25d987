package workload

import (
	"context"
	"net/http/httptrace"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
)

// delivery records how far the requests of one context got. Most errors during an outage are refused
// connections, and a checker can demand that these calls have no effect.
type delivery struct {
	attempted atomic.Bool
	// sent counts the requests that got a connection.
	sent atomic.Int32
	// overloaded is true if an answer had the reason OVERLOADED.
	overloaded atomic.Bool
}

type deliveryKey struct{}

func observeDelivery(ctx context.Context) (context.Context, *delivery) {
	d := &delivery{}
	return httptrace.WithClientTrace(context.WithValue(ctx, deliveryKey{}, d), &httptrace.ClientTrace{
		GetConn: func(string) { d.attempted.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { d.sent.Add(1) },
	}), d
}

// neverSent is false if no attempt was seen, because the caller may have used a stream that was already open.
func (d *delivery) neverSent() bool { return d.attempted.Load() && d.sent.Load() == 0 }

// wasRefused is false after several requests, because an earlier one may have been executed.
func (d *delivery) wasRefused(err error) bool {
	return d.sent.Load() == 1 && (IsTooManyRequests(err) || d.overloaded.Load())
}

// IsTooManyRequests is true for etcd's refusal of a request. The v2 API has the same text as its cause.
func IsTooManyRequests(err error) bool {
	return err != nil && strings.Contains(err.Error(), "etcdserver: too many requests") &&
		status.Code(err) != codes.DeadlineExceeded // It may say why the answer of an executed write is missing.
}

// deliveryObserver updates the delivery of gRPC calls. gRPC reports the header before it queues the request.
type deliveryObserver struct{}

func (deliveryObserver) HandleRPC(ctx context.Context, event stats.RPCStats) {
	d, observed := ctx.Value(deliveryKey{}).(*delivery)
	if !observed {
		return
	}
	switch event := event.(type) {
	case *stats.Begin:
		d.attempted.Store(true)
	case *stats.OutHeader:
		d.sent.Add(1)
	case *stats.End:
		if reasons := event.Trailer.Get("rallypoint-reason"); len(reasons) == 1 && reasons[0] == "OVERLOADED" {
			d.overloaded.Store(true)
		}
	}
}

func (deliveryObserver) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (deliveryObserver) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

func (deliveryObserver) HandleConn(context.Context, stats.ConnStats) {}

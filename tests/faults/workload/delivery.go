package workload

import (
	"context"
	"net/http/httptrace"
	"sync/atomic"

	"google.golang.org/grpc/stats"
)

// delivery records how far the requests of one context got. Most errors during an outage are refused
// connections, and a checker can demand that these calls have no effect.
type delivery struct {
	attempted, connected atomic.Bool
}

type deliveryKey struct{}

func observeDelivery(ctx context.Context) (context.Context, *delivery) {
	d := &delivery{}
	return httptrace.WithClientTrace(context.WithValue(ctx, deliveryKey{}, d), &httptrace.ClientTrace{
		GetConn: func(string) { d.attempted.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { d.connected.Store(true) },
	}), d
}

// neverSent is false if no attempt was seen, because the caller may have used a stream that was already open.
func (d *delivery) neverSent() bool { return d.attempted.Load() && !d.connected.Load() }

// deliveryObserver updates the delivery of gRPC calls. gRPC reports the header before it queues the request.
type deliveryObserver struct{}

func (deliveryObserver) HandleRPC(ctx context.Context, event stats.RPCStats) {
	d, observed := ctx.Value(deliveryKey{}).(*delivery)
	if !observed {
		return
	}
	switch event.(type) {
	case *stats.Begin:
		d.attempted.Store(true)
	case *stats.OutHeader:
		d.connected.Store(true)
	}
}

func (deliveryObserver) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (deliveryObserver) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

func (deliveryObserver) HandleConn(context.Context, stats.ConnStats) {}

// Package rpc calls the gRPC services for which the module has no generated code, and chooses endpoints.
package rpc

import (
	"context"
	"math/rand"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// RetryPause keeps clients from spinning while no member accepts connections.
const RetryPause = 100 * time.Millisecond

// Invoke makes a unary call. The request is a struct for codec; the response points to one, or is nil.
func Invoke(ctx context.Context, conn *grpc.ClientConn, method string, request, response any) error {
	if response == nil {
		response = &struct{}{}
	}
	return conn.Invoke(ctx, method, request, response, grpc.ForceCodec(codec{}))
}

// Open sends a request that is answered by a stream.
func Open(ctx context.Context, conn *grpc.ClientConn, method string, request any) (grpc.ClientStream, error) {
	return open(ctx, conn, &grpc.StreamDesc{ServerStreams: true}, method, request)
}

func open(ctx context.Context, conn *grpc.ClientConn, shape *grpc.StreamDesc, method string,
	request any) (grpc.ClientStream, error) {
	stream, err := conn.NewStream(ctx, shape, method, grpc.ForceCodec(codec{}))
	if err != nil {
		return nil, err
	}
	return stream, stream.SendMsg(request)
}

// Held is a unary call that the member may answer much later.
type Held struct {
	// Ended is done when the call has ended. Err and the response may be read only then.
	Ended context.Context
	Err   error
	// EndedAt and Answered may also be read only then. Answered is false if the call has ended without a status
	// from the member, as when its connection is closed.
	EndedAt  time.Time
	Answered bool
	// Sent is false if the request has certainly not left the client.
	Sent   bool
	cancel context.CancelFunc
}

// Hold starts a call. Its request precedes those of later calls on the connection.
func Hold(ctx context.Context, conn *grpc.ClientConn, method string, request, response any) *Held {
	ctx, cancel := context.WithCancel(ctx)
	ended, end := context.WithCancel(context.Background())
	stream, err := open(ctx, conn, &grpc.StreamDesc{}, method, request)
	held := &Held{Ended: ended, Err: err, Sent: stream != nil, cancel: cancel}
	if err != nil {
		held.EndedAt = time.Now()
		end()
		return held
	}
	go func() {
		held.Err = stream.RecvMsg(response)
		held.EndedAt, held.Answered = time.Now(), held.Err == nil || len(stream.Trailer()) > 0
		end()
	}()
	return held
}

// Close cancels the call unless it has ended, and returns its error.
func (h *Held) Close() error {
	h.cancel()
	<-h.Ended.Done()
	return h.Err
}

// Client stays at one endpoint until a call fails. It is for one goroutine.
type Client struct {
	Env      *workload.Env
	Random   *rand.Rand
	Endpoint int
	// Timeout is at most workload.CallTimeout.
	Timeout time.Duration
}

// NewClient returns a client at a random endpoint.
func NewClient(env *workload.Env, name string) *Client {
	random := env.Random(name)
	return &Client{env, random, random.Intn(len(env.Endpoints)), workload.CallTimeout}
}

// Conn returns the connection to the present endpoint.
func (c *Client) Conn() *grpc.ClientConn { return c.Env.Endpoints[c.Endpoint].Conn }

// Move goes to another connected endpoint, if there is one.
func (c *Client) Move() {
	for _, index := range c.Random.Perm(len(c.Env.Endpoints)) {
		conn := c.Env.Endpoints[index].Conn
		if state := conn.GetState(); state == connectivity.Ready && index != c.Endpoint {
			c.Endpoint = index
			return
		} else if state == connectivity.Idle {
			conn.Connect()
		}
	}
}

// Wander sometimes moves, so that members which have recovered get calls again.
func (c *Client) Wander() {
	if c.Random.Intn(5) == 0 {
		c.Move()
	}
}

// Between returns a random duration.
func (c *Client) Between(low, high time.Duration) time.Duration {
	return low + time.Duration(c.Random.Int63n(int64(high-low)))
}

// Read is Env.Read, and moves after an error.
func (c *Client) Read(send func(context.Context) error) history.Call {
	call, _ := c.Env.Read(c.limited(send))
	return call
}

// Write is Env.Write, and moves after an error.
func (c *Client) Write(send func(context.Context) error) history.Call {
	call, _ := c.Env.Write(c.limited(send))
	return call
}

// Insist repeats an idempotent write until it succeeds or ctx ends. It returns all tries as one call.
func (c *Client) Insist(ctx context.Context, send func(context.Context) error) history.Call {
	all := history.Call{Start: c.Env.Timeline.Now(), Write: true}
	for c.Write(send).Outcome != history.OK {
		if !workload.Sleep(ctx, RetryPause) {
			all.Outcome = history.Unknown
			break
		}
	}
	all.End = c.Env.Timeline.Now()
	return all
}

func (c *Client) limited(send func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		err := send(ctx)
		if err != nil {
			c.Move()
		}
		return err
	}
}

// Group runs goroutines and waits for them.
type Group struct{ sync.WaitGroup }

// Loop starts a client that repeats step until ctx ends.
func (g *Group) Loop(ctx context.Context, client *Client, step func(context.Context, *Client)) {
	g.Go(func() {
		for ctx.Err() == nil {
			step(ctx, client)
		}
	})
}

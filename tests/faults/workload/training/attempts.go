package training

import (
	"context"
	"fmt"
	"math/rand"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	attemptClients = 4
	// An object is only read once it has this many open or unknown writes, or writes in all.
	// Porcupine's time is exponential in the first number.
	unknownWritesMax = 5
	writesMax        = 200
	keyedTriesMax    = 3
	onlyNode         = "only"
	dayMs            = 24 * 3600 * 1000
	restartsMax      = 1000000
)

// subject is the worker store or the job service.
type subject interface {
	// prepare completes the request that begins the attempt with this index.
	prepare(request *joinRequest, index int)
	// choose returns the object and the action of an operation.
	choose(random *rand.Rand) operation
	// ending returns an idempotent operation that ends an attempt.
	ending(random *rand.Rand) operation
	// reads returns one read of each object.
	reads() []operation
	// send returns the result in the form of the model.
	send(ctx context.Context, conn *grpc.ClientConn, in *attempt, request operation) (string, error)
}

// attemptWorkload starts an attempt of a single node every few seconds. Its clients use a few objects
// of the newest attempt, and sometimes those of the one before.
type attemptWorkload struct {
	env     *workload.Env
	name    string
	subject subject
	mutex   sync.Mutex
	record  attemptHistory
	// values counts the operations, so that each has its own value.
	values int64
}

// usage is what the clients remember about one object.
type usage struct {
	writes, unknown int
	lastResult      string
}

func (w *attemptWorkload) Setup(ctx context.Context) error { return w.env.Retry(ctx, w.begin) }

// begin asks for timeouts of a day, so the attempt lasts without an agent.
func (w *attemptWorkload) begin(ctx context.Context, endpoint workload.Endpoint) error {
	request := joinRequest{Node: node{onlyNode, 1, 1},
		Config: runConfig{HeartbeatMs: dayMs, ReconnectMs: dayMs, RejoinMs: dayMs, RestartBudget: restartsMax}}
	w.subject.prepare(&request, len(w.record.Attempts))
	var response joinResponse
	if err := rpc.Invoke(ctx, endpoint.Conn, rendezvousMethods+"Join", request, &response); err != nil {
		return err
	}
	begun := &attempt{Run: request.Run, Round: response.Round.Number, Number: response.Round.Attempt, usage: map[string]*usage{}}
	for _, read := range w.subject.reads() {
		begun.usage[read.Object] = &usage{}
	}
	rules.Record(&w.mutex, &w.record.Attempts, begun)
	return nil
}

func (w *attemptWorkload) Run(ctx context.Context) {
	var group rpc.Group
	for i := range attemptClients {
		group.Loop(ctx, rpc.NewClient(w.env, fmt.Sprint(w.name, i)), w.operate)
	}
	group.Loop(ctx, rpc.NewClient(w.env, w.name), w.replaceAttempt)
	group.Wait()
}

func (w *attemptWorkload) replaceAttempt(ctx context.Context, client *rpc.Client) {
	in := w.record.Attempts[len(w.record.Attempts)-1]
	if !workload.Sleep(ctx, client.Between(2*time.Second, 12*time.Second)) || w.readAll(ctx, client, in) != nil {
		return
	}
	end := w.subject.ending(client.Random)
	end.Call = client.Insist(ctx, w.sender(client, in, &end))
	in.End = &end.Call
	if end.Object != "" {
		rules.Record(&w.mutex, &in.Operations, end)
	}
	if ctx.Err() == nil {
		client.Insist(ctx, func(ctx context.Context) error { return w.begin(ctx, w.env.Endpoints[client.Endpoint]) })
	}
}

func (w *attemptWorkload) sender(client *rpc.Client, in *attempt, request *operation) func(context.Context) error {
	return func(ctx context.Context) (err error) {
		if request.Keyed {
			ctx = metadata.AppendToOutgoingContext(ctx, "rallypoint-idempotency-key", fmt.Sprint(w.name, "-", request.Value))
		}
		request.Result, err = w.subject.send(ctx, client.Conn(), in, *request)
		if err != nil {
			// No model has this result, because runs and jobs outlast the test.
			request.Result, err = resultIf(err, codes.NotFound, "(not found)")
		}
		return err
	}
}

// readAll shows whether the last writes have survived.
func (w *attemptWorkload) readAll(ctx context.Context, client *rpc.Client, in *attempt) error {
	for _, read := range w.subject.reads() {
		send := w.sender(client, in, &read)
		for read.Call = client.Read(send); read.Outcome != history.OK; read.Call = client.Read(send) {
			if !workload.Sleep(ctx, rpc.RetryPause) {
				return fmt.Errorf("no member answers a read of %s in %s", read.Object, in.Run)
			}
		}
		rules.Record(&w.mutex, &in.Operations, read)
	}
	return nil
}

// operate makes two calls at different members without a pause, because a stale read is most likely then.
func (w *attemptWorkload) operate(ctx context.Context, client *rpc.Client) {
	for range 2 {
		client.Move()
		in, request := w.plan(client.Random)
		if send := w.sender(client, in, &request); request.Write {
			request.Call = write(client, request.Keyed, send)
		} else {
			request.Call = client.Read(send)
		}
		w.finish(in, request)
	}
	w.env.Pause(ctx, client.Random, 2*attemptClients)
}

// write repeats a write that has an idempotency key. All tries together must take effect at most once.
func write(client *rpc.Client, keyed bool, send func(context.Context) error) history.Call {
	call := client.Write(send)
	repeat := func(ctx context.Context) error {
		age := (client.Env.Timeline.Now() - call.Start).Milliseconds() + 1
		return send(metadata.AppendToOutgoingContext(ctx, "rallypoint-first-sent-ms-ago", fmt.Sprint(age)))
	}
	for tries := 1; keyed && call.Outcome == history.Unknown && tries < keyedTriesMax; tries++ {
		if again := client.Write(repeat); again.Outcome == history.OK {
			call.End, call.Outcome = again.End, history.OK
		}
	}
	return call
}

func (w *attemptWorkload) plan(random *rand.Rand) (*attempt, operation) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	index := len(w.record.Attempts) - 1
	if index > 0 && random.Intn(10) == 0 {
		index--
	}
	in, request := w.record.Attempts[index], w.subject.choose(random)
	used := in.usage[request.Object]
	if !request.Write {
		return in, request
	}
	if used.unknown >= unknownWritesMax || used.writes >= writesMax {
		reads := w.subject.reads()
		return in, reads[random.Intn(len(reads))]
	}
	w.values++
	used.unknown++
	request.Value, request.Keyed = w.values, random.Intn(2) == 0
	if request.Action == "swap" {
		request.Expected = used.lastResult
	}
	return in, request
}

func (w *attemptWorkload) finish(in *attempt, done operation) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	used := in.usage[done.Object]
	if done.Write && done.Outcome != history.Unknown {
		used.unknown--
	}
	if done.Outcome == history.Failed {
		return
	}
	if done.Write {
		used.writes++
	}
	if done.Outcome == history.OK && done.Result != refused && done.Result != "" {
		used.lastResult = done.Result
	}
	in.Operations = append(in.Operations, done)
}

// Check reads all attempts again: an ended one must stay fenced, and its job must keep its history.
func (w *attemptWorkload) Check(ctx context.Context) []history.Verdict {
	client := rpc.NewClient(w.env, w.name+"/final")
	var err error
	for i := len(w.record.Attempts) - 1; i >= 0 && err == nil; i-- {
		client.Wander()
		err = w.readAll(ctx, client, w.record.Attempts[i])
	}
	w.record.page = filepath.Join(w.env.Dir, w.name+".html")
	return rules.SaveAndJudge(w.env, w.name, &w.record, err)
}

package coordination

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
	"rallypoint/faults/workload/rules"
)

const (
	electionName    = "election/queue"
	electionMethods = "/v3electionpb.Election/"
	campaignValue   = "candidate"
)

// The messages of storage/etcd_api/election.proto.
type (
	campaignRequest struct {
		Name  string `field:"1"`
		Lease int64  `field:"2"`
		Value string `field:"3"`
	}
	leaderKey struct {
		Name     string `field:"1"`
		Key      string `field:"2"`
		Revision int64  `field:"3"`
		Lease    int64  `field:"4"`
	}
	campaignResponse struct {
		Leader leaderKey `field:"2"`
	}
	proclaimRequest struct {
		Leader leaderKey `field:"1"`
		Value  string    `field:"2"`
	}
	proclaimResponse struct {
		Header responseHeader `field:"1"`
	}
	resignRequest struct {
		Leader leaderKey `field:"1"`
	}
	leaderRequest struct {
		Name string `field:"1"`
	}
	leaderResponse struct {
		Leader proclamation `field:"2"`
	}
	proclamation struct {
		Key      string `field:"1"`
		Token    int64  `field:"2"`
		Revision int64  `field:"3"`
		Value    string `field:"5"`
	}
)

// electionWorkload adds two observers to the candidates: one polls, and one reads streams.
type electionWorkload struct {
	queue
	record electionHistory
	// open is the stream that is being read, or nil. The queue's mutex protects it.
	open *observation
}

func newElection(env *workload.Env) workload.Workload {
	return &electionWorkload{env: env, name: electionName, service: electionService{}}
}

func (w *electionWorkload) Run(ctx context.Context) {
	var group rpc.Group
	group.Loop(ctx, rpc.NewClient(w.env, "election/poll"), w.poll)
	group.Loop(ctx, rpc.NewClient(w.env, "election/observe"), w.observe)
	w.queue.Run(ctx)
	group.Wait()
}

func (w *electionWorkload) poll(ctx context.Context, client *rpc.Client) {
	client.Move()
	var response leaderResponse
	call := client.Read(func(ctx context.Context) error {
		err := rpc.Invoke(ctx, client.Conn(), electionMethods+"Leader", leaderRequest{electionName}, &response)
		return ignore(err, "election: no leader")
	})
	if call.Outcome == history.OK {
		w.record.Polls = append(w.record.Polls, sighting{call, response.Leader})
		w.compareWithStream(client.Endpoint, sighting{call, response.Leader})
	}
	w.env.Pause(ctx, client.Random, 3)
}

func (w *electionWorkload) compareWithStream(endpoint int, polled sighting) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.open != nil && w.open.Endpoint == endpoint && w.open.last().position() < polled.position() {
		w.open.Behind = append(w.open.Behind, polled.Start)
	}
}

func (w *electionWorkload) setOpen(stream *observation) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.open = stream
}

func (w *electionWorkload) observe(ctx context.Context, client *rpc.Client) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(client.Between(time.Second, 40*time.Second), cancel).Stop()
	client.Move()
	stream := &observation{Endpoint: client.Endpoint}
	start := w.env.Timeline.Now()
	messages, err := rpc.Open(limited, client.Conn(), electionMethods+"Observe", leaderRequest{electionName})
	if err == nil {
		w.record.Streams = append(w.record.Streams, stream)
		w.setOpen(stream)
	}
	for err == nil {
		var response leaderResponse
		if err = messages.RecvMsg(&response); err == nil {
			rules.Record(&w.mutex, &stream.Seen, sighting{history.Call{Start: start, End: w.env.Timeline.Now()}, response.Leader})
		}
	}
	w.setOpen(nil)
	workload.Sleep(ctx, 3*rpc.RetryPause)
}

func (w *electionWorkload) Check(context.Context) []history.Verdict {
	w.record.queueHistory = queueHistory{"election leader", w.turns, w.env.Timeline.Faults()}
	return rules.SaveAndJudge(w.env, "election", &w.record, nil)
}

// ignore drops an error that is a definite answer. The service gives these no status code of their own.
func ignore(err error, message string) error {
	if status.Convert(err).Message() == message {
		return nil
	}
	return err
}

type electionService struct{}

func keyOf(own *turn) leaderKey { return leaderKey{electionName, own.Key, own.Token, own.ID} }

func (electionService) acquire(ctx context.Context, conn *grpc.ClientConn, own *turn) (*rpc.Held, func() int64) {
	var response campaignResponse
	call := rpc.Hold(ctx, conn, electionMethods+"Campaign", campaignRequest{electionName, own.ID, campaignValue}, &response)
	return call, func() int64 { return response.Leader.Revision }
}

func (electionService) write(ctx context.Context, conn *grpc.ClientConn, own *turn, write *fencedWrite) error {
	var response proclaimResponse
	err := rpc.Invoke(ctx, conn, electionMethods+"Proclaim", proclaimRequest{keyOf(own), write.Value}, &response)
	write.Revision = response.Header.Revision
	return ignore(err, "election: not leader")
}

func (electionService) release(ctx context.Context, conn *grpc.ClientConn, own *turn) error {
	return rpc.Invoke(ctx, conn, electionMethods+"Resign", resignRequest{keyOf(own)}, nil)
}

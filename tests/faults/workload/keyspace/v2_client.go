package keyspace

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// The error codes of the v2 API that report a state of the tree. Any other one leaves the outcome unknown.
const (
	v2Success       = 0
	v2KeyNotFound   = 100
	v2CompareFailed = 101
)

type v2Node struct {
	Key, Value    string
	Dir           bool
	ModifiedIndex int64
	Nodes         []v2Node
}

func (n v2Node) number() int { return decode(path.Base(n.Key)) }

func (n v2Node) state() registerState { return registerState{decode(n.Value), n.ModifiedIndex} }

type v2Answer struct {
	ErrorCode int
	Cause     string
	Node      v2Node
}

// v2Client sends requests for the directory /v2. A target is a path below it with a query.
type v2Client struct {
	env  *workload.Env
	http *http.Transport
}

func newV2Client(env *workload.Env) v2Client {
	return v2Client{env, &http.Transport{
		DialContext:         (&net.Dialer{Timeout: workload.CallTimeout}).DialContext,
		TLSClientConfig:     env.TLS.Clone(),
		TLSHandshakeTimeout: workload.CallTimeout,
		MaxIdleConnsPerHost: 2 * openStepsMax,
	}}
}

func (v v2Client) send(ctx context.Context, endpoint workload.Endpoint, method, target string) (answer v2Answer, err error) {
	request, err := http.NewRequestWithContext(ctx, method, endpoint.URL+"/v2/keys/v2/"+target, nil)
	if err != nil {
		return answer, err
	}
	response, err := v.http.RoundTrip(request)
	if err != nil {
		return answer, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return answer, err
	}
	if json.Unmarshal(body, &answer) != nil ||
		answer.Node.Key == "" && answer.ErrorCode != v2KeyNotFound && answer.ErrorCode != v2CompareFailed {
		return v2Answer{}, fmt.Errorf("%s %s: %s: %s", method, target, response.Status, body)
	}
	return answer, nil
}

// call records the request on the timeline.
func (v v2Client) call(c client, method, format string, arguments ...any) (call history.Call, answer v2Answer) {
	record := v.env.Write
	if method == http.MethodGet {
		record = v.env.Read
	}
	call, _ = record(func(ctx context.Context) (err error) {
		answer, err = v.send(ctx, v.env.Endpoints[c.member], method, fmt.Sprintf(format, arguments...))
		return err
	})
	return call, answer
}

// finalRead returns the children of a directory by their numbers, from any member that answers.
func (v v2Client) finalRead(ctx context.Context, directory string) (call history.Call, children map[int]v2Node, err error) {
	call.Start, children = v.env.Timeline.Now(), map[int]v2Node{}
	err = v.env.Retry(ctx, func(ctx context.Context, endpoint workload.Endpoint) error {
		answer, err := v.send(ctx, endpoint, http.MethodGet, directory+"?quorum=true&recursive=true")
		for _, child := range answer.Node.Nodes {
			children[child.number()] = child
		}
		return err
	})
	call.End = v.env.Timeline.Now()
	return call, children, err
}

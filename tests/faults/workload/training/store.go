package training

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

var storeModel = model{
	linearizable: "Keys, counters and queues of the worker store are linearizable",
	fencing:      "The worker store serves an attempt exactly until it ends",
	step:         stepStore,
	needsAttempt: func(operation) bool { return true },
}

// A queue is popped more often than pushed, because the order of items in it is open until they are popped.
var storeChoices = []operation{
	reading("key", "get"), reading("key", "get"), writing("key", "set"), writing("key", "swap"), writing("key", "swap"),
	writing("key", "append"), writing("key", "delete"),
	reading("counter", "get"), writing("counter", "add"), writing("counter", "add"),
	reading("queue", "length"), writing("queue", "push"), writing("queue", "push"),
	writing("queue", "pop"), writing("queue", "pop"), writing("queue", "pop"),
}

var storeOperations = map[string]int64{"get": storeGet, "set": storeSet, "swap": storeCompareSet, "append": storeAppend,
	"delete": storeDelete, "add": storeAdd, "length": storeLength, "push": storePush, "pop": storePop}

// storeSubject uses the successive attempts of one run, so keys that outlast their attempt are noticed.
type storeSubject struct{}

func newStore(env *workload.Env) workload.Workload {
	return &attemptWorkload{env: env, name: "store", subject: storeSubject{}, record: attemptHistory{model: storeModel}}
}

func (storeSubject) prepare(request *joinRequest, index int) {
	request.Run, request.AfterRound = "store", int64(index)
}

func (storeSubject) choose(random *rand.Rand) operation {
	return storeChoices[random.Intn(len(storeChoices))]
}

func (storeSubject) ending(*rand.Rand) operation { return writing("", "fail") }

func (storeSubject) reads() []operation {
	return []operation{reading("key", "get"), reading("counter", "get"), reading("queue", "length")}
}

func (storeSubject) send(ctx context.Context, conn *grpc.ClientConn, in *attempt, request operation) (string, error) {
	message := storeRequest{Run: in.Run, Attempt: in.Number, Operation: storeOperations[request.Action],
		Key: request.Object, NoWait: true}
	switch request.Action {
	case "fail":
		// A delayed Join may start the next round between two tries.
		err := rpc.Invoke(ctx, conn, rendezvousMethods+"Fail", failRequest{in.Run, onlyNode, in.Round, ""}, nil)
		return resultIf(err, codes.FailedPrecondition, "")
	case "set", "append", "push":
		message.Values = []string{request.text()}
	case "swap":
		message.Values = []string{request.Expected, request.text()}
	case "add":
		message.Amount = request.Value
	}
	var response storeResponse
	if err := rpc.Invoke(ctx, conn, storeMethod, message, &response); err != nil {
		return resultIf(err, codes.FailedPrecondition, fenced)
	}
	switch {
	case request.Action == "push" || request.Action == "length":
		return fmt.Sprint(response.Number), nil
	case request.Action == "delete" && !response.Found:
		return refused, nil
	}
	return response.Value, nil
}

// resultIf turns an error that is a definite answer into a result.
func resultIf(err error, code codes.Code, result string) (string, error) {
	if status.Code(err) == code {
		return result, nil
	}
	return "", err
}

// numberIn returns the number with which the text begins, or 0.
func numberIn(text string) int64 {
	first, _, _ := strings.Cut(text, " ")
	number, _ := strconv.ParseInt(first, 10, 64)
	return number
}

func stepStore(state string, request operation) (next, result string) {
	switch request.Action {
	case "set":
		return request.text(), ""
	case "append":
		return state + request.text(), ""
	case "swap":
		if state == request.Expected {
			return request.text(), request.text()
		} else if state == "" {
			return "", request.Expected // PyTorch's TCPStore answers so for a missing key.
		}
	case "delete":
		if state == "" {
			return "", refused
		}
		return "", ""
	case "add":
		state = fmt.Sprint(numberIn(state) + request.Value)
	case "push":
		return state + request.text(), fmt.Sprint(strings.Count(state, ";") + 1)
	case "pop":
		end := strings.Index(state, ";") + 1
		return state[end:], state[:end]
	case "length":
		return state, fmt.Sprint(strings.Count(state, ";"))
	}
	return state, state
}

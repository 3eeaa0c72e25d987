package training

import (
	"context"
	"fmt"
	"math/rand"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

var jobModel = model{
	linearizable: "States, histories, parameters and reports of jobs are linearizable",
	fencing:      "A job accepts reports exactly until their attempt ends",
	step:         stepJob,
	needsAttempt: func(request operation) bool { return request.Action == "report" },
}

// jobStates names the values of JobState. An action that changes the state has the name of the new one.
var jobStates = map[int64]string{
	1: "queued", 2: "forming", 3: "running", 4: "degraded", 5: "checkpointing",
	6: "restarting", 7: "succeeded", 8: "failed", 9: "cancelled",
}

var jobChoices = []operation{
	reading("state", "show"), reading("state", "history"), writing("state", "checkpointing"), writing("state", "running"),
	reading("parameter", "get"), writing("parameter", "set"), writing("parameter", "swap"),
	reading("worker", "workers"), writing("worker", "report"), writing("worker", "report"),
}

// jobSubject uses a new job for each attempt.
type jobSubject struct{}

func newJob(env *workload.Env) workload.Workload {
	return &attemptWorkload{env: env, name: "job", subject: jobSubject{}, record: attemptHistory{model: jobModel}}
}

// prepare asks for a long back-off, so that a delayed copy of the request cannot start a second round.
func (jobSubject) prepare(request *joinRequest, index int) {
	request.Run, request.Config.BackoffMs, request.Config.BackoffMaxMs = fmt.Sprint("job-", index), dayMs, dayMs
}

func (jobSubject) choose(random *rand.Rand) operation {
	return jobChoices[random.Intn(len(jobChoices))]
}

func (jobSubject) ending(random *rand.Rand) operation {
	endings := []string{"restarting", "succeeded", "failed", "cancelled"}
	return writing("state", endings[random.Intn(len(endings))])
}

func (jobSubject) reads() []operation {
	return []operation{reading("state", "history"), reading("parameter", "get"), reading("worker", "workers")}
}

func (jobSubject) send(ctx context.Context, conn *grpc.ClientConn, in *attempt, request operation) (string, error) {
	switch request.Action {
	case "get", "set", "swap":
		return sendParameter(ctx, conn, in.Run, request)
	case "report":
		message := reportRequest{in.Run, in.Number, worker{request.Value}, 1, request.Value}
		return resultIf(rpc.Invoke(ctx, conn, jobMethods+"Report", message, nil), codes.FailedPrecondition, fenced)
	case "workers":
		var response workersResponse
		err := rpc.Invoke(ctx, conn, jobMethods+"Workers", jobRequest{in.Run}, &response)
		return fmt.Sprint(response.Worker.Step), err
	case "show":
		var response jobResponse
		err := rpc.Invoke(ctx, conn, jobMethods+"Show", jobRequest{in.Run}, &response)
		return eventText(response.Job.State, response.Job.Cause), err
	case "history":
		var response historyResponse
		err := rpc.Invoke(ctx, conn, jobMethods+"History", jobRequest{in.Run}, &response)
		return historyText(response.Events), err
	case "restarting":
		return "", rpc.Invoke(ctx, conn, rendezvousMethods+"Fail", failRequest{in.Run, onlyNode, in.Round, request.text()}, nil)
	case "succeeded", "failed":
		message := closeRequest{in.Run, request.text(), request.Action == "succeeded"}
		return "", rpc.Invoke(ctx, conn, rendezvousMethods+"Close", message, nil)
	}
	to := map[string]int64{"running": jobRunning, "checkpointing": jobCheckpointing, "cancelled": jobCancelled}
	err := rpc.Invoke(ctx, conn, jobMethods+"Move", moveRequest{in.Run, to[request.Action], request.text()}, nil)
	return resultIf(err, codes.FailedPrecondition, refused)
}

// sendParameter returns the parameter as "VERSION VALUE".
func sendParameter(ctx context.Context, conn *grpc.ClientConn, job string, request operation) (string, error) {
	method, message := "GetParam", parameterRequest{Job: job, Name: request.Object}
	if request.Write {
		method, message.Value = "SetParam", request.text()
	}
	if version := numberIn(request.Expected); request.Action == "swap" {
		message.ExpectedVersion = &version
	}
	var response parameterResponse
	if err := rpc.Invoke(ctx, conn, jobMethods+method, message, &response); err != nil && request.Write {
		return resultIf(err, codes.Aborted, refused)
	} else if err != nil {
		return resultIf(err, codes.NotFound, "")
	}
	return fmt.Sprint(response.Parameter.Version, " ", response.Parameter.Value), nil
}

func lastWord(text string) string { return text[strings.LastIndex(text, " ")+1:] }

// eventText keeps only the last word of the cause, which is the value of the operation.
func eventText(state int64, cause string) string { return jobStates[state] + ":" + lastWord(cause) }

// historyText lists the events after the job's start. It marks those that do not continue the one before.
func historyText(events []jobEvent) (text string) {
	var before jobEvent
	started := false
	for _, event := range events {
		if event.Number != before.Number+1 || event.From != before.To {
			text += " (gap)"
		}
		if started {
			text += " " + eventText(event.To, event.Cause)
		}
		before, started = event, started || event.To == jobRunning
	}
	if !started {
		return "(not started)"
	}
	return text
}

func stepJob(state string, request operation) (next, result string) {
	switch request.Action {
	case "get", "history":
		return state, state
	case "set", "swap":
		if request.Action == "swap" && numberIn(request.Expected) != numberIn(state) {
			return state, refused
		}
		next = fmt.Sprint(numberIn(state)+1, " ", request.text())
		return next, next
	case "report":
		if request.Value > numberIn(state) {
			return fmt.Sprint(request.Value), ""
		}
		return state, ""
	case "workers":
		return state, fmt.Sprint(numberIn(state))
	}
	newest := lastWord("running:" + state)
	switch {
	case request.Action == "show":
		return state, newest
	case request.Action == "checkpointing" && !strings.HasPrefix(newest, "running"),
		request.Action == "running" && !strings.HasPrefix(newest, "checkpointing"):
		return state, refused
	}
	return state + " " + request.Action + ":" + request.text(), ""
}

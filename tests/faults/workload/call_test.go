package workload

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"rallypoint/faults/history"
)

func expectOutcome(t *testing.T, expected history.Outcome, send func(context.Context) error) {
	t.Helper()
	env := &Env{Timeline: history.NewTimeline()}
	if call, err := env.Write(send); call.Outcome != expected {
		t.Errorf("the outcome is %v instead of %v after the error %v", call.Outcome, expected, err)
	}
}

func TestGRPCWriteHasFailedWithoutConnection(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	go server.Serve(listener)
	put := func(ctx context.Context) error {
		conn, err := Dial("http://"+listener.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{})
		return err
	}
	expectOutcome(t, history.Unknown, put)
	server.Stop()
	expectOutcome(t, history.Failed, put)
}

func TestHTTPWriteHasFailedWithoutConnection(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	put := func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, server.URL, nil)
		if err == nil {
			_, err = server.Client().Do(request)
		}
		return err
	}
	expectOutcome(t, history.Unknown, put)
	server.Close()
	expectOutcome(t, history.Failed, put)
}

func TestWriteOnAnOpenStreamHasUnknownOutcome(t *testing.T) {
	expectOutcome(t, history.Unknown, func(context.Context) error { return errors.New("the stream broke") })
}

func TestWriteHasFailedIfItsOnlyRequestWasRefusedForOverload(t *testing.T) {
	for _, each := range []struct {
		code         codes.Code
		text, reason string
		requests     int
		expected     history.Outcome
	}{
		{codes.ResourceExhausted, "etcdserver: too many requests", "", 1, history.Failed},
		{codes.ResourceExhausted, "etcdserver: too many requests", "", 2, history.Unknown},
		{codes.ResourceExhausted, "the answer is too large", "", 1, history.Unknown},
		{codes.DeadlineExceeded, "the write was executed, but: etcdserver: too many requests", "", 1, history.Unknown},
		{codes.Unavailable, "any text", "OVERLOADED", 1, history.Failed},
		{codes.Unavailable, "any text", "NO_LEADER", 1, history.Unknown},
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			stream.SetTrailer(metadata.Pairs("rallypoint-reason", each.reason))
			return status.Error(each.code, each.text)
		}))
		go server.Serve(listener)
		conn, err := Dial("http://"+listener.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		expectOutcome(t, each.expected, func(ctx context.Context) (err error) {
			for count := 0; count < each.requests; count++ {
				_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{})
			}
			return err
		})
		conn.Close()
		server.Stop()
	}
}

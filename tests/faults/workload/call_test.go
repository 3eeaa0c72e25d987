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

	"rallypoint/faults/history"
)

func expectOutcome(t *testing.T, expected history.Outcome, send func(context.Context) error) {
	t.Helper()
	env := &Env{Timeline: history.NewTimeline()}
	if call, err := env.Write(send); call.Outcome != expected {
		t.Errorf("the outcome is %v instead of %v after the error %v", call.Outcome, expected, err)
	}
}

func TestGRPCWriteHasFailedOnlyWithoutConnection(t *testing.T) {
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

func TestHTTPWriteHasFailedOnlyWithoutConnection(t *testing.T) {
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

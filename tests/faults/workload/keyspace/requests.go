package keyspace

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

// garbage stands for a key or value that is not a number. No workload writes it, so the checkers reject it.
const garbage = -1

func encode(number int) []byte { return []byte(strconv.Itoa(number)) }

func decode[Text string | []byte](text Text) int {
	number, err := strconv.Atoi(string(text))
	if err != nil {
		return garbage
	}
	return number
}

// folder is a prefix of numbered keys, which sort by their numbers.
type folder string

func (f folder) key(number int) []byte { return []byte(fmt.Sprintf("%s/%08d", f, number)) }

func (f folder) number(key []byte) int { return decode(strings.TrimPrefix(string(key), string(f)+"/")) }

func (f folder) one(number int) *pb.RangeRequest { return &pb.RangeRequest{Key: f.key(number)} }

func (f folder) all() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(f + "/"), RangeEnd: []byte(f + "0")}
}

func (f folder) byNumber(response *pb.RangeResponse) map[int]*mvccpb.KeyValue {
	keys := map[int]*mvccpb.KeyValue{}
	for _, found := range response.GetKvs() {
		keys[f.number(found.Key)] = found
	}
	return keys
}

func rangeOp(request *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: request}}
}

func putOp(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

func deleteOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
}

// modifiedAt compares the revision of a key's last change, which is 0 if the key does not exist.
func modifiedAt(key []byte, revision int64) *pb.Compare {
	return &pb.Compare{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
}

// rangeAt returns one result of a transaction, or nil if it is missing.
func rangeAt(response *pb.TxnResponse, index int) *pb.RangeResponse {
	if index >= len(response.GetResponses()) {
		return nil
	}
	return response.Responses[index].GetResponseRange()
}

func (c client) kv() pb.KVClient { return pb.NewKVClient(c.env.Endpoints[c.member].Conn) }

// get, put and txn record the call on the timeline. The response is nil unless the outcome is OK.
func (c client) get(request *pb.RangeRequest) (call history.Call, response *pb.RangeResponse) {
	call, _ = c.env.Read(func(ctx context.Context) (err error) {
		response, err = c.kv().Range(ctx, request)
		return err
	})
	return call, response
}

func (c client) put(key, value []byte) (call history.Call, response *pb.PutResponse) {
	call, _ = c.env.Write(func(ctx context.Context) (err error) {
		response, err = c.kv().Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return err
	})
	return call, response
}

func (c client) txn(request *pb.TxnRequest) (call history.Call, response *pb.TxnResponse) {
	record := c.env.Read
	for _, operation := range request.Success {
		if operation.GetRequestRange() == nil {
			record = c.env.Write
		}
	}
	call, _ = record(func(ctx context.Context) (err error) {
		response, err = c.kv().Txn(ctx, request)
		return err
	})
	return call, response
}

// finalRead reads a whole folder at any member that answers.
func finalRead(ctx context.Context, env *workload.Env, keys folder) (call history.Call, response *pb.RangeResponse, err error) {
	call.Start = env.Timeline.Now()
	err = env.Retry(ctx, func(ctx context.Context, endpoint workload.Endpoint) (err error) {
		response, err = pb.NewKVClient(endpoint.Conn).Range(ctx, keys.all())
		return err
	})
	call.End = env.Timeline.Now()
	if err != nil {
		err = fmt.Errorf("the final read of %s/ failed: %w", keys, err)
	}
	return call, response, err
}

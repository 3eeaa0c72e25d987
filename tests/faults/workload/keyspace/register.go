package keyspace

import (
	"context"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	activeRegisters = 2
	// After so many answers the clients move to new keys, which keeps each search and visualization small.
	answersPerGeneration = 300
)

// registerLog plans and records the operations on registers, for the v2 and the v3 API.
type registerLog struct {
	guard
	operations []registerOperation
	lastSeen   map[int]registerState
	lastValue  int
	answers    int
}

func (l *registerLog) plan(c client, actions []registerAction) (operation registerOperation) {
	operation.Member, operation.Action = c.member, actions[c.random.Intn(len(actions))]
	l.locked(func() {
		operation.Key = l.answers/answersPerGeneration*activeRegisters + c.burst%activeRegisters
		if operation.Action != actionRead {
			l.lastValue++
			operation.State.Value = l.lastValue
		}
		if operation.Action == actionSwap {
			operation.Expected = l.lastSeen[operation.Key]
		}
	})
	return operation
}

func (l *registerLog) record(operation registerOperation) {
	l.locked(func() {
		if l.lastSeen == nil {
			l.lastSeen = map[int]registerState{}
		}
		if operation.Outcome == history.OK {
			l.answers++
			l.lastSeen[operation.Key] = operation.State
		}
		if operation.Outcome == history.OK || operation.Write {
			l.operations = append(l.operations, operation)
		}
	})
}

// recordFinal adds a read of each register that was ever active.
func (l *registerLog) recordFinal(call history.Call, states map[int]registerState) {
	keys := (l.answers/answersPerGeneration + 1) * activeRegisters
	for key := range keys {
		l.record(registerOperation{Call: call, Key: key, Action: actionRead, State: states[key]})
	}
}

// registers reads, writes and swaps single v3 keys.
type registers struct {
	noSetup
	env      *workload.Env
	keys     folder
	property string
	actions  []registerAction
	log      registerLog
}

func newRegister(env *workload.Env) workload.Workload {
	return &registers{env: env, keys: "register", property: "Registers are linearizable",
		actions: []registerAction{actionRead, actionWrite}}
}

func newCompareAndSet(env *workload.Env) workload.Workload {
	return &registers{env: env, keys: "cas", property: "Compare-and-set is linearizable",
		actions: []registerAction{actionRead, actionWrite, actionSwap, actionSwap, actionSwap}}
}

func (r *registers) Run(ctx context.Context) {
	runClients(ctx, r.env, string(r.keys), r.env.Rate, r.step)
}

func (r *registers) step(c client) {
	operation := r.log.plan(c, r.actions)
	switch operation.Action {
	case actionRead:
		call, response := c.get(r.keys.one(operation.Key))
		operation.Call, operation.State = call, stateOf(response.GetKvs()...)
	case actionWrite:
		call, response := c.put(r.keys.key(operation.Key), encode(operation.State.Value))
		operation.Call, operation.State.Revision = call, response.GetHeader().GetRevision()
	case actionSwap:
		r.swap(c, &operation)
	}
	r.log.record(operation)
}

func (r *registers) swap(c client, operation *registerOperation) {
	key := r.keys.key(operation.Key)
	compare := modifiedAt(key, operation.Expected.Revision)
	if operation.Expected.Value != 0 && c.oneIn(2) {
		compare.Target, compare.TargetUnion = pb.Compare_VALUE, &pb.Compare_Value{Value: encode(operation.Expected.Value)}
	}
	call, response := c.txn(&pb.TxnRequest{
		Compare: []*pb.Compare{compare},
		Success: []*pb.RequestOp{putOp(key, encode(operation.State.Value))},
		Failure: []*pb.RequestOp{rangeOp(r.keys.one(operation.Key))},
	})
	operation.Call, operation.State.Revision = call, response.GetHeader().GetRevision()
	if response != nil && !response.Succeeded {
		operation.Action, operation.State = actionMismatch, stateOf(rangeAt(response, 0).GetKvs()...)
	}
}

func stateOf(found ...*mvccpb.KeyValue) registerState {
	if len(found) == 0 {
		return registerState{}
	}
	return registerState{decode(found[0].Value), found[0].ModRevision}
}

func (r *registers) Check(ctx context.Context) []history.Verdict {
	call, response, err := finalRead(ctx, r.env, r.keys)
	if err == nil {
		states := map[int]registerState{}
		for _, found := range response.Kvs {
			states[r.keys.number(found.Key)] = stateOf(found)
		}
		r.log.recordFinal(call, states)
	}
	verdict := checkRegisters(r.property, r.log.operations, filepath.Join(r.env.Dir, string(r.keys)+".html"))
	return conclude(r.env, string(r.keys), r.log.operations, []history.Verdict{verdict}, err)
}

package keyspace

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const accountKeys folder = "bank"

// bank moves money between accounts and reads all balances in several ways. An empty account is deleted,
// so that reads and compaction meet deleted keys.
type bank struct {
	env *workload.Env
	guard
	statements []statement
}

func newBank(env *workload.Env) workload.Workload { return &bank{env: env} }

func (b *bank) Setup(ctx context.Context) error {
	// The marker keeps a delayed copy of the request from resetting the balances.
	marker := []byte("bank-opened")
	request := &pb.TxnRequest{Compare: []*pb.Compare{modifiedAt(marker, 0)}, Success: []*pb.RequestOp{putOp(marker, nil)}}
	for account := range accounts {
		request.Success = append(request.Success, setBalance(account, openingBalance))
	}
	err := b.env.Retry(ctx, func(ctx context.Context, endpoint workload.Endpoint) error {
		_, err := pb.NewKVClient(endpoint.Conn).Txn(ctx, request)
		return err
	})
	if err != nil {
		return err
	}
	// After a linearizable read, a member must also show the accounts to serializable ones.
	for _, member := range b.env.Endpoints {
		err := b.env.Retry(ctx, func(ctx context.Context, _ workload.Endpoint) error {
			_, err := pb.NewKVClient(member.Conn).Range(ctx, accountKeys.all())
			return err
		})
		if err != nil {
			return err
		}
	}
	return b.readAnywhere(ctx, "first read")
}

func setBalance(account, balance int) *pb.RequestOp {
	if balance == 0 {
		return deleteOp(accountKeys.key(account))
	}
	return putOp(accountKeys.key(account), encode(balance))
}

func (b *bank) Run(ctx context.Context) {
	steps := []func(client){b.transfer, b.transfer, b.readEach, b.readPast}
	runClients(ctx, b.env, "bank", b.env.Rate*2/3, func(c client) { steps[c.random.Intn(len(steps))](c) })
}

func (b *bank) record(source string, call revisionCall, ranges ...*pb.RangeResponse) statement {
	read := statement{revisionCall: call, Source: source}
	for _, response := range ranges {
		for _, found := range response.GetKvs() {
			if account := accountKeys.number(found.Key); account >= 0 && account < accounts {
				read.Balances[account] += decode(found.Value)
			}
		}
	}
	b.locked(func() { b.statements = append(b.statements, read) })
	return read
}

func (b *bank) transfer(c client) {
	request := accountKeys.all()
	request.Serializable = true
	call, fetched := c.get(request)
	if fetched == nil {
		return
	}
	balances := b.record(serializableRead, revisionCall{call, c.member, fetched.Header.GetRevision()}, fetched).Balances
	order, keys := c.random.Perm(accounts), accountKeys.byNumber(fetched)
	from, to := order[0], order[1]
	if balances[from] <= 0 {
		return
	}
	amount := 1 + c.random.Intn(balances[from])
	call, response := c.txn(&pb.TxnRequest{
		Compare: []*pb.Compare{
			modifiedAt(accountKeys.key(from), keys[from].GetModRevision()), modifiedAt(accountKeys.key(to), keys[to].GetModRevision())},
		Success: []*pb.RequestOp{
			setBalance(from, balances[from]-amount), setBalance(to, balances[to]+amount), rangeOp(accountKeys.all())},
	})
	if response.GetSucceeded() {
		b.record("transfer", revisionCall{call, c.member, response.Header.GetRevision()}, rangeAt(response, 2))
	}
}

func (b *bank) readEach(c client) {
	request := &pb.TxnRequest{}
	for _, account := range c.random.Perm(accounts) {
		request.Success = append(request.Success, rangeOp(accountKeys.one(account)))
	}
	if call, response := c.txn(request); response != nil {
		var ranges []*pb.RangeResponse
		for _, result := range response.Responses {
			ranges = append(ranges, result.GetResponseRange())
		}
		b.record("transaction", revisionCall{call, c.member, response.Header.GetRevision()}, ranges...)
	}
}

// readPast repeats a read of about the last ten seconds. Its revision may be compacted at this moment.
func (b *bank) readPast(c client) {
	request := accountKeys.all()
	b.locked(func() {
		age := c.random.Intn(1+int(10*b.env.Rate)) % len(b.statements)
		request.Revision = b.statements[len(b.statements)-1-age].Revision
	})
	if call, response := c.get(request); response != nil {
		b.record(pastRead, revisionCall{call, c.member, request.Revision}, response)
	}
}

func (b *bank) readAnywhere(ctx context.Context, source string) error {
	call, response, err := finalRead(ctx, b.env, accountKeys)
	if err == nil {
		b.record(source, revisionCall{Call: call, Revision: response.Header.GetRevision()}, response)
	}
	return err
}

func (b *bank) Check(ctx context.Context) []history.Verdict {
	err := b.readAnywhere(ctx, "final read")
	return conclude(b.env, "bank", b.statements, checkBank(b.statements), err)
}

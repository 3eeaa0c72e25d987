package keyspace

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const (
	setKeys folder = "set"
	// addsPerSecondMax keeps the set small, because nothing is deleted. The other calls are reads.
	addsPerSecondMax = 10
)

// set puts each element once, as a key of its own, and reads ranges of them.
type set struct {
	noSetup
	env *workload.Env
	guard
	history          setHistory
	lastAcknowledged int
}

func newSet(env *workload.Env) workload.Workload { return &set{env: env} }

func (s *set) Run(ctx context.Context) {
	runClients(ctx, s.env, "set", s.env.Rate, func(c client) {
		if c.random.Float64() < math.Min(0.5, addsPerSecondMax/s.env.Rate) {
			s.add(c)
		} else {
			s.read(c)
		}
	})
}

func (s *set) add(c client) {
	var element int
	s.locked(func() {
		element = len(s.history.Adds)
		s.history.Adds = append(s.history.Adds, revisionCall{})
	})
	call, response := c.put(setKeys.key(element), encode(element))
	s.locked(func() {
		s.history.Adds[element] = revisionCall{call, c.member, response.GetHeader().GetRevision()}
		if response != nil {
			s.lastAcknowledged = element
		}
	})
}

func (s *set) read(c client) {
	read := setRead{Serializable: c.oneIn(5)}
	s.locked(func() { read.First = s.lastAcknowledged - setWindow/2 })
	if read.First < 0 {
		read.First = 0
	} else if c.oneIn(5) {
		read.First = c.random.Intn(read.First + 1)
	}
	call, response := c.get(&pb.RangeRequest{
		Key: setKeys.key(read.First), RangeEnd: setKeys.key(read.First + setWindow), Serializable: read.Serializable})
	if response == nil {
		return
	}
	read.revisionCall = revisionCall{call, c.member, response.Header.GetRevision()}
	for _, found := range response.Kvs {
		element := setKeys.number(found.Key)
		offset := uint(element - read.First)
		if offset >= setWindow || read.Present>>offset != 0 || decode(found.Value) != element {
			read.Malformed = found.String()
		}
		read.Present |= 1 << offset
	}
	s.locked(func() { s.history.Reads = append(s.history.Reads, read) })
}

func (s *set) Check(ctx context.Context) []history.Verdict {
	_, response, err := finalRead(ctx, s.env, setKeys)
	if err != nil {
		return conclude(s.env, "set", s.history, nil, err)
	}
	s.history.Final = map[int]setElement{}
	for _, found := range response.Kvs {
		s.history.Final[setKeys.number(found.Key)] = setElement{decode(found.Value), found.CreateRevision, found.Version}
	}
	return conclude(s.env, "set", s.history, checkSet(&s.history), nil)
}

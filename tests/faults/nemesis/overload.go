package nemesis

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
	"rallypoint/faults/workload/rpc"
)

const (
	floodConnections = 6
	// Each caller has one key and one open call.
	floodCallers = 1200
	// A member refuses a write only near its deadline, so the deadlines must be shorter than the fault.
	floodTimeoutMin, floodTimeoutMax = 50 * time.Millisecond, 500 * time.Millisecond
	// The padding is in the branch of a transaction that does not run. It takes room in the log, but no quota.
	floodPaddingBytes = 1 << 10
	// A flood ends when so many of its writes may have been executed. They add about 2 MB of history.
	floodWritesMax = 30000
	// On small disks, it ends when its padding has this part of their size.
	floodDiskDivisor = 20
)

// Floods is the history of the writes of all overloads. Each write puts its own number.
type Floods struct {
	Refused []int64
	// Stored has the numbers that a later write or the final read has found in a key.
	Stored map[int64]bool

	mutex      sync.Mutex
	lastNumber atomic.Int64
}

func (h *Floods) noteStored(value []byte) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if number, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		h.Stored[number] = true
	}
}

func (h *Floods) noteRefused(number int64) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.Refused = append(h.Refused, number)
}

// ReadFloodedKeys completes Floods. It requires a healed cluster.
func (n *Nemesis) ReadFloodedKeys() error {
	ctx, cancel := context.WithTimeout(context.Background(), repairTimeout)
	defer cancel()
	return n.env.Retry(ctx, func(ctx context.Context, endpoint workload.Endpoint) error {
		response, err := pb.NewKVClient(endpoint.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("flood/"), RangeEnd: []byte("flood0")})
		for _, pair := range response.GetKvs() {
			n.Floods.noteStored(pair.Value)
		}
		return err
	})
}

// overload floods some members with writes, while the workloads make ten times their calls.
func overload(f *fault) error {
	members := f.pickSome()
	var connections []*grpc.ClientConn
	for index := range floodConnections {
		connection, err := workload.Dial(members[index%len(members)].URL, f.env.TLS)
		if err != nil {
			return err
		}
		defer connection.Close()
		connections = append(connections, connection)
	}
	// With fast disks, the members would take all that a client on the same cores can send.
	delay := between(f.random, 10*time.Millisecond, 50*time.Millisecond)
	for _, member := range f.cluster.Members {
		defer member.SlowDisk(delay)()
	}
	f.env.Overloaded.Store(true)
	defer f.env.Overloaded.Store(false)

	running := &flood{history: f.Floods, writesMax: floodWritesMax}
	if fitting := f.env.DiskBytes / floodDiskDivisor / floodPaddingBytes; fitting > 0 && fitting < floodWritesMax {
		running.writesMax = fitting
	}
	var callers rpc.Group
	for index := range floodCallers {
		client, key := pb.NewKVClient(connections[index%floodConnections]), []byte(fmt.Sprint("flood/", index))
		random := rand.New(rand.NewSource(f.random.Int63()))
		callers.Go(func() { running.keepWriting(f.ctx, client, key, random) })
	}
	err := f.repeat(f.putLargeValue)
	callers.Wait()
	f.describe("%v, %v for each sync: %d writes answered, %d refused, %d unknown", members, delay,
		running.answered.Load(), running.refused.Load(), running.unknown.Load())
	return err
}

// putLargeValue adds values that servers store in other ways than the workloads' small ones.
func (f *fault) putLargeValue(member *cluster.Member) error {
	request := &pb.PutRequest{Key: []byte(fmt.Sprint("large/", f.random.Intn(8))), Value: make([]byte, f.random.Intn(64<<10))}
	f.random.Read(request.Value)
	_, err := pb.NewKVClient(member.Conn).Put(f.ctx, request)
	return err
}

// flood is shared by the callers of one overload.
type flood struct {
	history                    *Floods
	writesMax                  int64
	answered, refused, unknown atomic.Int64
}

func (l *flood) keepWriting(ctx context.Context, client pb.KVClient, key []byte, random *rand.Rand) {
	put := func(value []byte) []*pb.RequestOp {
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, PrevKv: true}}}}
	}
	padding := put(make([]byte, floodPaddingBytes))
	for ctx.Err() == nil && l.answered.Load()+l.unknown.Load() < l.writesMax {
		number := l.history.lastNumber.Add(1)
		limited, cancel := context.WithTimeout(ctx, between(random, floodTimeoutMin, floodTimeoutMax))
		response, err := client.Txn(limited, &pb.TxnRequest{Success: put(strconv.AppendInt(nil, number, 10)), Failure: padding})
		switch {
		case err == nil:
			l.answered.Add(1)
			for _, result := range response.Responses {
				if previous := result.GetResponsePut().GetPrevKv(); previous != nil {
					l.history.noteStored(previous.Value)
				}
			}
		case workload.IsTooManyRequests(err):
			l.refused.Add(1)
			l.history.noteRefused(number)
		default:
			l.unknown.Add(1)
		}
		if err != nil {
			<-limited.Done() // Calls to a member that is down fail at once.
		}
		cancel()
	}
}

// Command dragonboat is a minimal replicated store, which shows what a fast Raft library does with small calls.
// It is a peer for the work `small` of ../scale, and takes the options of etcd that this work passes.
//
// A put is answered when a majority has synced it and this member has applied it. A get is linearizable. The data
// is a map in memory, without revisions, history, ranges, transactions, watches, leases, users or limits.
package main

import (
	"encoding/gob"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"strings"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/statemachine"
)

const shard = 1

// store is the state machine. A command is etcd's PutRequest.
type store struct{ values map[string][]byte }

func (s *store) Update(entry statemachine.Entry) (statemachine.Result, error) {
	// The library may reuse the command's bytes. An update reuses those of the old value.
	key, value := field(entry.Cmd, 1), field(entry.Cmd, 2)
	s.values[string(key)] = append(s.values[string(key)][:0], value...)
	return statemachine.Result{}, nil
}

// Lookup takes a key, and returns etcd's RangeResponse.
func (s *store) Lookup(key any) (any, error) {
	value, exists := s.values[string(key.([]byte))]
	if !exists {
		return []byte(nil), nil
	}
	return appendField(nil, 2, appendField(appendField(make([]byte, 0, 100+len(value)), 1, key.([]byte)), 5, value)), nil
}

func (s *store) SaveSnapshot(out io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{}) error {
	return gob.NewEncoder(out).Encode(s.values)
}

func (s *store) RecoverFromSnapshot(in io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	clear(s.values)
	return gob.NewDecoder(in).Decode(&s.values)
}

func (s *store) Close() error { return nil }

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func address(url string) string { return strings.TrimPrefix(url, "http://") }

func main() {
	name, data := flag.String("name", "", "of this member"), flag.String("data-dir", "", "for the log and the snapshots")
	clientURL, peerURL := flag.String("listen-client-urls", "", "one URL"), flag.String("listen-peer-urls", "", "one URL")
	cluster, wantsVersion := flag.String("initial-cluster", "", "NAME=URL,..."), flag.Bool("version", false, "prints it")
	for _, ignored := range []string{"quota-backend-bytes", "advertise-client-urls", "initial-advertise-peer-urls"} {
		flag.String(ignored, "", "is ignored")
	}
	if flag.Parse(); *wantsVersion {
		fmt.Println("dragonboat", dragonboat.DragonboatMajor)
		return
	}
	members, self := map[uint64]string{}, uint64(0)
	for i, member := range strings.Split(*cluster, ",") {
		memberName, url, _ := strings.Cut(member, "=")
		if members[uint64(i+1)] = address(url); memberName == *name {
			self = uint64(i + 1)
		}
	}
	if self == 0 || *name == "" || *data == "" || *clientURL == "" {
		log.Fatal("give --data-dir, --listen-client-urls, and a --name that --initial-cluster has")
	}
	// The timing is that of etcd. All else has the library's defaults, with which it syncs each write.
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{NodeHostDir: *data, RTTMillisecond: 100,
		RaftAddress: members[self], ListenAddress: address(*peerURL)})
	must(err)
	newStore := func(uint64, uint64) statemachine.IStateMachine { return &store{map[string][]byte{}} }
	must(host.StartReplica(members, false, newStore, config.Config{ShardID: shard, ReplicaID: self,
		HeartbeatRTT: 1, ElectionRTT: 10, CheckQuorum: true, SnapshotEntries: 500_000, CompactionOverhead: 50_000}))
	listener, err := net.Listen("tcp", address(*clientURL))
	must(err)
	for {
		socket, err := listener.Accept()
		must(err)
		go serve(socket, host, self)
	}
}

package keyspace

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload"
)

const ttlSecondsMax = 5

// tree uses the v2 API. It has registers in /v2/registers, and in /v2/groups/GROUP it has entries that
// expire or are deleted. An entry is a key, or a directory with one key.
type tree struct {
	noSetup
	v2Client
	registers registerLog
	guard
	history treeHistory
}

func newTree(env *workload.Env) workload.Workload { return &tree{v2Client: newV2Client(env)} }

func (t *tree) Run(ctx context.Context) {
	runClients(ctx, t.env, "v2", t.env.Rate, func(c client) {
		if c.oneIn(2) {
			t.useRegister(c)
		} else if c.oneIn(3) {
			t.addEntry(c)
		} else {
			t.list(c)
		}
	})
}

func (t *tree) useRegister(c client) {
	operation := t.registers.plan(c, []registerAction{actionRead, actionWrite, actionSwap})
	method, query := http.MethodPut, fmt.Sprint("value=", operation.State.Value)
	if operation.Action == actionRead {
		method, query = http.MethodGet, "quorum=true"
	} else if operation.Expected.Value != 0 {
		query += fmt.Sprint("&prevValue=", operation.Expected.Value)
	} else {
		operation.Action = actionWrite
	}
	call, answer := t.call(c, method, "registers/%d?%s", operation.Key, query)
	operation.Call = call
	switch {
	case answer.ErrorCode == v2KeyNotFound:
		operation.Action, operation.State = actionRead, registerState{}
	case answer.ErrorCode == v2CompareFailed:
		operation.Action = actionMismatch
		if _, err := fmt.Sscanf(answer.Cause, "[%d != %d]", new(int), &operation.State.Value); err != nil {
			operation.State.Value = garbage
		}
	case operation.Action == actionRead:
		operation.State = answer.Node.state()
	default:
		operation.State.Revision = answer.Node.ModifiedIndex
	}
	t.registers.record(operation)
}

func (t *tree) addEntry(c client) {
	var id int
	t.locked(func() {
		id = len(t.history.Entries)
		t.history.Entries = append(t.history.Entries, treeEntry{})
	})
	path, seconds := fmt.Sprintf("groups/%d/%d", id/groupSize, id%groupSize), 1+c.random.Intn(ttlSecondsMax)
	entry := treeEntry{TTL: time.Duration(seconds) * time.Second, Remove: history.Call{Outcome: history.Failed}}
	defer t.locked(func() { t.history.Entries[id] = entry })
	if c.oneIn(2) {
		entry.Create, _ = t.call(c, http.MethodPut, "%s?value=%d&ttl=%d", path, id, seconds)
		entry.Remove = entry.Create
		return
	}
	if entry.Create, _ = t.call(c, http.MethodPut, "%s/child?value=%d", path, id); entry.Create.Outcome != history.OK {
		return
	}
	var answer v2Answer
	if c.oneIn(2) {
		entry.Remove, answer = t.call(c, http.MethodPut, "%s?dir=true&prevExist=true&ttl=%d", path, seconds)
	} else {
		entry.TTL = 0
		entry.Remove, answer = t.call(c, http.MethodDelete, "%s?recursive=true", path)
	}
	if answer.ErrorCode != v2Success {
		entry.Remove.Outcome, entry.NotFound = history.Failed, true
	}
}

// list reads the group of an entry of the last few seconds.
func (t *tree) list(c client) {
	var group int
	t.locked(func() {
		if id := len(t.history.Entries) - 1 - c.random.Intn(1+int(t.env.Rate)); id > 0 {
			group = id / groupSize
		}
	})
	if call, answer := t.call(c, http.MethodGet, "groups/%d?quorum=true&recursive=true", group); call.Outcome == history.OK {
		t.locked(func() { t.history.Listings = append(t.history.Listings, listingOf(call, group, answer.Node)) })
	}
}

func listingOf(call history.Call, group int, directory v2Node) listing {
	result := listing{Call: call, Group: group}
	for _, node := range directory.Nodes {
		offset := uint(node.number())
		if node.Dir && len(node.Nodes) == 1 {
			node = node.Nodes[0]
		}
		if offset >= groupSize || decode(node.Value) != group*groupSize+int(offset) {
			result.Malformed = fmt.Sprintf("%+v", node)
		}
		result.Present |= 1 << offset
	}
	return result
}

// awaitExpiry lists all groups until the entries with a TTL are gone or overdue.
func (t *tree) awaitExpiry(ctx context.Context) error {
	t.history.Healed = t.env.Timeline.Now()
	for earlier := t.history.Listings; ; workload.Sleep(ctx, 500*time.Millisecond) {
		call, groups, err := t.finalRead(ctx, "groups")
		if err != nil {
			return err
		}
		var listings []listing
		waiting := false
		for id, entry := range t.history.Entries {
			group := id / groupSize
			if group == len(listings) {
				listings = append(listings, listingOf(call, group, groups[group]))
			}
			waiting = waiting || listings[group].has(id) && entry.Remove.Outcome == history.OK
		}
		t.history.Listings = append(earlier, listings...)
		if !waiting || call.Start > t.history.Healed+expiryTimeMax {
			return nil
		}
	}
}

func (t *tree) Check(ctx context.Context) []history.Verdict {
	defer t.http.CloseIdleConnections()
	call, nodes, err := t.finalRead(ctx, "registers")
	if err == nil {
		states := map[int]registerState{}
		for key, node := range nodes {
			states[key] = node.state()
		}
		t.registers.recordFinal(call, states)
		err = t.awaitExpiry(ctx)
	}
	t.history.Faults = t.env.Timeline.Faults()
	verdicts := append(checkTree(&t.history),
		checkRegisters("v2 keys are linearizable", t.registers.operations, filepath.Join(t.env.Dir, "v2.html")))
	return conclude(t.env, "v2", map[string]any{"Registers": t.registers.operations, "Tree": t.history}, verdicts, err)
}

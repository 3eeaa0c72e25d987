package main

// The calls of etcd's API that the works use.

import "sync/atomic"

var failedCalls atomic.Int64

// call is like try, but a failure also fails the work.
func (c *client) call(method string, request message) message {
	answer := c.try(method, request)
	if answer == nil {
		failedCalls.Add(1)
	}
	return answer
}

func keyed(key string) message       { return message{}.text(1, key) }
func endOf(prefix string) string     { return prefix[:len(prefix)-1] + string(prefix[len(prefix)-1]+1) }
func prefixed(prefix string) message { return keyed(prefix).text(2, endOf(prefix)) }

func (c *client) get(key string) { c.call("KV/Range", keyed(key)) }

func (c *client) put(key string, size int) (revision int64) {
	return c.call("KV/Put", keyed(key).bytes(2, randomValue(size))).revision()
}

// update is Kubernetes's write: if the key is at `revision`, it is put, and else read. A nil value deletes it.
// The result is the key's revision.
func (c *client) update(key string, revision int64, value []byte, lease int64) int64 {
	return revisionAfterUpdate(c.call("KV/Txn", appendUpdate(make(message, 0, len(value)+400), key, revision, value, lease)))
}

func appendUpdate(txn message, key string, revision int64, value []byte, lease int64) message {
	const compare, success, failure, byModRevision = 1, 2, 3, 2
	size := len(value)
	txn = txn.bytes(compare, message{}.number(2, byModRevision).text(3, key).number(6, revision))
	txn = txn.bytes(failure, message{}.bytes(1, keyed(key)))
	if value == nil {
		txn = txn.bytes(success, message{}.bytes(3, keyed(key)))
	} else { // The value comes last, so that it is copied only once.
		put := keyed(key).number(3, lease).header(2, size)
		operation := append(message{}.header(2, len(put)+size), put...)
		txn = append(append(txn.header(success, len(operation)+size), operation...), value...)
	}
	return txn
}

func hasSucceeded(txnAnswer message) bool { return txnAnswer.numberAt(2) != 0 }

func revisionAfterUpdate(answer message) int64 {
	if hasSucceeded(answer) {
		return answer.revision()
	}
	return answer.at(3).at(1).at(2).numberAt(3)
}

func (c *client) countKeys(prefix string) int64 {
	return c.call("KV/Range", prefixed(prefix).number(9, 1)).numberAt(4)
}

// readPage returns the last key of the page.
func (c *client) readPage(from, end string, limit, revision int64) string {
	return string(c.call("KV/Range", keyed(from).text(2, end).number(3, limit).number(4, revision)).at(2).at(1))
}

func (c *client) compact(revision int64) { c.call("KV/Compact", message{}.number(1, revision)) }

// compactPhysically returns when the rows are deleted.
func (c *client) compactPhysically(revision int64) {
	c.call("KV/Compact", message{}.number(1, revision).number(2, 1))
}

func (c *client) grant(seconds int64) (lease int64) {
	return c.call("Lease/LeaseGrant", message{}.number(1, seconds)).numberAt(2)
}

func (c *client) revoke(lease int64) { c.call("Lease/LeaseRevoke", message{}.number(1, lease)) }

type status struct {
	revision, term int64
	usedMB         float64
	isLeader       bool
}

func (c *client) status() status {
	answer := c.call("Maintenance/Status", nil)
	return status{revision: answer.revision(), term: answer.numberAt(6), usedMB: float64(answer.numberAt(9)) / 1e6,
		isLeader: answer != nil && answer.numberAt(4) == answer.at(1).numberAt(2)}
}

type watchCounts struct{ created, canceled, events, withPrevious atomic.Int64 }

// count takes a WatchResponse.
func (counts *watchCounts) count(response message) {
	const created, canceled, events = 3, 4, 11
	response.each(func(field int, _ int64, event message) {
		switch field {
		case created:
			counts.created.Add(1)
		case canceled:
			counts.canceled.Add(1)
		case events:
			counts.events.Add(1)
			if event.at(3) != nil {
				counts.withPrevious.Add(1)
			}
		}
	})
}

// countEnd takes the end of a stream for a cancellation, because its client would lose the watcher too.
func (counts *watchCounts) countEnd(message) { counts.canceled.Add(1) }

// watch follows a prefix with prev_kv.
func (c *client) watch(prefix string, fromRevision int64, counts *watchCounts) {
	request := message{}.bytes(1, prefixed(prefix).number(3, fromRevision).number(6, 1))
	c.open("Watch/Watch", request, &stream{onEnd: counts.countEnd, onMessage: counts.count})
}

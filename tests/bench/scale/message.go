package main

// Protobuf messages without generated code. The field numbers are those of storage/etcd_api/rpc.proto.

import "encoding/binary"

type message []byte

const lengthDelimited = 2

func (m message) number(field int, n int64) message {
	return binary.AppendUvarint(append(m, byte(field<<3)), uint64(n))
}

// header begins a field whose content the caller appends.
func (m message) header(field, size int) message {
	return binary.AppendUvarint(append(m, byte(field<<3|lengthDelimited)), uint64(size))
}

func (m message) bytes(field int, content []byte) message {
	return append(m.header(field, len(content)), content...)
}

func (m message) text(field int, content string) message {
	return append(m.header(field, len(content)), content...)
}

// each knows only varints and fields with a length, because etcd's API has no others.
func (m message) each(visit func(field int, n int64, part message)) {
	for len(m) > 0 {
		tag, tagBytes := binary.Uvarint(m)
		n, numberBytes := binary.Uvarint(m[tagBytes:])
		m = m[tagBytes+numberBytes:]
		var part message
		if tag&7 == lengthDelimited {
			part, m = m[:n], m[n:]
		}
		visit(int(tag>>3), int64(n), part)
	}
}

func (m message) numberAt(wanted int) (last int64) {
	m.each(func(field int, n int64, _ message) {
		if field == wanted {
			last = n
		}
	})
	return last
}

func (m message) at(wanted int) (last message) {
	m.each(func(field int, _ int64, part message) {
		if field == wanted {
			last = part
		}
	})
	return last
}

// revision is that of a response's header.
func (m message) revision() int64 { return m.at(1).numberAt(3) }

package main

// Just enough of gRPC for the client of ../scale, so that all servers get the same one. A request must fit into one
// frame (RFC 9113), answers keep the order of their requests, and the client's windows are not checked.

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/lni/dragonboat/v4"
	"golang.org/x/net/http2/hpack"
)

const (
	dataFrame, headersFrame, resetFrame, settingsFrame, windowFrame = 0, 1, 3, 4, 8
	endStream, endHeaders                                           = 1, 4

	preface                    = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	okHeaders, okTrailers      = "\x88", "\x00\x0bgrpc-status\x010"
	messagePrefixBytes         = 5
	windowBytes, frameBytesMax = 16 << 20, 16384
	timeout                    = 5 * time.Second
	openCallsMax               = 4096 // With more, the connection is not read.
)

// A call has failed if it has neither a request nor an answer.
type call struct {
	stream       uint32
	requestBytes int
	request      *dragonboat.RequestState
	key          []byte // of a get
	answer       []byte
}

func serve(socket net.Conn, host *dragonboat.NodeHost, self uint64) {
	defer socket.Close()
	in := bufio.NewReaderSize(socket, 64<<10)
	if start, _ := in.Peek(len(preface)); string(start) != preface {
		answerReadinessProbe(in, socket, host)
		return
	}
	_, _ = in.Discard(len(preface)) // These bytes are in the buffer.
	calls := make(chan call, openCallsMax)
	defer close(calls)
	go answerCalls(socket, host, calls)

	method, session := "", host.GetNoOPSession(shard)
	headers := hpack.NewDecoder(4096, func(header hpack.HeaderField) {
		if header.Name == ":path" {
			method = header.Value
		}
	})
	for head, buffer := make([]byte, 9), make([]byte, frameBytesMax); ; {
		if _, err := io.ReadFull(in, head); err != nil || binary.BigEndian.Uint32(head)>>8 > frameBytesMax {
			return
		}
		body := buffer[:binary.BigEndian.Uint32(head)>>8]
		if _, err := io.ReadFull(in, body); err != nil {
			return
		}
		if head[3] == headersFrame {
			if _, err := headers.Write(body); err != nil {
				return
			}
		}
		if head[3] != dataFrame {
			continue
		}
		if head[4]&endStream == 0 || len(body) < messagePrefixBytes {
			return
		}
		c, message := call{stream: binary.BigEndian.Uint32(head[5:]), requestBytes: len(body)}, body[messagePrefixBytes:]
		switch method { // After an error, the call has no request.
		case "/etcdserverpb.KV/Put":
			c.request, _ = host.Propose(session, message, timeout) // It copies the message.
		case "/etcdserverpb.KV/Range":
			c.key = append([]byte{}, field(message, 1)...)
			c.request, _ = host.ReadIndex(shard, timeout)
		case "/etcdserverpb.Maintenance/Status":
			leader, _, _, _ := host.GetLeaderID(shard)
			c.answer = append(appendField(nil, 1, []byte{2 << 3, byte(self)}), 4<<3, byte(leader))
		}
		calls <- c
	}
}

// answerReadinessProbe answers any request of HTTP/1.1 after a linearizable read.
func answerReadinessProbe(in *bufio.Reader, out io.Writer, host *dragonboat.NodeHost) {
	if _, err := http.ReadRequest(in); err != nil {
		return
	}
	limited, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if _, err := host.SyncRead(limited, shard, []byte{}); err == nil {
		_, _ = io.WriteString(out, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
	}
}

// output collects frames, and sends them in one write when it would have to wait.
type output struct {
	socket net.Conn
	frames []byte
}

func (o *output) begin(kind, flags byte, stream uint32, size int) {
	o.frames = binary.BigEndian.AppendUint32(append(o.frames, byte(size>>16), byte(size>>8), byte(size), kind, flags), stream)
}

func (o *output) addHeaders(flags byte, stream uint32, block string) {
	o.begin(headersFrame, endHeaders|flags, stream, len(block))
	o.frames = append(o.frames, block...)
}

func (o *output) addNumber(kind byte, stream uint32, number int) {
	o.begin(kind, 0, stream, 4)
	o.frames = binary.BigEndian.AppendUint32(o.frames, uint32(number))
}

func receive[T any](from <-chan T, o *output) (item T, isOpen bool) {
	if len(from) == 0 && len(o.frames) > 0 {
		_, _ = o.socket.Write(o.frames) // After an error, the reading side ends too.
		o.frames = o.frames[:0]
	}
	item, isOpen = <-from
	return item, isOpen
}

func answerCalls(socket net.Conn, host *dragonboat.NodeHost, calls <-chan call) {
	const internalError = 2
	o, received := &output{socket: socket}, 0
	o.begin(settingsFrame, 0, 0, 0)
	o.addNumber(windowFrame, 0, windowBytes)
	for c, isOpen := receive(calls, o); isOpen; c, isOpen = receive(calls, o) {
		if received += c.requestBytes; received > windowBytes/2 {
			o.addNumber(windowFrame, 0, received)
			received = 0
		}
		if !c.finish(host, o) {
			o.addNumber(resetFrame, c.stream, internalError)
			continue
		}
		o.addHeaders(0, c.stream, okHeaders)
		o.begin(dataFrame, 0, c.stream, messagePrefixBytes+len(c.answer))
		o.frames = append(binary.BigEndian.AppendUint32(append(o.frames, 0), uint32(len(c.answer))), c.answer...)
		o.addHeaders(endStream, c.stream, okTrailers)
	}
}

// finish waits for the request, and sets the answer.
func (c *call) finish(host *dragonboat.NodeHost, o *output) (hasSucceeded bool) {
	if c.request == nil {
		return c.answer != nil
	}
	defer c.request.Release()
	if result, _ := receive(c.request.ResultC(), o); !result.Completed() {
		return false
	}
	if c.key == nil {
		return true
	}
	answer, err := host.ReadLocalNode(c.request, c.key)
	c.answer, _ = answer.([]byte)
	return err == nil
}

// field returns that of a protobuf message which has only fields with a length.
func field(message []byte, number byte) []byte {
	for len(message) > 1 {
		size, sizeBytes := binary.Uvarint(message[1:])
		if sizeBytes <= 0 || size > uint64(len(message)-1-sizeBytes) {
			break
		}
		rest := message[1+sizeBytes:]
		if message[0]>>3 == number {
			return rest[:size]
		}
		message = rest[size:]
	}
	return nil
}

func appendField(message []byte, number byte, content []byte) []byte {
	return append(binary.AppendUvarint(append(message, number<<3|2), uint64(len(content))), content...)
}

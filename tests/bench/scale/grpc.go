package main

// A small gRPC client, because a stock one would take the CPU time that the servers need. Like grpc-go,
// it sends all waiting frames of a connection in one write. It decodes no headers: a unary call without
// a message has failed. Frames are those of RFC 9113, section 6.

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"time"
)

const (
	dataFrame, headersFrame, resetFrame, settingsFrame, pingFrame, windowFrame = 0, 1, 3, 4, 6, 8

	endStream, acknowledged, endHeaders     = 1, 1, 4
	streamsMaxSetting, initialWindowSetting = 3, 4
	cancelCode                              = 8

	frameBytesMax      = 16384
	defaultWindowBytes = 65535
	receiveWindowBytes = 16 << 20
	messagePrefixBytes = 5

	callTimeout = 5 * time.Second
)

var timeoutHeader = [2]string{"grpc-timeout", fmt.Sprint(callTimeout.Seconds(), "S")}

type stream struct {
	id        uint32
	credit    int // beyond the initial window
	received  int // since the last window update
	in        []byte
	onMessage func(message)        // nil in a unary call
	onEnd     func(answer message) // It gets nil after a failure. The client is locked meanwhile.
	deadline  time.Time            // zero, or callTimeout after the call was due
	timer     *time.Timer
	hasEnded  bool
}

type client struct {
	socket                net.Conn
	mutex                 sync.Mutex
	hasRoom, hasOutput    *sync.Cond
	out                   []byte
	streams               map[uint32]*stream
	nextID                uint32
	window, initialWindow int
	streamsMax            int
	received              int
	headerTable           map[[2]string]int // HPACK's dynamic table, which never fills
	isClosed              bool
}

func word(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

func dial(address string) *client {
	socket, err := net.Dial("tcp", address)
	must(err)
	c := &client{socket: socket, streams: map[uint32]*stream{}, nextID: 1, streamsMax: math.MaxInt, window: defaultWindowBytes,
		initialWindow: defaultWindowBytes, headerTable: map[[2]string]int{}}
	c.hasRoom, c.hasOutput = sync.NewCond(&c.mutex), sync.NewCond(&c.mutex)
	c.out = []byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	c.addFrame(settingsFrame, 0, 0, append([]byte{0, initialWindowSetting}, word(receiveWindowBytes)...))
	c.addFrame(windowFrame, 0, 0, word(receiveWindowBytes))
	go c.read(socket)
	go c.write(socket)
	return c
}

func (c *client) addFrame(kind, flags byte, id uint32, body []byte) {
	n := len(body)
	c.out = append(c.out, byte(n>>16), byte(n>>8), byte(n), kind, flags)
	c.out = append(binary.BigEndian.AppendUint32(c.out, id), body...)
	c.hasOutput.Signal()
}

func (c *client) write(socket net.Conn) {
	for spare := []byte(nil); ; {
		c.mutex.Lock()
		for len(c.out) == 0 {
			c.hasOutput.Wait()
		}
		spare, c.out = c.out, spare[:0]
		c.mutex.Unlock()
		if _, err := socket.Write(spare); err != nil {
			return
		}
	}
}

func (c *client) read(socket net.Conn) {
	defer exitOnPanic()
	in, head, buffer := bufio.NewReaderSize(socket, 64<<10), make([]byte, 9), make([]byte, frameBytesMax)
	for {
		if _, err := io.ReadFull(in, head); err != nil {
			break
		}
		body := buffer[:binary.BigEndian.Uint32(head)>>8]
		if _, err := io.ReadFull(in, body); err != nil {
			break
		}
		c.mutex.Lock()
		c.onFrame(head[3], head[4], binary.BigEndian.Uint32(head[5:]), body)
		c.mutex.Unlock()
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.isClosed = true
	c.hasRoom.Broadcast()
	for _, s := range c.streams {
		c.end(s)
	}
}

func (c *client) end(s *stream) {
	delete(c.streams, s.id)
	s.hasEnded = true
	c.hasRoom.Broadcast()
	if s.timer != nil {
		s.timer.Stop()
	}
	if len(s.in) < messagePrefixBytes || s.isLate() {
		s.onEnd(nil)
	} else {
		s.onEnd(s.in[messagePrefixBytes:])
	}
}

func (s *stream) isLate() bool { return !s.deadline.IsZero() && time.Until(s.deadline) <= 0 }

func (c *client) cancel(s *stream) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if !s.hasEnded {
		c.addFrame(resetFrame, 0, s.id, word(cancelCode))
		c.end(s)
	}
}

func (c *client) close() { c.socket.Close() }

func (c *client) hasClosed() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.isClosed
}

func (c *client) onFrame(kind, flags byte, id uint32, body []byte) {
	s := c.streams[id]
	switch {
	case kind == dataFrame:
		c.renewWindow(0, &c.received, len(body))
		if s != nil {
			c.renewWindow(id, &s.received, len(body))
			s.onData(body)
		}
	case kind == settingsFrame && flags&acknowledged == 0:
		for ; len(body) >= 6; body = body[6:] {
			switch value := int(binary.BigEndian.Uint32(body[2:])); binary.BigEndian.Uint16(body) {
			case initialWindowSetting:
				c.initialWindow = value
			case streamsMaxSetting:
				c.streamsMax = value
			}
		}
		c.addFrame(settingsFrame, acknowledged, 0, nil)
		c.hasRoom.Broadcast()
	case kind == pingFrame && flags&acknowledged == 0:
		c.addFrame(pingFrame, acknowledged, 0, body)
	case kind == windowFrame:
		if id == 0 {
			c.window += int(binary.BigEndian.Uint32(body))
		} else if s != nil {
			s.credit += int(binary.BigEndian.Uint32(body))
		}
		c.hasRoom.Broadcast()
	}
	if s != nil && (kind == resetFrame || kind <= headersFrame && flags&endStream != 0) {
		c.end(s)
	}
}

func (c *client) renewWindow(id uint32, received *int, more int) {
	if *received += more; *received > receiveWindowBytes/16 {
		c.addFrame(windowFrame, 0, id, word(*received))
		*received = 0
	}
}

func (s *stream) onData(body []byte) {
	s.in = append(s.in, body...)
	rest := s.in
	for s.onMessage != nil && len(rest) >= messagePrefixBytes {
		end := messagePrefixBytes + int(binary.BigEndian.Uint32(rest[1:]))
		if len(rest) < end {
			break
		}
		s.onMessage(rest[messagePrefixBytes:end])
		rest = rest[end:]
	}
	if len(rest) < len(s.in) {
		s.in = append(s.in[:0], rest...)
	}
}

// open starts a call with one request, and waits until the connection has taken it. With onMessage, the stream stays open.
func (c *client) open(method string, request message, s *stream) {
	c.openWith(method, appendFramed(make([]byte, 0, messagePrefixBytes+len(request)), request), s)
}

func appendFramed(requests []byte, request message) []byte {
	return append(binary.BigEndian.AppendUint32(append(requests, 0), uint32(len(request))), request...)
}

// openWith takes any number of requests from appendFramed.
func (c *client) openWith(method string, requests []byte, s *stream) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for len(c.streams) >= c.streamsMax && !c.isClosed {
		c.hasRoom.Wait()
	}
	if c.isClosed || s.isLate() {
		c.end(s)
		return
	}
	if !s.deadline.IsZero() {
		s.timer = time.AfterFunc(time.Until(s.deadline), func() { c.cancel(s) })
	}
	s.id = c.nextID
	c.nextID += 2
	c.streams[s.id] = s
	c.addFrame(headersFrame, endHeaders, s.id, c.encodeHeaders(method, s.timer != nil))
	c.addData(s, requests)
}

// send adds a request to an open stream.
func (c *client) send(s *stream, request message) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.addData(s, appendFramed(nil, request))
}

func (c *client) addData(s *stream, rest []byte) {
	for len(rest) > 0 && !s.hasEnded {
		n := smallest(len(rest), frameBytesMax, c.window, c.initialWindow+s.credit)
		if n <= 0 {
			c.hasRoom.Wait()
			continue
		}
		var flags byte
		if n == len(rest) && s.onMessage == nil {
			flags = endStream
		}
		c.addFrame(dataFrame, flags, s.id, rest[:n])
		c.window, s.credit, rest = c.window-n, s.credit-n, rest[n:]
	}
}

// encodeHeaders follows RFC 7541, section 6.
func (c *client) encodeHeaders(method string, hasTimeout bool) []byte {
	const indexed, literal, methodPost, schemeHTTP, staticEntries = 0x80, 0x40, 3, 6, 61
	block := append(make([]byte, 0, 16), indexed|methodPost, indexed|schemeHTTP)
	for _, header := range [][2]string{
		{":path", method}, {":authority", "127.0.0.1"}, {"content-type", "application/grpc"}, {"te", "trailers"}, timeoutHeader,
	} {
		if header == timeoutHeader && !hasTimeout {
			continue
		}
		if place, isKnown := c.headerTable[header]; isKnown {
			block = append(block, byte(indexed|(staticEntries+len(c.headerTable)-place)))
			continue
		}
		place := len(c.headerTable)
		c.headerTable[header] = place
		if header[0] == ":path" {
			header[1] = "/etcdserverpb." + method
		}
		block = append(block, literal)
		for _, text := range header {
			block = append(append(block, byte(len(text))), text...)
		}
	}
	return block
}

// try returns nil if the call has failed.
func (c *client) try(method string, request message) message {
	return c.tryUntil(time.Time{}, method, request)
}

// tryInTime also gives up after callTimeout.
func (c *client) tryInTime(method string, request message) message {
	return c.tryUntil(time.Now().Add(callTimeout), method, request)
}

func (c *client) tryUntil(deadline time.Time, method string, request message) message {
	done := make(chan message, 1)
	c.open(method, request, &stream{deadline: deadline, onEnd: func(answer message) { done <- answer }})
	return <-done
}

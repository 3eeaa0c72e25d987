package main

// A proxy that delays each direction by half a round trip. It holds up to 512 reads of 64 KiB.

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// isDistant is false while the data is loaded.
var isDistant atomic.Bool

var relayTimes latencies

type packet struct {
	arrival time.Time
	size    int
	data    [64 << 10]byte
}

var packets = sync.Pool{New: func() any { return new(packet) }}

func startProxy(from, to string) {
	listener, err := net.Listen("tcp", from)
	must(err)
	go func() {
		for {
			caller, err := listener.Accept()
			must(err)
			callee, err := net.Dial("tcp", to)
			if err != nil {
				caller.Close()
				continue
			}
			go relay(caller, callee)
			go relay(callee, caller)
		}
	}()
}

func relay(from, to net.Conn) {
	queue := make(chan *packet, 512)
	defer close(queue)
	go func() {
		defer to.Close()
		timer := newExactTimer()
		defer timer.file.Close()
		for p := range queue {
			if isDistant.Load() {
				timer.sleepUntil(p.arrival.Add(*roundTrip / 2))
				relayTimes.add(time.Since(p.arrival))
			}
			_, _ = to.Write(p.data[:p.size]) // After an error, the other direction closes `from`.
			packets.Put(p)
		}
	}()
	for {
		p := packets.Get().(*packet)
		var err error
		if p.size, err = from.Read(p.data[:]); err != nil {
			return
		}
		p.arrival = time.Now()
		queue <- p
	}
}

package main

// A proxy that delays each direction by half a round trip. It holds up to 512 reads of 64 KiB.

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// isDistant is false while the data is loaded.
var isDistant atomic.Bool

type packet struct {
	due  time.Time
	size int
	data [64 << 10]byte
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
		for p := range queue {
			sleepUntil(p.due)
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
		if p.due = time.Now(); isDistant.Load() {
			p.due = p.due.Add(*roundTrip / 2)
		}
		queue <- p
	}
}

// sleepUntil is more exact than Go's timers, which round up to 1 ms.
func sleepUntil(due time.Time) {
	for wait := time.Until(due); wait > 0; wait = time.Until(due) {
		if rest := syscall.NsecToTimespec(int64(wait)); wait < 2*time.Millisecond {
			_ = syscall.Nanosleep(&rest, nil)
		} else {
			time.Sleep(wait - time.Millisecond)
		}
	}
}

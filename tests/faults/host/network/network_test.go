package network

import (
	"net"
	"os"
	"sort"
	"testing"
	"time"

	"rallypoint/faults/host/isolate"
)

const (
	packetCount = 50
	endMarker   = 255
)

// trial sends numbered datagrams from host 1 to host 2, while a rule disturbs the packets that leave the host From.
type trial struct {
	From              int
	Loss, Duplication float64
	Jitter            time.Duration
}

var task = isolate.Task[trial, []int]{Name: "network", Function: func(trial trial) (received []int) {
	network, err := New(2, 1)
	must(err)
	address := &net.UDPAddr{IP: Address(2), Port: 9}
	var sender, receiver *net.UDPConn
	must(network.On(2, func() (err error) { receiver, err = net.ListenUDP("udp", address); return }))
	must(network.On(1, func() (err error) { sender, err = net.DialUDP("udp", nil, address); return }))
	routed := 0
	network.Add(Rule{Loss: trial.Loss, Duplication: trial.Duplication, Jitter: trial.Jitter, Links: func(from, _ int) bool {
		routed++
		return from == trial.From && routed <= packetCount // The end marker always passes.
	}})
	send := func(number int) {
		_, err := sender.Write([]byte{byte(number)})
		must(err)
	}
	for number := range packetCount {
		send(number)
	}
	send(endMarker)
	must(receiver.SetDeadline(time.Now().Add(10 * time.Second)))
	for ended := false; !ended || trial.Jitter > 0 && len(received) < packetCount; {
		var packet [1]byte
		_, err := receiver.Read(packet[:])
		must(err)
		if packet[0] == endMarker {
			ended = true
		} else {
			received = append(received, int(packet[0]))
		}
	}
	return received
}}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func TestMain(m *testing.M) {
	task.Serve()
	os.Exit(m.Run())
}

func TestRulesDisturbOneDirection(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("namespaces need root")
	}
	for _, expected := range []struct {
		trial              trial
		countMin, countMax int
		ordered            bool
	}{
		{trial{From: 2, Loss: 1}, packetCount, packetCount, true},
		{trial{From: 1, Loss: 1}, 0, 0, true},
		{trial{From: 1, Loss: 0.5}, 10, 40, true},
		{trial{From: 1, Duplication: 1}, 2 * packetCount, 2 * packetCount, true},
		{trial{From: 1, Jitter: 100 * time.Millisecond}, packetCount, packetCount, false},
	} {
		received, err := task.Run(expected.trial, os.Stderr)
		if err != nil || len(received) < expected.countMin || len(received) > expected.countMax || sort.IntsAreSorted(received) != expected.ordered {
			t.Errorf("%+v: received %v with the error %v", expected.trial, received, err)
		}
	}
}

func TestSlowLinkQueuesPacketsAndDropsThemWhenItsQueueIsFull(t *testing.T) {
	rule, start := &Rule{BytesPerSecond: 1000}, time.Now()
	for index, packet := range []struct {
		from, sentMs, delayMs int
		accepted              bool
	}{
		{1, 0, 300, true}, {1, 0, 600, true}, {1, 0, 0, false},
		{2, 0, 300, true}, // Each link has its own queue.
		{1, 200, 700, true},
		{1, 5000, 300, true}, // An idle link saves nothing up.
	} {
		delay, accepted := rule.enqueue(packet.from, 3, 300, start.Add(time.Duration(packet.sentMs)*time.Millisecond))
		if accepted != packet.accepted || delay != time.Duration(packet.delayMs)*time.Millisecond {
			t.Errorf("packet %d takes %v, and accepted is %t", index, delay, accepted)
		}
	}
}

// Package network connects network namespaces through a router that can drop, delay, duplicate and reorder packets,
// and limit the speed of links.
//
// Each host has one TUN device, and this process copies the IP packets between them.
// So the servers use the kernel's real TCP, and the kernel needs neither netem nor a firewall.
package network

import (
	"errors"
	"fmt"
	"math/rand"
	"net"
	"sync"
	"time"
)

// Clients is the number of the host on which the calling process runs.
const Clients = 0

// A slow link drops a packet that would have to wait longer than this for the earlier ones.
const queueDelayMax = 500 * time.Millisecond

// Rule disturbs the packets on some links. The effects of several rules add up.
type Rule struct {
	// Links selects one direction between two hosts.
	Links func(from, to int) bool
	// Loss and Duplication are probabilities.
	Loss, Duplication float64
	// Each packet waits for Delay and a random part of Jitter, so Jitter also reorders packets.
	Delay, Jitter time.Duration
	// BytesPerSecond limits each direction of each link. With 0 there is no limit.
	BytesPerSecond int

	// idleAt is the time at which a link will have sent all packets of its queue.
	idleAt map[[2]int]time.Time
}

// enqueue returns how long a packet takes on a slow link, or false if the link's queue is full.
func (r *Rule) enqueue(from, to, bytes int, now time.Time) (delay time.Duration, accepted bool) {
	link := [2]int{from, to}
	if r.idleAt[link].After(now) {
		delay = r.idleAt[link].Sub(now)
	}
	if delay > queueDelayMax {
		return 0, false
	}
	delay += time.Duration(bytes) * time.Second / time.Duration(r.BytesPerSecond)
	if r.idleAt == nil {
		r.idleAt = map[[2]int]time.Time{}
	}
	r.idleAt[link] = now.Add(delay)
	return delay, true
}

// Around selects all links from and to a host.
func Around(host int) func(from, to int) bool {
	return func(from, to int) bool { return from == host || to == host }
}

// Network lives until the process ends. Any goroutine may use it.
type Network struct {
	hosts  []*host
	mutex  sync.Mutex
	rules  map[*Rule]bool
	random *rand.Rand
}

// New creates the hosts 1 to count. The calling process must be in an empty network namespace.
func New(count int, seed int64) (*Network, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, device := range interfaces {
		if device.Flags&net.FlagUp != 0 {
			return nil, errors.New("this network namespace is in use; run the test through the package isolate")
		}
	}
	network := &Network{rules: map[*Rule]bool{}, random: rand.New(rand.NewSource(seed))}
	for number := 0; number <= count; number++ {
		host, err := newHost(number)
		if err != nil {
			return nil, fmt.Errorf("cannot create the network of host %d: %w", number, err)
		}
		network.hosts = append(network.hosts, host)
	}
	for number := range network.hosts {
		go network.route(number)
	}
	return network, nil
}

// On calls the function on a thread in the host's namespace. Sockets and processes that it creates stay there.
func (n *Network) On(host int, function func() error) error { return n.hosts[host].call(function) }

// Add applies the rule until the returned function is called.
func (n *Network) Add(rule Rule) (remove func()) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.rules[&rule] = true
	return func() {
		n.mutex.Lock()
		defer n.mutex.Unlock()
		delete(n.rules, &rule)
	}
}

// Cut drops all packets on the links until the returned function is called.
func (n *Network) Cut(links func(from, to int) bool) (heal func()) {
	return n.Add(Rule{Links: links, Loss: 1})
}

func (n *Network) route(from int) {
	buffer := make([]byte, packetBytesMax)
	for {
		size, err := n.hosts[from].device.Read(buffer)
		if err != nil {
			panic(fmt.Sprintf("cannot read the packets of host %d: %v", from, err))
		}
		to := destination(buffer[:size])
		if to < 0 || to >= len(n.hosts) {
			continue
		}
		for copies, delay := n.decide(from, to, size); copies > 0; copies-- {
			if delay == 0 {
				n.hosts[to].receive(buffer[:size])
				continue
			}
			packet := append([]byte(nil), buffer[:size]...)
			time.AfterFunc(delay, func() { n.hosts[to].receive(packet) })
		}
	}
}

func (n *Network) decide(from, to, bytes int) (copies int, delay time.Duration) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	copies = 1
	for rule := range n.rules {
		if !rule.Links(from, to) {
			continue
		}
		if n.random.Float64() < rule.Loss {
			return 0, 0
		}
		if rule.BytesPerSecond > 0 {
			queued, accepted := rule.enqueue(from, to, bytes, time.Now())
			if !accepted {
				return 0, 0
			}
			delay += queued
		}
		if n.random.Float64() < rule.Duplication {
			copies++
		}
		delay += rule.Delay + time.Duration(n.random.Float64()*float64(rule.Jitter))
	}
	return copies, delay
}

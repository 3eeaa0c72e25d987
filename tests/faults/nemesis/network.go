package nemesis

import (
	"fmt"
	"time"

	"rallypoint/faults/cluster"
	"rallypoint/faults/host/network"
)

// leaving selects the links from a group to the other members.
// The clients still reach both sides, so they can observe stale answers.
func leaving(group []*cluster.Member) func(from, to int) bool {
	inside := map[int]bool{}
	for _, member := range group {
		inside[member.Host] = true
	}
	return func(from, to int) bool { return inside[from] && !inside[to] && to != network.Clients }
}

func bothWays(links func(from, to int) bool) func(from, to int) bool {
	return func(from, to int) bool { return links(from, to) || links(to, from) }
}

func partition(f *fault) error {
	group := f.pickMinority()
	f.settle(group...)
	return f.hold(f.cluster.Network.Cut(bothWays(leaving(group))))
}

func partitionOneWay(f *fault) error {
	group := f.pickMinority()
	f.settle(group...)
	links := leaving(group)
	if f.random.Intn(2) == 0 {
		f.describe("%v cannot send", group)
		return f.hold(f.cluster.Network.Cut(links))
	}
	f.describe("%v cannot receive", group)
	return f.hold(f.cluster.Network.Cut(func(from, to int) bool { return links(to, from) }))
}

// partitionPartly leaves one member that reaches all others, and cuts some or all links between the others.
// In a steady episode it cuts only one.
func partitionPartly(f *fault) error {
	others := f.pick(f.cluster.Nodes - 1)
	all := f.random.Intn(2) == 0
	cut := map[[2]int]bool{}
	steady := f.settle()
	var names []string
	for index, first := range others {
		for _, second := range others[:index] {
			if len(cut) == 0 || !f.alone && (all || f.random.Intn(2) == 0) {
				steady.Cut = append(steady.Cut, [2]int{first.Host, second.Host})
				cut[[2]int{first.Host, second.Host}] = true
				names = append(names, first.Name+"-"+second.Name)
			}
		}
	}
	f.describe("%v", names)
	return f.hold(f.cluster.Network.Cut(bothWays(func(from, to int) bool { return cut[[2]int{from, to}] })))
}

func partitionRepeatedly(f *fault) error {
	links := bothWays(leaving(f.pickMinority()))
	for active := true; active; active = f.wait() {
		heal := f.cluster.Network.Cut(links)
		f.wait()
		heal()
	}
	return nil
}

func delayPackets(f *fault) error {
	delay := between(f.random, 5*time.Millisecond, 300*time.Millisecond)
	return f.disturb(network.Rule{Delay: delay}, delay.String())
}

func reorderPackets(f *fault) error {
	jitter := between(f.random, 5*time.Millisecond, 150*time.Millisecond)
	return f.disturb(network.Rule{Jitter: jitter}, "within "+jitter.String())
}

func losePackets(f *fault) error {
	percent := 5 + f.random.Intn(40)
	return f.disturb(network.Rule{Loss: float64(percent) / 100}, fmt.Sprintf("%d %%", percent))
}

func duplicatePackets(f *fault) error { return f.disturb(network.Rule{Duplication: 0.5}, "50 %") }

// disturb applies the rule to all links of one member, including those to the clients.
func (f *fault) disturb(rule network.Rule, strength string) error {
	member := f.pickOne()
	f.describe("%s, %s", member, strength)
	rule.Links = network.Around(member.Host)
	return f.hold(f.cluster.Network.Add(rule))
}

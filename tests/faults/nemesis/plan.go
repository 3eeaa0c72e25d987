package nemesis

import (
	"math/rand"
	"time"
)

const (
	laneCount = 2
	// An episode lasts this long, unless its exclusive fault needs longer.
	episodeDuration  = 12 * time.Second
	faultDurationMin = 500 * time.Millisecond
	faultDurationMax = 4 * time.Second
	// One fault in so many lasts for the rest of its episode, which exceeds most timeouts and TTLs.
	longFaultOdds = 12
)

// step is a planned fault. Its seed chooses its targets and its strength.
type step struct {
	kind     Kind
	duration time.Duration
	seed     int64
	// alone is true in a steady episode. The fault must then leave a healthy majority.
	alone bool
}

// episode is a period in which each lane runs one fault after the other, without a gap.
type episode struct {
	lanes     [laneCount][]step
	exclusive []step
}

// planner chooses episodes by the seed alone, so that all servers meet the same faults.
type planner struct {
	random *rand.Rand
	// Each queue has the kind first that has waited longest, so that short runs also use every kind.
	ordinary, exclusive []Kind
}

func newPlanner(kinds []Kind, random *rand.Rand) *planner {
	planner := &planner{random: random}
	for _, index := range random.Perm(len(kinds)) {
		if kind := kinds[index]; kind.Exclusive {
			planner.exclusive = append(planner.exclusive, kind)
		} else {
			planner.ordinary = append(planner.ordinary, kind)
		}
	}
	return planner
}

func (p *planner) next() (planned episode) {
	// A kind stays in one lane, because two faults of one kind would undo each other's settings.
	var queues [laneCount][]Kind
	for index, kind := range p.ordinary {
		queues[index%laneCount] = append(queues[index%laneCount], kind)
	}
	used := map[string]bool{}
	for lane, queue := range queues {
		for left := episodeDuration; left > 0 && len(queue) > 0; {
			step := p.step(queue[len(planned.lanes[lane])%len(queue)])
			if step.duration > left-faultDurationMin || p.random.Intn(longFaultOdds) == 0 {
				step.duration = left
			}
			left -= step.duration
			used[step.kind.Name] = true
			planned.lanes[lane] = append(planned.lanes[lane], step)
		}
	}
	p.ordinary = p.moveToEnd(p.ordinary, used)
	if len(p.exclusive) > 0 {
		planned.exclusive = []step{p.step(p.exclusive[0])}
		p.exclusive = append(p.exclusive[1:], p.exclusive[0])
	}
	return planned
}

func (p *planner) step(kind Kind) step {
	return step{kind: kind, duration: between(p.random, faultDurationMin, faultDurationMax), seed: p.random.Int63()}
}

// moveToEnd also shuffles the used kinds, so that they meet other partners next time.
func (p *planner) moveToEnd(queue []Kind, used map[string]bool) (reordered []Kind) {
	for _, kind := range queue {
		if !used[kind.Name] {
			reordered = append(reordered, kind)
		}
	}
	for _, index := range p.random.Perm(len(queue)) {
		if used[queue[index].Name] {
			reordered = append(reordered, queue[index])
		}
	}
	return reordered
}

func between(random *rand.Rand, low, high time.Duration) time.Duration {
	return (low + time.Duration(random.Int63n(int64(high-low)))).Round(time.Millisecond)
}

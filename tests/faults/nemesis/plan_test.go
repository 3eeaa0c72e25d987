package nemesis

import (
	"fmt"
	"math/rand"
	"testing"
	"time"
)

func plan(seed int64, count int) (episodes []episode) {
	planner := newPlanner(Kinds, rand.New(rand.NewSource(seed)))
	for len(episodes) < count {
		episodes = append(episodes, planner.next())
	}
	return episodes
}

func TestPlanDependsOnlyOnTheSeed(t *testing.T) {
	if first := fmt.Sprint(plan(1, 20)); first != fmt.Sprint(plan(1, 20)) || first == fmt.Sprint(plan(2, 20)) {
		t.Error("equal seeds must give equal plans, and different seeds different ones")
	}
}

func TestTwoDifferentFaultsAreAlwaysActive(t *testing.T) {
	for _, planned := range plan(1, 500) {
		laneOf := map[string]int{}
		for lane, steps := range planned.lanes {
			var total time.Duration
			for _, step := range steps {
				if other, found := laneOf[step.kind.Name]; step.kind.Exclusive || found && other != lane {
					t.Fatalf("%s must not be in lane %d", step.kind.Name, lane)
				}
				laneOf[step.kind.Name] = lane
				total += step.duration
			}
			if total != episodeDuration {
				t.Fatalf("lane %d lasts %v", lane, total)
			}
		}
	}
}

func TestEveryKindIsUsedBeforeAnExclusiveOneIsRepeated(t *testing.T) {
	episodes := len(newPlanner(Kinds, rand.New(rand.NewSource(1))).exclusive)
	for seed := int64(1); seed <= 50; seed++ {
		used := map[string]bool{}
		for _, planned := range plan(seed, episodes) {
			for _, steps := range append(planned.lanes[:], planned.exclusive) {
				for _, step := range steps {
					used[step.kind.Name] = true
				}
			}
		}
		if len(used) != len(Kinds) {
			t.Errorf("seed %d uses %d of %d kinds", seed, len(used), len(Kinds))
		}
	}
}

func TestSkippedKindsKeepThePlanOfTheOthers(t *testing.T) {
	var skipped []Kind
	for _, kind := range Kinds {
		skipped = append(skipped, kind.Skipped())
	}
	planner := newPlanner(skipped, rand.New(rand.NewSource(1)))
	for _, expected := range plan(1, 20) {
		if found, wanted := planner.next().exclusive[0], expected.exclusive[0]; found.kind.Name != wanted.kind.Name || found.seed != wanted.seed {
			t.Fatalf("the plan has %v instead of %v", found, wanted)
		}
	}
}

func TestSteadyKindsTakeTurnsAndOutlastBothBoundsOfTheService(t *testing.T) {
	planner := newSteadyPlanner(Kinds, rand.New(rand.NewSource(1)))
	used := map[string]bool{}
	for range planner.queue {
		step := planner.next(time.Hour)
		if used[step.kind.Name] || step.kind.Exclusive || !step.alone || step.duration <= 10*time.Second {
			t.Errorf("the plan has %+v after %v", step, used)
		}
		used[step.kind.Name] = true
	}
}

func TestSteadyEpisodeDoesNotMakeTheRunLonger(t *testing.T) {
	planner := newSteadyPlanner(Kinds, rand.New(rand.NewSource(1)))
	for range planner.queue {
		if step := planner.next(time.Second); step.duration > time.Second+episodeDuration {
			t.Errorf("%s lasts %v", step.kind.Name, step.duration)
		}
	}
}

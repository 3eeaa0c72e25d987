package failover

import (
	"strings"
	"testing"
	"time"
)

func at(second int64) time.Time { return time.Unix(second, 0) }

var examplePuts = []*put{{key: "failed"}, {"before", at(1), 1}, {"late answer", at(11), 1}, {"new", at(14), 2}, {"after", at(40), 3}}

func TestOnlyAcknowledgementsDuringTheFaultCount(t *testing.T) {
	for _, want := range []struct {
		ended      int64
		gap, moved time.Duration
	}{{13, 2, 0}, {15, 3, 4}, {20, 6, 4}} {
		gap, moved := longestGap(examplePuts, at(10), at(want.ended)), firstInNewTerm(examplePuts, 1, at(10), at(want.ended))
		if gap != want.gap*time.Second || moved != want.moved*time.Second {
			t.Errorf("until second %d: gap %v, moved %v", want.ended, gap, moved)
		}
	}
}

func TestLossesTellBrokenPromisesFromFailedCalls(t *testing.T) {
	present := map[string]bool{"before": true, "new": true, "after": true}
	puts := lostPuts(examplePuts, present)
	holder := leaseHolder{validUntil: map[string]time.Time{"new": at(9), "valid": at(9), "expired": at(1)}}
	leases := holder.losses(present, at(5))
	if puts != (Losses{5, 2, 1}) || leases != (Losses{3, 2, 1}) {
		t.Errorf("puts %+v, leases %+v", puts, leases)
	}
	for trial, want := range map[Trial]bool{{Puts: puts}: true, {PutsAtLeader: puts}: true, {Leases: leases}: true, {Puts: Losses{5, 2, 0}}: false} {
		if (Column{Trials: []Trial{trial}}).HasLostData() != want {
			t.Errorf("HasLostData of %+v is not %t", trial, want)
		}
	}
}

func TestTableShowsPercentilesAndALeaderThatStayed(t *testing.T) {
	trials := []Trial{{Fault: DiskStall}, {Fault: DiskStall, Moved: time.Second}}
	for gap := 100 * time.Millisecond; gap > 0; gap -= time.Millisecond {
		trials = append(trials, Trial{Fault: Kill, Gap: gap})
	}
	table := Table([]Column{{"server", trials}})
	for _, want := range []string{"| 100 | 50 ms / 99 ms / 100 ms |", "| 2 | 1.00 s / never / never |"} {
		if !strings.Contains(table, want) {
			t.Errorf("%q is not in\n%s", want, table)
		}
	}
}

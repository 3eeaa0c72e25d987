package training

import (
	"testing"
	"time"

	"rallypoint/faults/workload/rules"
)

func TestFreezeDeadlineFollowsTheClientLibrary(t *testing.T) {
	for name, test := range map[string]struct {
		contact contact
		seconds float64
	}{
		"silence":                  {contact{0, never, never, true}, 11.5},
		"sent away":                {contact{0, time.Second, never, false}, 3.5},
		"sent away with grace":     {contact{0, time.Second, never, true}, 4.5},
		"sent away long after":     {contact{0, 6 * time.Second, never, true}, 8.5},
		"closed":                   {contact{0, time.Second, time.Second, true}, 3.5},
		"closed after the silence": {contact{0, 8 * time.Second, 10 * time.Second, true}, 10.5},
	} {
		if found := test.contact.freezeDeadline(); found != rules.Seconds(test.seconds) {
			t.Errorf("%s: the deadline is %v instead of %v s", name, found, test.seconds)
		}
	}
}

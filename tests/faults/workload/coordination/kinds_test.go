package coordination

import "testing"

func TestCheckersRejectCorruptedHistories(t *testing.T) {
	for _, kind := range Kinds {
		if err := kind.SelfTest(); err != nil {
			t.Errorf("%s: %v", kind.Name, err)
		}
	}
}

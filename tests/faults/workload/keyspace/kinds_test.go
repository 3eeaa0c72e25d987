package keyspace

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"rallypoint/faults/history"
)

func TestCheckersRejectCorruptedHistories(t *testing.T) {
	for _, kind := range Kinds {
		if err := kind.SelfTest(); err != nil {
			t.Errorf("%s: %v", kind.Name, err)
		}
	}
}

func TestStaleReadIsFoundAndDrawnAmongManyUnknownWrites(t *testing.T) {
	operations := correctRegisters()
	operations[7].State = operations[4].State
	for value := 100; value < 10000; value++ {
		operations = append(operations,
			registerOperation{Call: writeAt(0, history.Unknown), Action: actionWrite, State: registerState{Value: value}})
	}
	verdict := checkRegisters("", operations, filepath.Join(t.TempDir(), "register.html"))
	page, err := os.ReadFile(verdict.Visualization)
	if err != nil || !strings.Contains(string(page), "read 2 at revision 11") {
		t.Errorf("the verdict %+v has no page with the read: %v", verdict, err)
	}
}

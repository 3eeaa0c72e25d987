// Package keyspace has the workloads that read, write and watch keys.
//
// NAME.go has the clients of a workload. NAME_check.go has its history, its checker, which is a pure
// function of the history, and the corrupted histories that the checker must reject.
package keyspace

import "rallypoint/faults/workload"

// Kinds lists the workloads of this package.
var Kinds = []workload.Kind{
	{Name: "register", Needs: workload.V3, New: newRegister, SelfTest: selfTestRegisters},
	{Name: "cas", Needs: workload.V3, New: newCompareAndSet, SelfTest: selfTestRegisters},
	{Name: "set", Needs: workload.V3, New: newSet, SelfTest: selfTestSet},
	{Name: "ledger", Needs: workload.V3, FollowsClusterIDs: true, New: newLedger, SelfTest: selfTestLedger},
	{Name: "append", Needs: workload.V3, New: newLists, SelfTest: selfTestLists},
	{Name: "bank", Needs: workload.V3, New: newBank, SelfTest: selfTestBank},
	{Name: "watch", Needs: workload.V3, New: newWatches, SelfTest: selfTestWatches},
	{Name: "large", Needs: workload.V3, FillsDisks: true, New: newLargeValues, SelfTest: selfTestLarge},
	{Name: "v2", Needs: workload.V2, New: newTree, SelfTest: selfTestTree},
	{Name: "counter", Needs: workload.Rallypoint, New: newCounter, SelfTest: selfTestCounter},
}

// Package coordination has the workloads for etcd's leases, locks and elections.
package coordination

import "rallypoint/faults/workload"

// Kinds lists the workloads of this package.
var Kinds = []workload.Kind{
	{Name: "lock", Needs: workload.V3, New: newLock, SelfTest: selfTestLock},
	{Name: "lease", Needs: workload.V3, New: newLease, SelfTest: selfTestLease},
	{Name: "election", Needs: workload.V3, New: newElection, SelfTest: selfTestElection},
}

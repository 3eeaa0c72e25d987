// Package training has the workloads for the services rallypoint.v1.
package training

import "rallypoint/faults/workload"

// Kinds lists the workloads of this package.
var Kinds = []workload.Kind{
	{Name: "rendezvous", Needs: workload.Rallypoint, New: newRendezvous, SelfTest: selfTestRendezvous},
	{Name: "store", Needs: workload.Rallypoint, New: newStore, SelfTest: selfTestStore},
	{Name: "job", Needs: workload.Rallypoint, New: newJob, SelfTest: selfTestJob},
}

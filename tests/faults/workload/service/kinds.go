// Package service checks that etcd's Go client is served while a majority of the members is healthy.
// Its clients list all members, and keep the library's balancer and retries.
package service

import "rallypoint/faults/workload"

// Kinds lists the workloads of this package.
var Kinds = []workload.Kind{
	{Name: "service", Needs: workload.V3, JudgesService: true, New: newService, SelfTest: selfTest},
}

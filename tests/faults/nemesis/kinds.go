package nemesis

import (
	"time"

	"rallypoint/faults/workload"
)

// DiskFull names the fault in which another program takes the free space.
const DiskFull = "disk-full"

// Overload names the fault in which clients send more writes than the members take.
const Overload = "overload"

// Kind is one kind of fault.
type Kind struct {
	Name string
	// Exclusive faults remove a member or its data. Only one runs at a time, because no server survives the loss
	// of a majority's data. It ends when the cluster is complete again.
	Exclusive bool
	// NeedsSecurity is true if the cluster must use TLS and authentication.
	NeedsSecurity bool
	// NeedsClock is true if the fault changes a member's clock, which does not work on every processor.
	NeedsClock bool
	// Needs is empty if every server can get the fault.
	Needs workload.API
	// StopsService is true if the fault itself costs the quorum, so that writes need to resume only after it.
	StopsService bool
	// RunsAlone is true if its episode has no other faults.
	RunsAlone bool
	// ReplacesCluster is true if the cluster gets a new id and may lose writes, which most workloads do not allow.
	ReplacesCluster bool
	// SteadyFor is the length of a steady episode with this kind. It is 0 if the kind gets none.
	SteadyFor time.Duration
	// inject returns when the fault is over. An error ends the run.
	inject func(*fault) error
}

// Skipped returns a kind that does nothing. It keeps its place in the plan, so that all servers meet the same other faults.
func (k Kind) Skipped() Kind { return Kind{Name: k.Name, Exclusive: k.Exclusive} }

// Kinds lists all faults.
var Kinds = []Kind{
	{Name: "kill", inject: killOne, SteadyFor: episodeDuration},
	{Name: "kill-majority", inject: killMajority},
	{Name: "kill-all", inject: killAll},
	{Name: "pause", inject: pause, SteadyFor: keepaliveDelay + episodeDuration},
	{Name: "power-loss", inject: cutPower},
	{Name: Overload, inject: overload},

	{Name: "partition", inject: partition, SteadyFor: episodeDuration},
	{Name: "partition-one-way", inject: partitionOneWay, SteadyFor: episodeDuration},
	{Name: "partition-partial", inject: partitionPartly, SteadyFor: episodeDuration},
	{Name: "partition-flapping", inject: partitionRepeatedly},
	{Name: "packet-delay", inject: delayPackets},
	{Name: "packet-loss", inject: losePackets},
	{Name: "packet-duplication", inject: duplicatePackets},
	{Name: "packet-reordering", inject: reorderPackets},
	{Name: "link-slow", inject: slowLinks, SteadyFor: trailingDuration},

	{Name: "clock-jump", inject: jumpClock, NeedsClock: true},
	{Name: "clock-drift", inject: driftClock, NeedsClock: true},

	{Name: "disk-slow", inject: slowDisk, SteadyFor: episodeDuration},
	{Name: "disk-stall", inject: stallDisk, SteadyFor: episodeDuration},
	{Name: DiskFull, inject: fillDisk, SteadyFor: episodeDuration},
	{Name: "disk-errors", inject: failDisk},
	{Name: "bit-flip", inject: flipBits, Exclusive: true},

	{Name: "member-add", inject: addMember, Exclusive: true},
	{Name: "member-remove", inject: removeMember, Exclusive: true},
	{Name: "member-replace", inject: replaceMember, Exclusive: true},
	{Name: "member-wipe", inject: wipeMember, Exclusive: true},
	{Name: "upgrade", inject: upgrade, Exclusive: true},

	{Name: "operator-wipe", inject: startEmpty, Exclusive: true, Needs: workload.Rallypoint},
	{Name: "operator-rollback", inject: rollBack, Exclusive: true, Needs: workload.Rallypoint},
	{Name: "operator-rollback-majority", inject: rollBackMajority, Exclusive: true, Needs: workload.Rallypoint, StopsService: true, RunsAlone: true},
	{Name: "operator-clone", inject: cloneMember, Exclusive: true, Needs: workload.Rallypoint},
	{Name: "operator-swap", inject: swapDisks, Exclusive: true, Needs: workload.Rallypoint, StopsService: true},
	{Name: "operator-move", inject: moveMember, Exclusive: true, Needs: workload.Rallypoint, StopsService: true},
	{Name: "operator-join", inject: joinMembers, Exclusive: true, Needs: workload.Joining},
	{Name: "operator-resize", inject: resize, Exclusive: true, Needs: workload.Joining},

	{Name: "refound-recover", inject: recoverQuorum, Exclusive: true, Needs: workload.Joining, StopsService: true, ReplacesCluster: true},
	{Name: "refound-restore", inject: restoreBackup, Exclusive: true, Needs: workload.Rallypoint, StopsService: true, ReplacesCluster: true},
	{Name: "refound-empty", inject: wipeAll, Exclusive: true, Needs: workload.Rallypoint, StopsService: true, ReplacesCluster: true},

	{Name: "transfer", inject: transferLeadership},
	{Name: "compaction", inject: compact},
	{Name: "snapshot", inject: saveSnapshots},
	{Name: "defragmentation", inject: defragment},
	{Name: "certificates", inject: renewCertificates, NeedsSecurity: true},
	{Name: "users", inject: changeUsers, NeedsSecurity: true},
}

package coordination

import (
	"sort"
	"time"

	"rallypoint/faults/history"
	"rallypoint/faults/workload/rules"
)

// expirySlack covers the time that a new leader adds (up to 1.5 s), the interval at which it looks for
// expired leases (0.5 s), and the commit.
const expirySlack = 3 * time.Second

// finalExpiryMax bounds the life of a lease on the healed cluster, however many renewals had no answer.
const finalExpiryMax = 40 * time.Second

type ownedLease struct {
	session
	// Attached is the revision at which its keys were written, or 0 if the outcome is unknown.
	Attached int64
}

type listing struct {
	rules.Probe
	Revision int64
	// Keys counts the keys of each lease.
	Keys map[int64]int
}

type leaseHistory struct {
	Leases []*ownedLease
	// Listings come from one client, one after the other.
	Listings []listing
	// Healed is the start of the final listings.
	Healed time.Duration
	Faults rules.Faults
}

func (h *leaseHistory) Judge() []history.Verdict {
	kept := history.Verdict{Property: "A renewed lease never expires"}
	expires := history.Verdict{Property: "An abandoned lease expires in time"}
	together := history.Verdict{Property: "Keys are deleted together with their lease"}
	listedIn := map[int64][]*listing{}
	for i, seen := range h.Listings {
		for id := range seen.Keys {
			listedIn[id] = append(listedIn[id], &h.Listings[i])
		}
	}
	for _, lease := range h.Leases {
		present := listedIn[lease.ID]
		gone := h.firstWithout(lease, present)
		h.checkKept(&kept, lease, gone)
		h.checkExpiry(&expires, lease, present, gone)
		checkKeys(&together, lease, present, gone)
	}
	return []history.Verdict{kept, expires, together}
}

// firstWithout returns the first listing that shows the lease's keys as deleted, or nil.
func (h *leaseHistory) firstWithout(lease *ownedLease, present []*listing) *listing {
	attached := lease.Attached
	if attached == 0 && len(present) > 0 {
		attached = present[0].Revision
	}
	first := sort.Search(len(h.Listings), func(i int) bool { return h.Listings[i].Revision >= attached })
	for i := first; attached != 0 && i < len(h.Listings); i++ {
		if h.Listings[i].Keys[lease.ID] == 0 {
			return &h.Listings[i]
		}
	}
	return nil
}

func (h *leaseHistory) checkKept(verdict *history.Verdict, lease *ownedLease, gone *listing) {
	verdict.Checked++
	until := lease.promisedUntil(h.Faults)
	if gone != nil && gone.End < until {
		rules.Violate(verdict, "lease %x had lost its keys at %v, although it was renewed for %v at %v",
			lease.ID, gone.End, lease.TTL, lease.Renewed.Start)
	} else if acknowledgedBefore(lease.Denied, until) {
		rules.Violate(verdict, "lease %x was reported as expired at %v, although it was renewed for %v at %v",
			lease.ID, lease.Denied.End, lease.TTL, lease.Renewed.Start)
	}
}

func (h *leaseHistory) checkExpiry(verdict *history.Verdict, lease *ownedLease, present []*listing, gone *listing) {
	var probes []rules.Probe
	last := lease.Renewed.End
	for _, seen := range present {
		if seen.Start > lease.Renewed.End {
			probes, last = append(probes, seen.Probe), seen.End
		}
	}
	limit := h.Faults.Longest(lease.TTL+expirySlack, lease.Renewed.Start, last) * time.Duration(1+lease.UnknownRenewals)
	served := rules.Served(probes)
	late := served > limit || last > h.Healed+finalExpiryMax && served > lease.TTL+expirySlack
	if late {
		rules.Violate(verdict, "lease %x, last renewed for %v at %v, still had keys at %v, after one leader had worked for %v",
			lease.ID, lease.TTL, lease.Renewed.End, last, served)
	}
	if late || gone != nil && lease.Revoke == nil {
		verdict.Checked++
	}
}

func checkKeys(verdict *history.Verdict, lease *ownedLease, present []*listing, gone *listing) {
	for _, seen := range present {
		verdict.Checked++
		switch {
		case seen.Keys[lease.ID] != keysPerLease:
			rules.Violate(verdict, "lease %x had %d of its %d keys at %v", lease.ID, seen.Keys[lease.ID], keysPerLease, seen.End)
		case gone != nil && gone.Start < seen.Start:
			rules.Violate(verdict, "the keys of lease %x were gone at %v and back at %v", lease.ID, gone.End, seen.End)
		case acknowledgedBefore(lease.Revoke, seen.Start):
			rules.Violate(verdict, "lease %x was revoked at %v and had keys at %v", lease.ID, lease.Revoke.End, seen.Start)
		case acknowledgedBefore(lease.Denied, seen.Start):
			rules.Violate(verdict, "lease %x was denied a renewal at %v and had keys at %v", lease.ID, lease.Denied.End, seen.Start)
		default:
			continue
		}
		return
	}
}

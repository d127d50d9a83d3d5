// This file computes load balancing for service virtual IPs: which backend gets which share of the
// connections.

package network

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// ServiceVIP is the virtual IP at which allocations reach a service. It is not assigned to any
// interface: the kernel load-balances each new connection to a backend. Open connections survive
// all changes.
type ServiceVIP struct {
	Address netip.Addr
	Name    string   // shown by nft list
	Ports   []uint16 // TCP and UDP; each leads to Endpoints unless it is in ByPort
	// the backends' listen addresses in the family of Address, not this node's published ports; if
	// empty, clients wait briefly and are then refused
	Endpoints []netip.AddrPort
	// ByPort overrides Endpoints for individual ports.
	ByPort map[uint16][]netip.AddrPort
	// AllPorts forwards every port and protocol unchanged, as for the alias of a named network. It
	// needs nftables and IPv4. Ports is then empty, and the Endpoints have port 0.
	AllPorts bool
	// Mapped holds the backends of single ports of one protocol, as for an alias block. It needs nftables
	// and IPv4, and takes precedence over AllPorts. Ports is then empty.
	Mapped map[cluster.TransportPort][]netip.AddrPort
	// Sticky lists those of Mapped on which the client's address selects the slot.
	Sticky []cluster.TransportPort

	slots       *[numSlots]netip.AddrPort // the backend of each slot; nil until written to the kernel
	slotsByPort map[uint16]*[numSlots]netip.AddrPort
	mappedSlots map[cluster.TransportPort]*[numSlots]netip.AddrPort
}

// endpointsAt returns the endpoints of one port.
func (v *ServiceVIP) endpointsAt(port uint16) []netip.AddrPort {
	if own, found := v.ByPort[port]; found {
		return own
	}
	return v.Endpoints
}

// allEndpoints returns the endpoints of all ports, possibly with duplicates.
func (v *ServiceVIP) allEndpoints() []netip.AddrPort {
	all := slices.Clip(v.Endpoints)
	for _, own := range v.ByPort {
		all = append(all, own...)
	}
	for _, own := range v.Mapped {
		all = append(all, own...)
	}
	return all
}

// slotsAt returns the backend of each slot for a port. All slots are empty if the service does not
// have the port.
func (v *ServiceVIP) slotsAt(port uint16) *[numSlots]netip.AddrPort {
	if v.slots == nil || !slices.Contains(v.Ports, port) {
		return new([numSlots]netip.AddrPort)
	}
	return cmp.Or(v.slotsByPort[port], v.slots)
}

// numSlots is the number of slots over which new connections are spread. The slot counts of any two
// backends differ by at most one.
const numSlots = 64

// turnOfSlot returns a slot's position in the round-robin order. A backend's slots are adjacent, so
// each turn advances by 39 slots, about the golden ratio of numSlots. Consecutive connections then
// reach different backends, even if connections to other services come in between.
func turnOfSlot(slot int) uint32 { return uint32(slot * 23 % numSlots) } // 23 × 39 = 1, modulo numSlots

func turnBytes(slot int) string {
	return string(binary.NativeEndian.AppendUint32(nil, turnOfSlot(slot)))
}

// endpointBytes encodes an address and a port for a concatenation.
func endpointBytes(at netip.AddrPort) string {
	return addrBytes(at.Addr()) + portBytes(at.Port()) + padding
}

// assignSlots assigns a backend to each slot by consistent hashing, so few slots change when an
// endpoint is added or removed. Each node uses a different salt, so that with more endpoints than
// slots, all of them get traffic from some node.
func assignSlots(endpoints []netip.AddrPort, salt string) (all [numSlots]netip.AddrPort) {
	type candidate struct {
		at         netip.AddrPort
		hash       uint64
		next, step uint64 // its order of preference for slots
	}
	var candidates []candidate
	for _, at := range endpoints {
		h := fnv.New64a()
		text, _ := at.MarshalBinary()
		h.Write([]byte(salt))
		h.Write(text)
		sum := h.Sum64()
		sum ^= sum >> 32 // the upper bits barely depend on the last byte
		sum *= 0x9e3779b97f4a7c15
		candidates = append(candidates, candidate{at, sum, sum >> 58, sum>>32 | 1})
	}
	if len(candidates) == 0 {
		return all
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.hash, b.hash), a.at.Compare(b.at)) })
	for given := 0; given < numSlots; {
		for i := range candidates {
			c := &candidates[i]
			for all[c.next%numSlots].IsValid() {
				c.next += c.step
			}
			all[c.next%numSlots] = c.at
			if given++; given == numSlots {
				break
			}
		}
	}
	return all
}

// rebalanceSlots is like assignSlots, but keeps existing assignments as far as the balance allows.
// Each moved slot costs two kernel operations.
func rebalanceSlots(before *[numSlots]netip.AddrPort, endpoints []netip.AddrPort, salt string) (all [numSlots]netip.AddrPort) {
	if before == nil || len(endpoints) == 0 {
		return assignSlots(endpoints, salt)
	}
	has := make(map[netip.AddrPort]int, len(endpoints))
	for _, e := range endpoints {
		has[e] = 0
	}
	least, more := numSlots/len(has), numSlots%len(has) // more is the number of backends with one extra slot
	take := func(slot int, e netip.AddrPort) bool {
		n, found := has[e]
		if !found || all[slot].IsValid() || n > least || n == least && more == 0 {
			return false
		}
		if n == least {
			more--
		}
		all[slot], has[e] = e, n+1
		return true
	}
	for slot, e := range before {
		take(slot, e)
	}
	if len(has) > numSlots { // each node prefers different backends
		for slot, e := range assignSlots(endpoints, salt) {
			take(slot, e)
		}
	}
	next := 0
	for slot := range all {
		for !all[slot].IsValid() && !take(slot, endpoints[next]) {
			next++
		}
	}
	return all
}

// noBackendGracePeriod is how long connections are dropped rather than refused after a service
// loses its last backend, whose replacement may be starting. TCP retransmits a SYN after 1, 3 and 7
// seconds.
const noBackendGracePeriod = 8 * time.Second

// The sets and the map of the service table.
const (
	setVIPs     = "services"  // virtual IPs; traffic without a backend is refused
	setPaused   = "paused"    // virtual IPs; traffic without a backend is dropped for a while
	mapBackends = "instances" // virtual IP, port and turn → backend address and port

	// These exist only for IPv4, and only once a virtual IP has AllPorts or Mapped.
	mapMapped   = "mapped"   // virtual IP, port, protocol and turn → backend address and port
	mapMembers  = "members"  // virtual IP and turn → backend address
	setStarting = "starting" // new allocations; their traffic without a backend is dropped for a while

	// setSticky has rules only once a port is sticky, because they need the kernel module nft_hash.
	setSticky = "sticky" // virtual IP, port and protocol
)

// addElements adds the service's map elements to all, except those that other has too. The slots
// must already be assigned.
func (v *ServiceVIP) addElements(all map[elementKey]elementValue, other *ServiceVIP) {
	if v.AllPorts {
		for slot, to := range v.slots {
			if to.IsValid() && !(other.AllPorts && other.slots[slot] == to) {
				all[elementKey{familySet(mapMembers, v.Address), addrBytes(v.Address) + turnBytes(slot)}] = elementValue{value: addrBytes(to.Addr())}
			}
		}
	}
	for _, port := range v.Sticky {
		if !slices.Contains(other.Sticky, port) {
			all[elementKey{familySet(setSticky, v.Address), addrBytes(v.Address) + portKey(port)}] = elementValue{}
		}
	}
	for port, slots := range v.mappedSlots {
		known := other.mappedSlots[port]
		for slot, to := range slots {
			if to.IsValid() && (known == nil || known[slot] != to) {
				all[elementKey{familySet(mapMapped, v.Address), addrBytes(v.Address) + portKey(port) + turnBytes(slot)}] = elementValue{value: endpointBytes(to)}
			}
		}
	}
	set := familySet(mapBackends, v.Address)
	for _, port := range v.Ports {
		known := other.slotsAt(port)
		for slot, to := range v.slotsAt(port) {
			if !to.IsValid() || to == known[slot] {
				continue
			}
			all[elementKey{set, addrBytes(v.Address) + portBytes(port) + padding + turnBytes(slot)}] = elementValue{value: endpointBytes(to)}
		}
	}
}

// rebalance assigns the service's slots, starting from its previous state.
func (v *ServiceVIP) rebalance(before ServiceVIP, salt string) {
	divided := func(before *[numSlots]netip.AddrPort, endpoints []netip.AddrPort) *[numSlots]netip.AddrPort {
		usable := slices.DeleteFunc(slices.Clone(endpoints), func(e netip.AddrPort) bool { return e.Addr().Is6() != v.Address.Is6() })
		return new(rebalanceSlots(before, usable, salt))
	}
	v.slots, v.slotsByPort, v.mappedSlots = divided(before.slots, v.Endpoints), nil, nil
	for port, endpoints := range v.Mapped {
		if v.mappedSlots == nil {
			v.mappedSlots = map[cluster.TransportPort]*[numSlots]netip.AddrPort{}
		}
		v.mappedSlots[port] = divided(before.mappedSlots[port], endpoints)
	}
	for port, endpoints := range v.ByPort {
		if v.slotsByPort == nil {
			v.slotsByPort = map[uint16]*[numSlots]netip.AddrPort{}
		}
		v.slotsByPort[port] = divided(before.slotsByPort[port], endpoints)
	}
}

// diffElements returns the elements that differ between the old and new state of each service. It
// assigns the slots of the new state. For an added or removed service, the other state is zero.
func diffElements(changes [][2]ServiceVIP, salt string) (have, want map[elementKey]elementValue) {
	have, want = map[elementKey]elementValue{}, map[elementKey]elementValue{}
	for i := range changes {
		c := &changes[i]
		c[1].rebalance(c[0], salt)
		c[0].addElements(have, &c[1])
		c[1].addElements(want, &c[0])
		for i, all := range []map[elementKey]elementValue{have, want} {
			if c[i].Address.IsValid() {
				all[elementKey{familySet(setVIPs, c[i].Address), addrBytes(c[i].Address)}] = elementValue{comment: c[i].Name}
			}
		}
	}
	return have, want
}

// emptiedServices returns the addresses of services that just lost their last backend.
func emptiedServices(changes [][2]ServiceVIP) (all []netip.Addr) {
	for _, c := range changes {
		emptied := len(c[0].Endpoints) > 0 && len(c[1].Endpoints) == 0
		for port, before := range c[0].Mapped {
			after, kept := c[1].Mapped[port]
			emptied = emptied || kept && len(before) > 0 && len(after) == 0
		}
		if emptied {
			all = append(all, c[0].Address)
		}
	}
	return all
}

func equalVirtual(a, b ServiceVIP) bool {
	return a.Name == b.Name && a.AllPorts == b.AllPorts && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Endpoints, b.Endpoints) &&
		maps.EqualFunc(a.ByPort, b.ByPort, slices.Equal) && maps.EqualFunc(a.Mapped, b.Mapped, slices.Equal) && slices.Equal(a.Sticky, b.Sticky)
}

// diffServices returns the old and new state of each changed service. Addresses in want must be
// unique. For an added or removed service, the other state is zero.
func diffServices(have map[netip.Addr]ServiceVIP, want []ServiceVIP) (all [][2]ServiceVIP) {
	matched := 0
	for _, w := range want {
		v, ok := have[w.Address]
		if ok {
			matched++
		}
		if !ok || !equalVirtual(v, w) {
			all = append(all, [2]ServiceVIP{v, w})
		}
	}
	if matched == len(have) {
		return all
	}
	wanted := make(map[netip.Addr]bool, len(want))
	for _, w := range want {
		wanted[w.Address] = true
	}
	for at, v := range have {
		if !wanted[at] {
			all = append(all, [2]ServiceVIP{v, {}})
		}
	}
	return all
}

// applyChanges applies the result of diffServices to have.
func applyChanges(have map[netip.Addr]ServiceVIP, changes [][2]ServiceVIP) {
	for _, c := range changes {
		if c[1].Address.IsValid() {
			have[c[1].Address] = c[1]
		} else {
			delete(have, c[0].Address)
		}
	}
}

// serviceBackend is one endpoint of a service.
type serviceBackend struct {
	service netip.Addr
	at      netip.AddrPort
}

// removedBackends returns the backends that the changes remove.
func removedBackends(changes [][2]ServiceVIP) map[serviceBackend]bool {
	all := map[serviceBackend]bool{}
	for _, c := range changes {
		for _, e := range c[0].allEndpoints() {
			all[serviceBackend{c[0].Address, e}] = true
		}
		for _, e := range c[1].allEndpoints() {
			delete(all, serviceBackend{c[1].Address, e})
		}
	}
	return all
}

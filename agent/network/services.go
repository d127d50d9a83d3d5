package network

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Virtual is an address of a service's own, by which allocations reach its instances. It is at no interface: the kernel carries each new connection to
// another instance. Open connections live through every change.
type Virtual struct {
	Address   netip.Addr
	Name      string           // for people who list the rules
	Ports     []uint16         // of the address, TCP and UDP; each leads to Endpoints unless ByPort has it
	Endpoints []netip.AddrPort // the instances, of the address's family: where they listen, not ports of this node that lead to them. None: who asks waits for the next for a moment, and is refused then
	// ByPort has the endpoints of the ports that lead to other endpoints than the rest.
	ByPort map[uint16][]netip.AddrPort

	slots       *[numSlots]netip.AddrPort // which endpoint gets which share; nil before the kernel is told
	slotsByPort map[uint16]*[numSlots]netip.AddrPort
}

// endpointsAt returns the endpoints that one of the ports leads to.
func (v *Virtual) endpointsAt(port uint16) []netip.AddrPort {
	if own, found := v.ByPort[port]; found {
		return own
	}
	return v.Endpoints
}

// allEndpoints returns the endpoints of all ports, possibly with duplicates.
func (v *Virtual) allEndpoints() []netip.AddrPort {
	all := slices.Clip(v.Endpoints)
	for _, own := range v.ByPort {
		all = append(all, own...)
	}
	return all
}

// slotsAt returns which endpoint gets which share of a port: none if the service lacks the port.
func (v *Virtual) slotsAt(port uint16) *[numSlots]netip.AddrPort {
	if v.slots == nil || !slices.Contains(v.Ports, port) {
		return new([numSlots]netip.AddrPort)
	}
	return cmp.Or(v.slotsByPort[port], v.slots)
}

// numSlots is in how many parts new connections are divided. Instances get as many parts as each other, or one more.
const numSlots = 64

// turnOfSlot is when a share's turn is, among all. Shares that an instance gets lie side by side, and their turns far apart: from one turn to the next it goes
// on by 39 shares, which is about the golden section. So connections that follow each other go to different instances, also if calls of other services come between.
func turnOfSlot(slot int) uint32 { return uint32(slot * 23 % numSlots) } // 23 × 39 = 1, modulo shares

// assignSlots says which endpoint gets which share. Few change when an endpoint comes or goes. Nodes with another salt divide otherwise: where there are more
// endpoints than shares, each gets something from some node.
func assignSlots(endpoints []netip.AddrPort, salt string) (all [numSlots]netip.AddrPort) {
	type candidate struct {
		at         netip.AddrPort
		hash       uint64
		next, step uint64 // the order in which it wants the shares
	}
	var candidates []candidate
	for _, at := range endpoints {
		h := fnv.New64a()
		text, _ := at.MarshalBinary()
		h.Write([]byte(salt))
		h.Write(text)
		sum := h.Sum64()
		sum ^= sum >> 32 // its upper bits hardly change with the last byte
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

// rebalanceSlots is divide where some have shares already, which they keep as far as that is fair: each that moves costs the kernel two steps.
func rebalanceSlots(before *[numSlots]netip.AddrPort, endpoints []netip.AddrPort, salt string) (all [numSlots]netip.AddrPort) {
	if before == nil || len(endpoints) == 0 {
		return assignSlots(endpoints, salt)
	}
	has := make(map[netip.AddrPort]int, len(endpoints))
	for _, e := range endpoints {
		has[e] = 0
	}
	least, more := numSlots/len(has), numSlots%len(has) // so many get one more than the least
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
	if len(has) > numSlots { // each node prefers others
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

// noBackendGracePeriod is how long callers of a service are not refused after its last instance went: that may be one that ends before the next begins. What begins a
// connection is sent again after 1, 3 and 7 seconds.
const noBackendGracePeriod = 8 * time.Second

// virtual, paused and instances are the sets and the map of the services' table.
const (
	setVIPs     = "services"  // addresses: what is sent there and leads nowhere is refused
	setPaused   = "paused"    // addresses: what is sent there and leads nowhere gets no answer, for a while
	mapBackends = "instances" // address, port and turn → address and port of an instance
)

// addElements adds what the table is to hold for the service, which shares has been divided for. Those that another state of it has, too, are left out.
func (v *Virtual) addElements(all map[elementKey]elementValue, other *Virtual) {
	set := familySet(mapBackends, v.Address)
	for _, port := range v.Ports {
		known := other.slotsAt(port)
		for slot, to := range v.slotsAt(port) {
			if !to.IsValid() || to == known[slot] {
				continue
			}
			part, inside := string(binary.NativeEndian.AppendUint32(nil, turnOfSlot(slot))), addrBytes(to.Addr())+portBytes(to.Port())+padding
			all[elementKey{set, addrBytes(v.Address) + portBytes(port) + padding + part}] = elementValue{value: inside}
		}
	}
}

// rebalance says which endpoint gets which share of the service's, which was another before.
func (v *Virtual) rebalance(before Virtual, salt string) {
	divided := func(before *[numSlots]netip.AddrPort, endpoints []netip.AddrPort) *[numSlots]netip.AddrPort {
		usable := slices.DeleteFunc(slices.Clone(endpoints), func(e netip.AddrPort) bool { return e.Addr().Is6() != v.Address.Is6() })
		return new(rebalanceSlots(before, usable, salt))
	}
	v.slots, v.slotsByPort = divided(before.slots, v.Endpoints), nil
	for port, endpoints := range v.ByPort {
		if v.slotsByPort == nil {
			v.slotsByPort = map[uint16]*[numSlots]netip.AddrPort{}
		}
		v.slotsByPort[port] = divided(before.slotsByPort[port], endpoints)
	}
}

// diffElements are the elements in which two states of the services differ, of which it divides the second. Where a service comes or goes, its other state is zero.
func diffElements(changes [][2]Virtual, salt string) (have, want map[elementKey]elementValue) {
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

// emptiedServices are the addresses of the services that have just lost their last instance.
func emptiedServices(changes [][2]Virtual) (all []netip.Addr) {
	for _, c := range changes {
		if len(c[0].Endpoints) > 0 && len(c[1].Endpoints) == 0 {
			all = append(all, c[0].Address)
		}
	}
	return all
}

func equalVirtual(a, b Virtual) bool {
	return a.Name == b.Name && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Endpoints, b.Endpoints) &&
		maps.EqualFunc(a.ByPort, b.ByPort, slices.Equal)
}

// diffServices are the services that differ, as they were and as they are wanted, which are no two of one address. One that came or went is zero on the other side.
func diffServices(have map[netip.Addr]Virtual, want []Virtual) (all [][2]Virtual) {
	matched := 0
	for _, w := range want {
		v, ok := have[w.Address]
		if ok {
			matched++
		}
		if !ok || !equalVirtual(v, w) {
			all = append(all, [2]Virtual{v, w})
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
			all = append(all, [2]Virtual{v, {}})
		}
	}
	return all
}

// applyChanges brings the services to what the changes say.
func applyChanges(have map[netip.Addr]Virtual, changes [][2]Virtual) {
	for _, c := range changes {
		if c[1].Address.IsValid() {
			have[c[1].Address] = c[1]
		} else {
			delete(have, c[0].Address)
		}
	}
}

// serviceBackend is an endpoint of a service.
type serviceBackend struct {
	service netip.Addr
	at      netip.AddrPort
}

// removedBackends are the instances that their services have no longer.
func removedBackends(changes [][2]Virtual) map[serviceBackend]bool {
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

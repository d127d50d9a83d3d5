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

	shared       *[shares]netip.AddrPort // which endpoint gets which share; nil before the kernel is told
	sharedByPort map[uint16]*[shares]netip.AddrPort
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

// sharesAt returns which endpoint gets which share of a port: none if the service lacks the port.
func (v *Virtual) sharesAt(port uint16) *[shares]netip.AddrPort {
	if v.shared == nil || !slices.Contains(v.Ports, port) {
		return new([shares]netip.AddrPort)
	}
	return cmp.Or(v.sharedByPort[port], v.shared)
}

// shares is in how many parts new connections are divided. Instances get as many parts as each other, or one more.
const shares = 64

// turnOf is when a share's turn is, among all. Shares that an instance gets lie side by side, and their turns far apart: from one turn to the next it goes
// on by 39 shares, which is about the golden section. So connections that follow each other go to different instances, also if calls of other services come between.
func turnOf(share int) uint32 { return uint32(share * 23 % shares) } // 23 × 39 = 1, modulo shares

// divide says which endpoint gets which share. Few change when an endpoint comes or goes. Nodes with another salt divide otherwise: where there are more
// endpoints than shares, each gets something from some node.
func divide(endpoints []netip.AddrPort, salt string) (all [shares]netip.AddrPort) {
	type candidate struct {
		at         netip.AddrPort
		hash       uint64
		next, step uint64 // the order in which it wants the shares
	}
	var wanting []candidate
	for _, at := range endpoints {
		h := fnv.New64a()
		text, _ := at.MarshalBinary()
		h.Write([]byte(salt))
		h.Write(text)
		sum := h.Sum64()
		sum ^= sum >> 32 // its upper bits hardly change with the last byte
		sum *= 0x9e3779b97f4a7c15
		wanting = append(wanting, candidate{at, sum, sum >> 58, sum>>32 | 1})
	}
	if len(wanting) == 0 {
		return all
	}
	slices.SortFunc(wanting, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.hash, b.hash), a.at.Compare(b.at)) })
	for given := 0; given < shares; {
		for i := range wanting {
			c := &wanting[i]
			for all[c.next%shares].IsValid() {
				c.next += c.step
			}
			all[c.next%shares] = c.at
			if given++; given == shares {
				break
			}
		}
	}
	return all
}

// divideAnew is divide where some have shares already, which they keep as far as that is fair: each that moves costs the kernel two steps.
func divideAnew(before *[shares]netip.AddrPort, endpoints []netip.AddrPort, salt string) (all [shares]netip.AddrPort) {
	if before == nil || len(endpoints) == 0 {
		return divide(endpoints, salt)
	}
	has := make(map[netip.AddrPort]int, len(endpoints))
	for _, e := range endpoints {
		has[e] = 0
	}
	least, more := shares/len(has), shares%len(has) // so many get one more than the least
	take := func(share int, e netip.AddrPort) bool {
		n, there := has[e]
		if !there || all[share].IsValid() || n > least || n == least && more == 0 {
			return false
		}
		if n == least {
			more--
		}
		all[share], has[e] = e, n+1
		return true
	}
	for share, e := range before {
		take(share, e)
	}
	if len(has) > shares { // each node prefers others
		for share, e := range divide(endpoints, salt) {
			take(share, e)
		}
	}
	next := 0
	for share := range all {
		for !all[share].IsValid() && !take(share, endpoints[next]) {
			next++
		}
	}
	return all
}

// interval is how long callers of a service are not refused after its last instance went: that may be one that ends before the next begins. What begins a
// connection is sent again after 1, 3 and 7 seconds.
const interval = 8 * time.Second

// virtual, paused and instances are the sets and the map of the services' table.
const (
	virtual   = "services"  // addresses: what is sent there and leads nowhere is refused
	paused    = "paused"    // addresses: what is sent there and leads nowhere gets no answer, for a while
	instances = "instances" // address, port and turn → address and port of an instance
)

// elements adds what the table is to hold for the service, which shares has been divided for. Those that another state of it has, too, are left out.
func (v *Virtual) elements(all map[place]element, other *Virtual) {
	set := family(instances, v.Address)
	for _, port := range v.Ports {
		known := other.sharesAt(port)
		for share, to := range v.sharesAt(port) {
			if !to.IsValid() || to == known[share] {
				continue
			}
			part, inside := string(binary.NativeEndian.AppendUint32(nil, turnOf(share))), raw(to.Addr())+number(to.Port())+padding
			all[place{set, raw(v.Address) + number(port) + padding + part}] = element{value: inside}
		}
	}
}

// divide says which endpoint gets which share of the service's, which was another before.
func (v *Virtual) divide(before Virtual, salt string) {
	divided := func(before *[shares]netip.AddrPort, endpoints []netip.AddrPort) *[shares]netip.AddrPort {
		usable := slices.DeleteFunc(slices.Clone(endpoints), func(e netip.AddrPort) bool { return e.Addr().Is6() != v.Address.Is6() })
		return new(divideAnew(before, usable, salt))
	}
	v.shared, v.sharedByPort = divided(before.shared, v.Endpoints), nil
	for port, endpoints := range v.ByPort {
		if v.sharedByPort == nil {
			v.sharedByPort = map[uint16]*[shares]netip.AddrPort{}
		}
		v.sharedByPort[port] = divided(before.sharedByPort[port], endpoints)
	}
}

// differ are the elements in which two states of the services differ, of which it divides the second. Where a service comes or goes, its other state is zero.
func differ(changes [][2]Virtual, salt string) (have, want map[place]element) {
	have, want = map[place]element{}, map[place]element{}
	for i := range changes {
		c := &changes[i]
		c[1].divide(c[0], salt)
		c[0].elements(have, &c[1])
		c[1].elements(want, &c[0])
		for i, all := range []map[place]element{have, want} {
			if c[i].Address.IsValid() {
				all[place{family(virtual, c[i].Address), raw(c[i].Address)}] = element{owner: c[i].Name}
			}
		}
	}
	return have, want
}

// emptied are the addresses of the services that have just lost their last instance.
func emptied(changes [][2]Virtual) (all []netip.Addr) {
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

// changes are the services that differ, as they were and as they are wanted, which are no two of one address. One that came or went is zero on the other side.
func changes(have map[netip.Addr]Virtual, want []Virtual) (all [][2]Virtual) {
	there := 0
	for _, w := range want {
		v, ok := have[w.Address]
		if ok {
			there++
		}
		if !ok || !equalVirtual(v, w) {
			all = append(all, [2]Virtual{v, w})
		}
	}
	if there == len(have) {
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

// change brings the services to what the changes say.
func change(have map[netip.Addr]Virtual, changes [][2]Virtual) {
	for _, c := range changes {
		if c[1].Address.IsValid() {
			have[c[1].Address] = c[1]
		} else {
			delete(have, c[0].Address)
		}
	}
}

// instance is an endpoint of a service.
type instance struct {
	service netip.Addr
	at      netip.AddrPort
}

// left are the instances that their services have no longer.
func left(changes [][2]Virtual) map[instance]bool {
	all := map[instance]bool{}
	for _, c := range changes {
		for _, e := range c[0].allEndpoints() {
			all[instance{c[0].Address, e}] = true
		}
		for _, e := range c[1].allEndpoints() {
			delete(all, instance{c[1].Address, e})
		}
	}
	return all
}

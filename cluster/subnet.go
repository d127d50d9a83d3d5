// This file chooses the cluster's address range for bridge networks, and allocates a subnet of it
// to each node.

package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// AddressRange is the cluster-wide range of addresses for bridge networks. It is zero until the
// first such network is needed.
type AddressRange struct {
	IPv4 netip.Prefix `json:",omitzero"`
	IPv6 netip.Prefix `json:",omitzero"`
}

// Subnet is the part of the cluster's AddressRange from which one node assigns addresses to its
// allocations. The leader assigns it once, and the node keeps it until it is purged.
type Subnet struct {
	AddressRange              // the node's part
	Range        AddressRange // the cluster's range
	// assignment time in unix nanoseconds on the leader's clock; the older one wins a conflict
	Given int64
}

// SubnetRequest is a node's request for its subnet.
type SubnetRequest struct {
	Have   Subnet         // the subnet in use, if any; a cluster restored from an old backup learns it this way
	Routes []netip.Prefix // the host's routes, which the cluster's range must avoid
}

// Overlaps reports whether the ranges share an address.
func (r AddressRange) Overlaps(other AddressRange) bool {
	return r.IPv4.IsValid() && other.IPv4.IsValid() && r.IPv4.Overlaps(other.IPv4) ||
		r.IPv6.IsValid() && other.IPv6.IsValid() && r.IPv6.Overlaps(other.IPv6)
}

// Prefixes returns the valid prefixes, IPv4 first.
func (r AddressRange) Prefixes() []netip.Prefix {
	return slices.DeleteFunc([]netip.Prefix{r.IPv4, r.IPv6}, func(p netip.Prefix) bool { return !p.IsValid() })
}

// String formats the range for display.
func (r AddressRange) String() string {
	switch all := r.Prefixes(); len(all) {
	case 0:
		return "none"
	case 1:
		return all[0].String()
	default:
		return fmt.Sprintf("%s and %s", all[0], all[1])
	}
}

// Subnet prefix lengths. IPv4 subnets get smaller in a small range or with many nodes.
const (
	defaultSubnet  = 24
	smallestSubnet = 28
	ipv6Subnet     = 64
)

// privateRanges are the networks that can contain a range: private ones, and others that the
// internet does not route.
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fc00::/7"),
}

// Check validates the range. It needs at least one IP family.
func (r AddressRange) Check() error {
	if len(r.Prefixes()) == 0 {
		return Errorf(CodeInvalid, "address range is missing: expected one such as 10.200.0.0/16")
	}
	for _, p := range r.Prefixes() {
		longest := smallestSubnet - 1
		if p.Addr().Is6() {
			longest = ipv6Subnet - 1
		}
		switch {
		case p != p.Masked():
			return Errorf(CodeInvalid, "address range %s has host bits set: use %s", p, p.Masked())
		case p.Bits() > longest:
			return Errorf(CodeInvalid, "address range %s is too small for two nodes: use a /%d or larger", p, longest)
		case !slices.ContainsFunc(privateRanges, func(all netip.Prefix) bool { return all.Bits() <= p.Bits() && all.Contains(p.Addr()) }):
			return Errorf(CodeInvalid, "address range %s is not private: use a private range, such as 10.200.0.0/16 or fd12:3456:789a::/48", p)
		}
	}
	if r.IPv4.IsValid() && !r.IPv4.Addr().Is4() || r.IPv6.IsValid() && !r.IPv6.Addr().Is6() {
		return Errorf(CodeInvalid, "address range %s: IPv4 and IPv6 are swapped", r)
	}
	return nil
}

// ChooseRange returns a range that overlaps none of the routes. The seed varies the choice, so that
// two clusters whose networks are later connected rarely conflict.
func ChooseRange(seed [32]byte, routes []netip.Prefix) (AddressRange, error) {
	chosen := AddressRange{IPv6: netip.PrefixFrom(netip.AddrFrom16([16]byte{0xfd, seed[0], seed[1], seed[2], seed[3], seed[4]}), 48)}
	// Avoid 10.0 to 10.127 (most private networks), 10.240 and above (other orchestrators), and
	// Docker's default ranges.
	const first, count = 128, 112
	var candidates []netip.Prefix
	for i := range count {
		candidates = append(candidates, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(first + (int(seed[5])+i)%count)}), 16))
	}
	candidates = append(candidates, netip.MustParsePrefix("172.16.0.0/16"), netip.MustParsePrefix("198.18.0.0/16"), netip.MustParsePrefix("198.19.0.0/16"))
	for _, candidate := range candidates {
		if !slices.ContainsFunc(routes, func(r netip.Prefix) bool { return !IsDefaultRoute(r) && r.Overlaps(candidate) }) {
			chosen.IPv4 = candidate
			return chosen, nil
		}
	}
	return chosen, Errorf(CodeRejected, "choose an address range: every private range conflicts with a host route: set one with `cluster operator network set`")
}

// AttributeRoutes is the node attribute that lists the host's routes into the candidate networks
// for a range; see [RoutesAttribute]. Most nodes have none.
const AttributeRoutes = "unique.cluster.routes"

// candidateRanges are the networks that ChooseRange chooses from.
var candidateRanges = []netip.Prefix{netip.MustParsePrefix("10.128.0.0/9"), netip.MustParsePrefix("172.16.0.0/16"), netip.MustParsePrefix("198.18.0.0/15")}

// RoutesAttribute returns the value of AttributeRoutes, or "" if no route conflicts with a possible
// range. Routes are widened to the size of a range, so that the value rarely changes.
func RoutesAttribute(routes []netip.Prefix) string {
	var prefixes []string
	for _, r := range routes {
		if IsDefaultRoute(r) || !slices.ContainsFunc(candidateRanges, r.Overlaps) {
			continue
		}
		if text := netip.PrefixFrom(r.Addr(), min(r.Bits(), 16)).Masked().String(); !slices.Contains(prefixes, text) {
			prefixes = append(prefixes, text)
		}
	}
	slices.Sort(prefixes)
	return strings.Join(prefixes, ",")
}

// Routes parses the node's AttributeRoutes. Older nodes report none.
func (n *Node) Routes() (all []netip.Prefix) {
	for text := range strings.SplitSeq(n.Attributes[AttributeRoutes], ",") {
		if p, err := netip.ParsePrefix(text); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// IsDefaultRoute reports whether a route is the default route, or a part of it as VPNs install
// them.
func IsDefaultRoute(route netip.Prefix) bool {
	return !route.IsValid() || route.Bits() < 7
}

// Assign assigns a subnet of the range to a node. known holds the stored subnets and used those that
// nodes report, both by node; nodes is the size of the cluster.
//
// changed holds the assignments to store atomically, with zero for a removal: the node's own unless
// it is unchanged, and that of any node that loses its subnet because this node had it first.
func (r AddressRange) Assign(node ID, have Subnet, known map[ID]Subnet, used map[ID]Subnet, nodes int, at int64) (given Subnet, changed map[ID]Subnet, err error) {
	changed = map[ID]Subnet{}
	if own, ok := known[node]; ok && own.Range == r {
		return own, changed, nil
	}
	taken := maps.Clone(used)
	if taken == nil {
		taken = map[ID]Subnet{}
	}
	maps.Copy(taken, known)
	delete(taken, node)
	if r.contains(have) {
		keeps := true
		for other, subnet := range known {
			if other == node || !subnet.Overlaps(have.AddressRange) {
				continue
			}
			if keeps = cmp.Or(cmp.Compare(have.Given, subnet.Given), node.Compare(other)) < 0; !keeps {
				break
			}
			changed[other] = Subnet{}
		}
		if keeps {
			changed[node] = have
			return have, changed, nil
		}
		clear(changed)
	}
	given, err = r.allocate(slices.Collect(maps.Values(taken)), nodes)
	if err != nil {
		return Subnet{}, nil, err
	}
	given.Given = at
	changed[node] = given
	return given, changed, nil
}

// Valid reports whether the subnet is part of its range, and that range is valid. Subnets that
// nodes report need this check.
func (s Subnet) Valid() bool { return s.Range.Check() == nil && s.Range.contains(s) }

// contains reports whether the subnet belongs to the range.
func (r AddressRange) contains(s Subnet) bool {
	if s.Range != r || s.IPv4.IsValid() != r.IPv4.IsValid() || s.IPv6.IsValid() != r.IPv6.IsValid() {
		return false
	}
	within := func(whole, part netip.Prefix, longest int) bool {
		return !whole.IsValid() || part == part.Masked() && part.Bits() > whole.Bits() && part.Bits() <= longest && whole.Contains(part.Addr())
	}
	return within(r.IPv4, s.IPv4, smallestSubnet) && within(r.IPv6, s.IPv6, ipv6Subnet)
}

// allocate returns the lowest free subnet. Its size leaves room for twice the current number of
// nodes, or is smaller if none of that size is free.
func (r AddressRange) allocate(taken []Subnet, nodes int) (Subnet, error) {
	s := Subnet{Range: r}
	var fours, sixes []netip.Prefix
	for _, t := range taken {
		if t.IPv4.IsValid() {
			fours = append(fours, t.IPv4)
		}
		if t.IPv6.IsValid() {
			sixes = append(sixes, t.IPv6)
		}
	}
	full := Errorf(CodeRejected, "assign a node subnet: address range %s is exhausted: `cluster node purge` frees the subnets of removed nodes, and `cluster operator network set` sets a larger range", r)
	if r.IPv4.IsValid() {
		bits := defaultSubnet
		for bits < smallestSubnet && (bits <= r.IPv4.Bits() || 1<<(bits-r.IPv4.Bits()) < 2*nodes) {
			bits++
		}
		for ; bits <= smallestSubnet && !s.IPv4.IsValid(); bits++ {
			s.IPv4 = lowestFree(r.IPv4, bits, fours)
		}
		if !s.IPv4.IsValid() {
			return s, full
		}
	}
	if r.IPv6.IsValid() {
		if s.IPv6 = lowestFree(r.IPv6, ipv6Subnet, sixes); !s.IPv6.IsValid() {
			return s, full
		}
	}
	return s, nil
}

// lowestFree returns the lowest prefix of that length that overlaps none of taken, or zero if there
// is none.
func lowestFree(whole netip.Prefix, bits int, taken []netip.Prefix) netip.Prefix {
	taken = slices.SortedFunc(slices.Values(taken), func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
	at := whole.Addr()
	for _, t := range taken {
		if part := netip.PrefixFrom(at, bits); !part.Overlaps(t) {
			continue
		}
		at = addrAfter(t)
		if part := netip.PrefixFrom(at, bits).Masked(); at.IsValid() && part.Addr() != at {
			at = addrAfter(part)
		}
		if !whole.Contains(at) {
			return netip.Prefix{}
		}
	}
	return netip.PrefixFrom(at, bits)
}

// addrAfter returns the first address after the prefix, or zero at the end of the address space.
func addrAfter(p netip.Prefix) netip.Addr {
	bytes := p.Masked().Addr().AsSlice()
	for i := range bytes {
		if rest := p.Bits() - 8*i; rest <= 0 {
			bytes[i] = 0xff
		} else if rest < 8 {
			bytes[i] |= 0xff >> rest
		}
	}
	last, _ := netip.AddrFromSlice(bytes)
	return last.Next()
}

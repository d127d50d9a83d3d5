// Package netrule parses the ports and address ranges in the rules of a network policy.
package netrule

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/lists"
)

// The IP protocol numbers that a rule can name.
const (
	TCP  = 6
	UDP  = 17
	SCTP = 132
)

// Ports is an inclusive range of ports of one protocol.
type Ports struct {
	Protocol    uint8
	First, Last uint16
}

// ParsePorts reads "tcp/5432", "udp/8000-8100", or "tcp" for all ports.
func ParsePorts(text string) (Ports, error) {
	name, numbers, hasNumbers := strings.Cut(text, "/")
	if !hasNumbers {
		numbers = "1-65535"
	}
	low, high, isRange := strings.Cut(numbers, "-")
	if !isRange {
		high = low
	}
	protocol := map[string]uint8{"tcp": TCP, "udp": UDP, "sctp": SCTP}[name]
	first, firstErr := strconv.ParseUint(low, 10, 16)
	last, lastErr := strconv.ParseUint(high, 10, 16)
	if protocol == 0 || firstErr != nil || lastErr != nil || first == 0 || last < first {
		return Ports{}, fmt.Errorf(`invalid port %.40q: use tcp, udp or sctp, optionally with a port or range from 1 to 65535, such as "tcp/5432" or "udp/8000-8100"`, text)
	}
	return Ports{protocol, uint16(first), uint16(last)}, nil
}

// Covers reports whether the ports of a rule include the port. A rule without ports covers all.
func Covers(ports []string, protocol uint8, port uint16) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(text string) bool {
		p, err := ParsePorts(text)
		return err == nil && p.Protocol == protocol && p.First <= port && port <= p.Last
	})
}

// Range holds the first and the last address of a range. Both have the same family.
type Range = [2]netip.Addr

// Contains reports whether one of the ranges has the address.
func Contains(ranges []Range, a netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(r Range) bool { return r[0].Compare(a) <= 0 && a.Compare(r[1]) <= 0 })
}

// CompareRanges orders ranges by their first and then their last address.
func CompareRanges(a, b Range) int { return slices.CompareFunc(a[:], b[:], netip.Addr.Compare) }

// ParseRanges returns the ascending ranges that remain of cidr without the exceptions.
func ParseRanges(cidr string, except []string) ([]Range, error) {
	whole, err := parsePrefix(cidr)
	if err != nil {
		return nil, err
	}
	var holes []Range
	for _, text := range except {
		p, err := parsePrefix(text)
		if err != nil {
			return nil, err
		}
		if p.Bits() < whole.Bits() || !whole.Contains(p.Addr()) {
			return nil, fmt.Errorf("the exception %s is not inside %s: correct or remove it", p, whole)
		}
		holes = append(holes, Range{p.Addr(), lastAddr(p)})
	}
	lists.Sort(holes, CompareRanges)
	var all []Range
	next, last := whole.Addr(), lastAddr(whole)
	for _, hole := range holes {
		if next.Less(hole[0]) {
			all = append(all, Range{next, hole[0].Prev()})
		}
		if hole[1] == last {
			return all, nil
		}
		if !hole[1].Less(next) {
			next = hole[1].Next()
		}
	}
	return append(all, Range{next, last}), nil
}

func parsePrefix(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if err != nil || p.Addr().Is4In6() {
		return p, fmt.Errorf("invalid address range %.60q: use CIDR notation, such as 192.168.0.0/16 or 2001:db8::/32", text)
	}
	return p.Masked(), nil
}

func lastAddr(p netip.Prefix) netip.Addr {
	raw := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(raw); bit++ {
		raw[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(raw)
	return last
}

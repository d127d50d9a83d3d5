package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func rangeOf(v4, v6 string) (r AddressRange) {
	if v4 != "" {
		r.IPv4 = netip.MustParsePrefix(v4)
	}
	if v6 != "" {
		r.IPv6 = netip.MustParsePrefix(v6)
	}
	return r
}

func TestChooseRangeAvoidsRoutes(t *testing.T) {
	for _, c := range []struct {
		name   string
		seed   byte
		routes []netip.Prefix
		want   string
	}{
		{"nothing but a default route", 2, prefixes("0.0.0.0/0"), "10.130.0.0/16"},
		{"a VPN with two half-default routes", 2, prefixes("0.0.0.0/1", "128.0.0.0/1"), "10.130.0.0/16"},
		{"a LAN and Docker", 0, prefixes("192.168.1.0/24", "172.17.0.0/16"), "10.128.0.0/16"},
		{"another site uses the range", 0, prefixes("10.128.7.0/24", "10.129.0.0/16"), "10.130.0.0/16"},
		{"the last one has a route", 111, prefixes("10.239.0.0/20"), "10.128.0.0/16"},
		{"the LAN is 10.0.0.0/8", 5, prefixes("10.0.0.0/8"), "172.16.0.0/16"},
		{"the LAN is all of 10 and 172.16", 5, prefixes("10.0.0.0/8", "172.16.0.0/12"), "198.18.0.0/16"},
		{"nothing is free", 5, prefixes("10.0.0.0/8", "172.16.0.0/12", "198.18.0.0/15"), ""},
	} {
		got, err := ChooseRange([32]byte{1, 2, 3, 4, 5, c.seed}, c.routes)
		prefixes := Node{Attributes: map[string]string{AttributeRoutes: RoutesAttribute(c.routes)}}
		if again, _ := ChooseRange([32]byte{1, 2, 3, 4, 5, c.seed}, prefixes.Routes()); again != got {
			t.Errorf("%s: range from the attribute %q = %v, want %v", c.name, RoutesAttribute(c.routes), again, got)
		}
		if c.want == "" {
			if err == nil || !strings.Contains(err.Error(), "operator network set") {
				t.Errorf("%s: %v, %v; want a hint at operator network set", c.name, got, err)
			}
			continue
		}
		if err != nil || got != rangeOf(c.want, "fd01:203:405::/48") || got.Check() != nil {
			t.Errorf("%s: %v, %v, %v; want %s", c.name, got, err, got.Check(), c.want)
		}
	}
}

func TestInvalidAddressRanges(t *testing.T) {
	for _, c := range []struct {
		r    AddressRange
		want string
	}{
		{AddressRange{}, "is missing"},
		{rangeOf("10.1.2.0/16", ""), "host bits set: use 10.1.0.0/16"},
		{rangeOf("10.1.2.0/28", ""), "too small for two nodes"},
		{rangeOf("", "fd00::/64"), "too small for two nodes"},
		{rangeOf("8.8.0.0/16", ""), "is not private"},
		{rangeOf("0.0.0.0/0", ""), "is not private"},
		{rangeOf("", "2001:db8::/32"), "is not private"},
		{rangeOf("fd00::/48", ""), "swapped"},
		{rangeOf("10.0.0.0/8", "fd00::/48"), ""},
		{rangeOf("100.64.0.0/10", ""), ""},
	} {
		if err := c.r.Check(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.r, err, c.want)
		}
	}
}

func TestNodeGetsLowestFreeSubnet(t *testing.T) {
	for _, c := range []struct {
		name  string
		r     AddressRange
		nodes int
		taken []string
		want  AddressRange
	}{
		{"the first", rangeOf("10.130.0.0/16", "fd01::/48"), 3, nil, rangeOf("10.130.0.0/24", "fd01::/64")},
		{"a gap", rangeOf("10.130.0.0/16", "fd01::/48"), 3, []string{"10.130.2.0/24", "10.130.0.0/24", "fd01::/64", "fd01:0:0:2::/64"}, rangeOf("10.130.1.0/24", "fd01:0:0:1::/64")},
		{"smaller subnets are in the way", rangeOf("10.130.0.0/16", ""), 3, []string{"10.130.0.16/28", "10.130.1.64/26"}, rangeOf("10.130.2.0/24", "")},
		{"many nodes", rangeOf("10.130.0.0/16", ""), 400, []string{"10.130.0.0/24"}, rangeOf("10.130.1.0/26", "")},
		{"a small range", rangeOf("10.9.9.0/24", ""), 3, []string{"10.9.9.0/27"}, rangeOf("10.9.9.32/27", "")},
		{"no space for a large subnet", rangeOf("10.9.8.0/23", ""), 1, []string{"10.9.8.0/28", "10.9.9.0/28"}, rangeOf("10.9.8.128/25", "")},
		{"nothing", rangeOf("10.9.9.0/27", ""), 3, []string{"10.9.9.0/28", "10.9.9.16/28"}, AddressRange{}},
		{"end of the address space", rangeOf("", "fdff:ffff:ffff:ffff::/63"), 3, []string{"fdff:ffff:ffff:fffe::/64", "fdff:ffff:ffff:ffff::/64"}, AddressRange{}},
		{"IPv6 alone", rangeOf("", "fd01::/48"), 3, []string{"fd01::/64"}, rangeOf("", "fd01:0:0:1::/64")},
	} {
		known := map[ID]Subnet{}
		for i, p := range prefixes(c.taken...) {
			s := Subnet{Range: c.r, Given: 5}
			if p.Addr().Is4() {
				s.IPv4 = p
			} else {
				s.IPv6 = p
			}
			known[ID{byte(i + 2)}] = s
		}
		got, changed, err := c.r.Assign(ID{1}, Subnet{}, known, nil, c.nodes, 7)
		if (err != nil) != (c.want == AddressRange{}) || got.AddressRange != c.want {
			t.Errorf("%s: %s, %v; want %s", c.name, got, err, c.want)
		}
		if err == nil && (got.Given != 7 || !got.Valid() || len(changed) != 1 || changed[ID{1}] != got) {
			t.Errorf("%s: %+v, changed %+v; want one valid subnet, assigned at 7", c.name, got, changed)
		}
	}
}

// A conflict arises when the cluster is restored from a backup that predates the nodes' subnets.
func TestSubnetConflict(t *testing.T) {
	r := rangeOf("10.130.0.0/16", "fd01::/48")
	part := func(number string, given int64) Subnet {
		return Subnet{rangeOf("10.130."+number+".0/24", "fd01:0:0:"+number+"::/64"), r, given}
	}
	first, second := ID{1}, ID{2}
	none := map[ID]Subnet{}
	for _, c := range []struct {
		name        string
		have        Subnet
		known, used map[ID]Subnet
		want        Subnet
		changed     map[ID]Subnet
	}{
		{"a node keeps an unrecorded subnet", part("7", 3), none, none, part("7", 3), map[ID]Subnet{first: part("7", 3)}},
		{"the recorded subnet is kept", part("7", 3), map[ID]Subnet{first: part("1", 9)}, none, part("1", 9), none},
		{"the older claim wins", part("7", 3), map[ID]Subnet{second: part("7", 4)}, none, part("7", 3), map[ID]Subnet{first: part("7", 3), second: {}}},
		{"the newer claim is reassigned", part("7", 4), map[ID]Subnet{second: part("7", 3)}, none, part("0", 9), map[ID]Subnet{first: part("0", 9)}},
		{"a subnet that another node reports is not assigned", Subnet{}, none, map[ID]Subnet{second: part("0", 3)}, part("1", 9), map[ID]Subnet{first: part("1", 9)}},
		{"a subnet of another range is ignored", Subnet{rangeOf("10.9.1.0/24", ""), rangeOf("10.9.0.0/16", ""), 1}, none, none, part("0", 9), map[ID]Subnet{first: part("0", 9)}},
		{"a subnet as large as the range is ignored", Subnet{r, r, 1}, none, none, part("0", 9), map[ID]Subnet{first: part("0", 9)}},
	} {
		got, changed, err := r.Assign(first, c.have, c.known, c.used, 2, 9)
		if err != nil || got != c.want || len(changed) != len(c.changed) {
			t.Errorf("%s: %v, changed %v, %v; want %v, changed %v", c.name, got, changed, err, c.want, c.changed)
		}
		for id, want := range c.changed {
			if changed[id] != want {
				t.Errorf("%s: %s gets %v, want %v", c.name, id, changed[id], want)
			}
		}
	}
}

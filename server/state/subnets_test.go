package state

import (
	"net/netip"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The result must not depend on which node asks first. Older nodes report no routes.
func TestAddressRangeAvoidsRoutesOfAllNodes(t *testing.T) {
	s := newTestStore(t)
	other := testNode(2)
	other.Attributes = map[string]string{cluster.AttributeRoutes: cluster.RoutesAttribute([]netip.Prefix{netip.MustParsePrefix("10.130.7.0/24"), netip.MustParsePrefix("192.168.1.0/24")})}
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)}, &RegisterNode{At: s.now, Node: other})
	given, _, err := s.Snapshot().AssignSubnet(id(1), cluster.SubnetRequest{Routes: []netip.Prefix{netip.MustParsePrefix("10.131.0.0/16")}}, nil, [32]byte{5: 2}, s.now)
	if want := netip.MustParsePrefix("10.132.0.0/16"); err != nil || given.Range.IPv4 != want {
		t.Errorf("it is %v, want %s: %v", given, want, err)
	}
}

// Package ingresssettings stores the cluster-wide ingress settings, and judges which nodes follow them.
//
// Nodes receive the settings with their allocations, so a node without an ingress makes no further
// request. Each reports what it has applied in a node attribute.
package ingresssettings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// featureLevel is that of the first release whose nodes follow the settings.
const featureLevel = 3

// Key returns the watch key for the settings.
func Key() state.Key { return state.MetaKey(metakey.IngressSettings) }

// Read returns the settings, which are zero until they are first changed.
func Read(sn *state.Snapshot) (s api.IngressSettings, _ error) {
	if text := sn.Meta(metakey.IngressSettings); text != nil {
		if err := json.Unmarshal(text, &s); err != nil {
			return s, fmt.Errorf("read ingress settings: %w", err)
		}
	}
	return s, nil
}

// DefaultDomains returns the Domains of a route.TaggedService: the default domain, or nil without one.
func DefaultDomains(sn *state.Snapshot) []string {
	if s, err := Read(sn); err == nil && s.Enabled && s.Domain != "" {
		return []string{s.Domain}
	}
	return nil
}

// Change returns the write that stores a change. It refuses settings that would take a port or an
// address that is in use.
func Change(sn *state.Snapshot, change api.IngressChange) (state.MetaSwap, error) {
	old, err := Read(sn)
	if err != nil {
		return state.MetaSwap{}, err
	}
	next := old.With(change)
	if err := next.Validate(); err != nil {
		return state.MetaSwap{}, err
	}
	if next.Enabled {
		if err := checkNodes(sn, next); err != nil {
			return state.MetaSwap{}, err
		}
	}
	text, err := json.Marshal(next)
	return state.MetaSwap{Key: metakey.IngressSettings, Old: sn.Meta(metakey.IngressSettings), New: text}, err
}

func checkNodes(sn *state.Snapshot, s api.IngressSettings) error {
	vip, _ := netip.ParsePrefix(s.VirtualIP) // zero if there is none
	for n := range sn.Nodes() {
		if vip.IsValid() && n.Address() == vip.Addr().String() {
			return cluster.Errorf(cluster.CodeRejected, "the virtual IP %s is the address of node %s: choose an unused address", vip.Addr(), n.Name)
		}
		if stateOf(n, s) == api.IngressOverridden {
			continue
		}
		for _, p := range s.Ports() {
			if n.IngressUses(netip.Addr{}, p.Port, "tcp") {
				continue // nothing changes for this port
			}
			if job := publisher(sn, n.ID, p.Port); job != nil {
				return cluster.Errorf(cluster.CodeRejected, "%s publishes port %d on node %s, so the entry point %q cannot use it: "+
					"stop publishing that port, or give the entry point another", job.DisplayName(), p.Port, n.Name, p.Name)
			}
		}
	}
	return nil
}

// publisher returns the job that has a static TCP port on a node, or nil.
func publisher(sn *state.Snapshot, node cluster.ID, port int) *cluster.Job {
	for a := range sn.AllocsByNode(node) {
		if a.Terminal() || a.Group() == nil {
			continue
		}
		for _, p := range a.Group().PortRequests() {
			if p.Value == port && p.Protocol != "udp" {
				return a.Job
			}
		}
	}
	return nil
}

// Nodes returns the state of each client node, by name.
func Nodes(sn *state.Snapshot, s api.IngressSettings) []api.IngressNode {
	all := []api.IngressNode{}
	for n := range sn.Nodes() {
		all = append(all, api.IngressNode{ID: n.ID, Name: n.Name, Address: n.Address(), Version: n.Attributes["cluster.version"], State: stateOf(n, s)})
	}
	return lists.Sorted(slices.Values(all), func(a, b api.IngressNode) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
}

func stateOf(n *cluster.Node, s api.IngressSettings) api.IngressNodeState {
	applied, isOld := n.Attributes[api.AttributeIngressSettings], n.FeatureLevel() < featureLevel
	serves := n.Attributes[cluster.AttributeIngress] != ""
	switch {
	case applied == api.IngressFromFile, isOld && serves:
		return api.IngressOverridden
	case isOld:
		return api.IngressOutdated
	case !n.Alive():
		return api.IngressDown
	case applied != s.Digest() || serves != s.Enabled:
		return api.IngressPending
	}
	return api.IngressCurrent
}

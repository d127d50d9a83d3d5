package ingressctl

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/floating"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

func TestIngressFaults(t *testing.T) {
	fed, address := time.Unix(1, 0), netip.MustParsePrefix("192.0.2.9/24")
	blocked := func(partial bool) []cluster.NodeFault {
		block := route.FirewallBlock{EntryPoint: "http", Firewall: "ufw", Command: "ufw allow 80", Partial: partial}
		return proxyFaults(ingress.State{Fed: fed, Blocked: []route.FirewallBlock{block}}, nil)
	}
	standby := func(problem string, holder cluster.MemberState) []cluster.NodeFault {
		peer := cluster.Member{State: holder, Record: cluster.Record{Node: cluster.ID{2}, Ingress: address.Addr(), HoldsVirtualIP: true}}
		return virtualIPFaults(floating.State{Address: address, Problem: problem}, cluster.ID{1}, []cluster.Member{peer})
	}
	for name, c := range map[string]struct{ got, want []cluster.NodeFault }{
		"healthy proxy": {got: proxyFaults(ingress.State{Fed: fed, Entries: []ingress.EntryState{{Name: "http"}}}, nil)},
		"no proxy": {proxyFaults(ingress.State{}, errors.New("timeout")),
			[]cluster.NodeFault{{Kind: cluster.FaultIngress, Critical: true, Text: "the proxy does not respond: timeout"}}},
		"port in use": {proxyFaults(ingress.State{Fed: fed, Entries: []ingress.EntryState{{Name: "pg", Error: "in use"}}}, nil),
			[]cluster.NodeFault{{Kind: cluster.FaultIngress, Critical: true, Text: `entry point "pg": in use`}}},
		"firewall": {blocked(false),
			[]cluster.NodeFault{{Kind: cluster.FaultIngressFirewall, Critical: true, Text: `ufw blocks the entry point "http"`, Command: "ufw allow 80"}}},
		"firewall with exceptions": {got: blocked(true)},
		"holder":                   {got: virtualIPFaults(floating.State{Address: address, Holds: true}, cluster.ID{1}, nil)},
		"standby":                  {got: standby("", cluster.MemberAlive)},
		"broken standby":           {standby("no interface", cluster.MemberAlive), []cluster.NodeFault{{Kind: cluster.FaultVirtualIP, Text: "no interface"}}},
		"dead holder": {standby("no interface", cluster.MemberDead),
			[]cluster.NodeFault{{Kind: cluster.FaultVirtualIP, Critical: true, Text: "no interface"}}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: faults = %+v, want %+v", name, c.got, c.want)
		}
	}
}

package work

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestDomainSetsSearchListAndHostName(t *testing.T) {
	a := &cluster.Allocation{TaskGroup: "db", Job: &cluster.Job{Namespace: "shop", TaskGroups: []cluster.TaskGroup{{Name: "db", Networks: []cluster.Network{{
		Mode: cluster.NetworkBridge, Attachments: []cluster.NetworkAttachment{{Name: "other"}, {Name: "kube", Domain: "Cluster.local", Subdomain: "peers"}}}}}}}}
	if got, want := hostsEntry("db-0", a), "db-0.peers.shop.svc.cluster.local db-0"; got != want {
		t.Errorf("the names in /etc/hosts are %q, want %q", got, want)
	}
	host := cluster.DNSConfig{Searches: []string{"cluster.local", "corp.example", strings.Repeat("long.", 40)}, Options: []string{"ndots:1", "edns0"}}
	const search = "search shop.svc.cluster.local svc.cluster.local cluster.local "
	for want, block := range map[string]*cluster.DNSConfig{
		search + "corp.example\noptions edns0 ndots:5\n": nil,
		search + "own.example\noptions ndots:2\n":        {Searches: []string{"own.example"}, Options: []string{"ndots:2"}},
	} {
		if got := renderResolvConf(withAliasResolution(withDomainSearch(block, host, a), host, nil), host, cluster.Scope{}, nil); got != want {
			t.Errorf("resolv.conf is %q, want %q", got, want)
		}
	}
}

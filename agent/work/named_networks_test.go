package work

import (
	"net/netip"
	"testing"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

func TestAttachedAllocResolvesAliasesFirst(t *testing.T) {
	host := cluster.DNSConfig{Searches: []string{"corp.example"}, Options: []string{"ndots:5", "rotate", "edns0"}}
	gateway := func() []netip.Addr { return []netip.Addr{netip.MustParseAddr(network.Gateway)} }
	const server, search = "nameserver 169.254.1.1\n", "search corp.example\n"
	for name, c := range map[string]struct {
		block *cluster.DNSConfig
		want  string
	}{
		"no block":        {nil, server + search + "options edns0 ndots:0\n"},
		"own servers":     {&cluster.DNSConfig{Servers: []string{"192.0.2.53"}}, server + "nameserver 192.0.2.53\n" + search + "options edns0 ndots:0\n"},
		"Docker's server": {&cluster.DNSConfig{Servers: []string{"127.0.0.11"}}, "nameserver 127.0.0.11\n" + search + "options edns0 ndots:0\n"},
		"own ndots":       {&cluster.DNSConfig{Options: []string{"ndots:2"}}, server + search + "options ndots:2\n"},
	} {
		if got := renderResolvConf(withAliasResolution(c.block, host, gateway), host, cluster.Scope{}, gateway); got != c.want {
			t.Errorf("%s: resolv.conf is %q, want %q", name, got, c.want)
		}
	}
}

func TestNetworkReadiness(t *testing.T) {
	withCheck := func(status string) func(*allocRecord) {
		return func(r *allocRecord) {
			r.group().Services = []cluster.Service{{Name: "db", Checks: []cluster.Check{{Type: "tcp"}}}}
			r.Checks = map[string]string{r.checks()[0].id: status}
		}
	}
	for name, c := range map[string]struct {
		change func(*allocRecord)
		want   cluster.NetworkReadiness
	}{
		"no service":            {func(*allocRecord) {}, cluster.NetworkReady},
		"not started":           {func(r *allocRecord) { r.Tasks[0].Stage = stageIdle }, cluster.NetworkClientOnly},
		"shutting down":         {func(r *allocRecord) { r.Tasks[0].Shutdown.Why = reasonStop }, cluster.NetworkClientOnly},
		"check passes":          {withCheck(cluster.CheckSuccess), cluster.NetworkReady},
		"check fails":           {withCheck(cluster.CheckFailure), cluster.NetworkRunning},
		"container not healthy": {func(r *allocRecord) { r.group().Tasks[0].Driver = "docker" }, cluster.NetworkRunning},
		"new replacement":       {func(r *allocRecord) { r.Alloc.Role = cluster.RoleSurge }, cluster.NetworkRunning},
		"startup probe":         {func(r *allocRecord) { r.Tasks[0].Starting = true }, cluster.NetworkRunning},
		"readiness probe fails": {func(r *allocRecord) { r.Tasks[0].NotReady = true }, cluster.NetworkRunning},
		"probed replacement": {func(r *allocRecord) {
			r.Alloc.Role, r.group().Tasks[0].ReadinessProbe = cluster.RoleSurge, &cluster.Probe{}
		}, cluster.NetworkReady},
		"alias block": {func(r *allocRecord) {
			r.Alloc.Role, r.group().Aliases = cluster.RoleSurge, []cluster.Alias{{Name: "db"}}
		}, cluster.NetworkReady},
		"ready replacement": {func(r *allocRecord) { r.Alloc.Role, r.Health = cluster.RoleSurge, cluster.HealthHealthy }, cluster.NetworkReady},
	} {
		job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "db", Tasks: []cluster.Task{{Name: "db"}},
			Networks: []cluster.Network{{Mode: cluster.NetworkBridge, Attachments: []cluster.NetworkAttachment{{Name: "shop", Aliases: []string{"db"}}}}}}}}
		r := allocRecord{Alloc: &cluster.Allocation{Job: job, TaskGroup: "db"}, Tasks: make([]taskRecord, 1)}
		r.Tasks[0].Name, r.Tasks[0].Stage = "db", stageRunning
		c.change(&r)
		if got := r.networkReadiness(); got != c.want {
			t.Errorf("%s: readiness is %d, want %d", name, got, c.want)
		}
	}
}

package dns_test

import (
	"net/netip"
	"testing"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/cluster"
)

// Canaries are included in the service's records, and have their own tag until they are promoted.
func TestCanariesResolveByTag(t *testing.T) {
	const old, canary, both, none = "NOERROR A 10.0.0.1", "NOERROR A 10.0.0.2", "NOERROR A 10.0.0.1 A 10.0.0.2", "NXDOMAIN /SOA"
	for _, c := range []struct {
		name       string
		canaryTags []string
		role       cluster.Role
		want       map[string]string // by the labels before the service name
	}{
		{"a canary", nil, cluster.RoleCanary, map[string]string{"": both, "live.tag.": both, "canary.tag.": canary}},
		{"system job", nil, cluster.RoleSystemCanary, map[string]string{"": both, "live.tag.": both, "canary.tag.": canary}},
		{"with canary_tags", []string{"next"}, cluster.RoleCanary, map[string]string{"": both, "live.tag.": old, "next.tag.": canary, "canary.tag.": none}},
		{"after promotion", []string{"next"}, cluster.RoleOrdinary, map[string]string{"": both, "live.tag.": both, "next.tag.": none, "canary.tag.": none}},
		{"during a rolling update", []string{"next"}, cluster.RoleSurge, map[string]string{"": both, "live.tag.": both, "next.tag.": none, "canary.tag.": none}},
	} {
		var members []cluster.Member
		for i, role := range []cluster.Role{cluster.RoleOrdinary, c.role} {
			service := cluster.Service{Name: "web", PortLabel: "80", Tags: []string{"live"}, CanaryTags: c.canaryTags, Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}).String()}
			job := &cluster.Job{ID: "web", Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "web", Services: []cluster.Service{service}}}}
			a := &cluster.Allocation{Job: job, TaskGroup: "web", Role: role, ClientStatus: cluster.ClientRunning}
			members = append(members, member(i+1, cluster.Endpoints(a, &cluster.Node{}, 1)...))
		}
		srv := startServer(t, nil, members...)
		for tag, want := range c.want {
			if got := formatResponse(srv.query(t, "tcp", tag+"web.cluster.internal.", upstream.TypeA)); got != want {
				t.Errorf("%s: %sweb is %s, want %s", c.name, tag, got, want)
			}
		}
	}
}

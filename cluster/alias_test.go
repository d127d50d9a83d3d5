package cluster

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// attachedJob returns a valid job whose group is attached to the network "kube".
func attachedJob() (*Job, *TaskGroup) {
	job := DefaultJob(JobTypeService)
	job.ID, job.Name, job.Namespace = "web", "web", "shop"
	g := DefaultGroup(&job)
	task := DefaultTask(&g)
	task.Name, task.Driver, task.Config = "web", "docker", map[string]any{"image": "web:1"}
	g.Name, g.Tasks = "web", []Task{task}
	g.Networks = []Network{{Mode: NetworkBridge, Attachments: []NetworkAttachment{{Name: "kube", Domain: "cluster.local", Subdomain: "peers"}}}}
	g.Aliases = []Alias{{Name: "Web", Ports: []AliasPort{{Name: "http", Port: 80, To: 8080, NodePorts: []int{30080}}, {Port: 80, Protocol: "udp"}}}}
	g.Labels = map[string]string{"example.com/app": "web"}
	g.NetworkPolicy = &GroupNetworkPolicy{IsolateIngress: true, Ingress: []NetworkRule{{Ports: []string{"tcp/8080"}, Peers: []NetworkPeer{{CIDR: "192.0.2.0/24"}}}}}
	job.TaskGroups = []TaskGroup{g}
	return &job, &job.TaskGroups[0]
}

func TestAliasesDomainsAndPoliciesAreValidated(t *testing.T) {
	attach := func(g *TaskGroup) *NetworkAttachment { return &g.Networks[0].Attachments[0] }
	peer := func(p NetworkPeer) func(*Job, *TaskGroup) {
		return func(_ *Job, g *TaskGroup) { g.NetworkPolicy.Ingress[0].Peers[0] = p }
	}
	for want, change := range map[string]func(*Job, *TaskGroup){
		"":                                     func(*Job, *TaskGroup) {},
		"alias block requires a named network": func(_ *Job, g *TaskGroup) { g.Networks, g.NetworkPolicy = nil, nil },
		"does not attach to network":           func(_ *Job, g *TaskGroup) { g.Aliases[0].Network = "other" },
		"twice in network":                     func(_ *Job, g *TaskGroup) { attach(g).Aliases = []string{"web"} },
		"does not lead to the group":           func(_ *Job, g *TaskGroup) { g.Aliases[0].Target = "example.com." },
		"port 80/tcp twice":                    func(_ *Job, g *TaskGroup) { g.Aliases[0].Ports[1].Protocol = "tcp" },
		"port 65536 is not":                    func(_ *Job, g *TaskGroup) { g.Aliases[0].Ports[0].To = 65536 },
		"node port 30080/tcp twice":            func(_ *Job, g *TaskGroup) { g.Aliases[0].Ports[0].NodePorts = []int{30080, 30080} },
		"volume replication":                   func(_ *Job, g *TaskGroup) { g.Aliases[0].Ports[0].NodePorts = []int{ReplicationPortBase} },
		`already belongs to alias "web"`: func(j *Job, _ *TaskGroup) {
			_, other := attachedJob()
			other.Name, other.Aliases[0].Name = "other", "other"
			j.TaskGroups = append(j.TaskGroups, *other)
		},
		"subdomain requires a domain":     func(_ *Job, g *TaskGroup) { attach(g).Domain = "" },
		"hostname without dots":           func(_ *Job, g *TaskGroup) { g.Networks[0].Hostname = "a.b" },
		"overlaps cluster.internal":       func(_ *Job, g *TaskGroup) { attach(g).Domain = "Internal" },
		"cannot be part of a DNS name":    func(j *Job, _ *TaskGroup) { j.Namespace = "Shop" },
		"label key":                       func(_ *Job, g *TaskGroup) { g.Labels["a b"] = "" },
		"policy requires a named network": func(_ *Job, g *TaskGroup) { g.Networks, g.Aliases = nil, nil },
		"leaves the group's network":      func(_ *Job, g *TaskGroup) { g.Tasks[0].Config["network_mode"] = "host" },
		"invalid port":                    func(_ *Job, g *TaskGroup) { g.NetworkPolicy.Ingress[0].Ports[0] = "8080" },
		"invalid selector":                peer(NetworkPeer{Selector: "a in b"}),
		"cannot be combined":              peer(NetworkPeer{CIDR: "10.0.0.0/8", Namespace: "*"}),
		"except requires a cidr":          peer(NetworkPeer{Except: []string{"10.0.0.0/8"}}),
	} {
		j, g := attachedJob()
		change(j, g)
		if problems := j.Validate(); len(problems) != min(len(want), 1) || !strings.Contains(fmt.Sprint(problems), want) {
			t.Errorf("problems are %v, want %q", problems, want)
		}
	}
}

func TestPublishedAliasCarriesThePolicyOfItsNodePorts(t *testing.T) {
	j, g := attachedJob()
	want := []PublishedAlias{{Name: "web", Ports: []PublishedPort{
		{TransportPort: TransportPort{Port: 80}, Name: "http", To: 8080, NodePorts: []uint16{30080}, Restricted: true,
			From: [][2]netip.Addr{{netip.MustParseAddr("192.0.2.0"), netip.MustParseAddr("192.0.2.255")}}},
		{TransportPort: TransportPort{80, true}, To: 80}}}}
	if got := g.PublishedAliases("kube"); !reflect.DeepEqual(got, want) {
		t.Errorf("aliases are %+v, want %+v", got, want)
	}
	g.NetworkPolicy.Ingress = append(g.NetworkPolicy.Ingress, NetworkRule{Ports: []string{"tcp"}})
	if port := g.PublishedAliases("kube")[0].Ports[0]; port.Restricted {
		t.Errorf("a rule without peers leaves the port restricted: %+v", port)
	}
	if !g.HasAliases() || g.NoOverlapReason() != "" {
		t.Errorf("a group with an alias block does not overlap in updates: %s", g.NoOverlapReason())
	}
	if j.Stop = true; j.NodePorts() != nil || j.DeclaredAliasBlocks() != nil {
		t.Error("a stopped job keeps its aliases")
	}
}

func TestLargestNetworkDetailsFitInGossipParts(t *testing.T) {
	far := netip.MustParseAddr("fd12:3456:789a:bcde:1234:5678:9abc:1000")
	e := NetworkEndpoint{Alloc: ID{1}, Namespace: strings.Repeat("n", 128), Network: strings.Repeat("w", maxNetworkName), Domain: strings.Repeat("d", maxDomain),
		Hostname: strings.Repeat("h", 64), Addresses: []netip.Addr{far}, NumLabels: maxGroupLabels, Labels: map[string]string{}}
	for i := range maxGroupLabels {
		e.Labels[fmt.Sprint(i, strings.Repeat("k", i*314/maxGroupLabels))] = strings.Repeat("v", 63)
	}
	port := PublishedPort{TransportPort: TransportPort{65535, true}, Name: strings.Repeat("p", 62), To: 65535, NodePorts: slices.Repeat([]uint16{65535}, maxNodePortsPerPort), Restricted: true}
	for range 30 {
		far = far.Next()
		port.From = append(port.From, [2]netip.Addr{far, far})
	}
	e.Blocks = []PublishedAlias{{Name: "a"}, {Name: strings.Repeat("b", 253), Headless: true, NotReady: true, Ports: []PublishedPort{{TransportPort: TransportPort{Port: 1}, To: 1}, port}}}
	record := Record{Node: ID{9}, NetworkEndpoints: []NetworkEndpoint{e}}
	parts := new(RecordParts).Update(record)
	for i, part := range parts {
		if len(part) > MaxRecordPart {
			t.Errorf("part %d has %d bytes, want at most %d", i, len(part), MaxRecordPart)
		}
	}
	slices.Reverse(parts[1:])
	if got, err := DecodeRecord(record.Node, parts); err != nil || !reflect.DeepEqual(got, record) {
		t.Errorf("the decoded record differs (%v): %v", err, got.NetworkEndpoints)
	}
}

func TestAllocIP(t *testing.T) {
	a, n := sampleAlloc()
	a.Group().Networks, a.NetworkStatus = []Network{{Mode: NetworkBridge}}, &AllocNetwork{Address: "10.180.0.2", AddressIPv6: "fd00::2"}
	if got := a.TaskScope(n, "server", TaskDirs{}).Interpolate("${NOMAD_ALLOC_IP}"); got != "10.180.0.2" {
		t.Errorf("in bridge mode, the address is %q, want the allocation's", got)
	}
	for _, c := range []struct {
		task  Task
		level int
	}{
		{Task{Env: map[string]string{"A": "${NOMAD_ALLOC_IP_http} ${NOMAD_ALLOC_IP}"}}, 2},
		{Task{Config: map[string]any{"args": []any{"echo $CLUSTER_ALLOC_IP"}}}, 2},
		{Task{Templates: []Template{{EmbeddedTmpl: `{{ env "NOMAD_ALLOC_IP" }}`}}}, 2},
		{Task{Env: map[string]string{"A": "${NOMAD_ALLOC_IP_http}"}}, 0},
		{Task{Env: map[string]string{"A": "${NOMAD_ALLOC_IP}", "NOMAD_ALLOC_IP": "its own"}}, 0},
	} {
		if level, _ := (&TaskGroup{Tasks: []Task{c.task}}).FeatureLevel(); level != c.level {
			t.Errorf("%v %v needs feature level %d, want %d", c.task.Env, c.task.Config, level, c.level)
		}
	}
}

func TestPolicyNeedsNodeWithNftables(t *testing.T) {
	j, g := attachedJob()
	for value, want := range map[string]bool{"": false, "false": true} {
		n := &Node{Attributes: map[string]string{AttributeNftables: value}}
		if got := slices.ContainsFunc(j.Requirements(g), func(r Requirement) bool { return strings.Contains(r.Unmet(n), "nftables") }); got != want {
			t.Errorf("with the attribute %q, the node is refused: %v, want %v", value, got, want)
		}
	}
}

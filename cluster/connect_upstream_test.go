package cluster_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// connectAlloc returns an allocation whose services have upstreams.
func connectAlloc() *cluster.Allocation {
	sidecar := func(p cluster.SidecarProxy) *cluster.Connect {
		return &cluster.Connect{SidecarService: &cluster.SidecarService{Proxy: &p}}
	}
	group := cluster.TaskGroup{Name: "g",
		Networks: []cluster.Network{{Mode: "bridge", DynamicPorts: []cluster.Port{{Label: "http", To: 8080}, {Label: "metrics"}, {Label: "health"}}}},
		Services: []cluster.Service{
			{Name: "web", PortLabel: "http", Connect: sidecar(cluster.SidecarProxy{
				LocalServicePort: 9000,
				Upstreams: []cluster.Upstream{
					{DestinationName: "Count-API", LocalBindPort: 8081},
					{DestinationName: "db", DestinationNamespace: "data", LocalBindPort: 5432, LocalBindAddress: "127.0.0.2"},
					{DestinationName: "${NOMAD_JOB_NAME}-cache", LocalBindPort: 6379, LocalBindAddress: "0.0.0.0"},
					{DestinationName: "nowhere"}, {LocalBindPort: 1}, {DestinationName: "far", LocalBindPort: 2, LocalBindAddress: "::1"},
				},
				Expose: &cluster.ExposeConfig{Paths: []cluster.ExposePath{{Path: "/metrics", ListenerPort: "metrics", LocalPathPort: 9001}, {Path: "/x", ListenerPort: "none", LocalPathPort: 1}}},
			}), Checks: []cluster.Check{{Type: "http", Path: "healthy?now", PortLabel: "health", Expose: true}}},
			{Name: "literal", PortLabel: "9002", Connect: &cluster.Connect{SidecarService: &cluster.SidecarService{}}},
			{Name: "native", PortLabel: "9003", Connect: &cluster.Connect{Native: true}},
		},
		Tasks: []cluster.Task{{Name: "t"}},
	}
	return &cluster.Allocation{TaskGroup: "g", Job: &cluster.Job{ID: "shop", Name: "shop", Namespace: "default", TaskGroups: []cluster.TaskGroup{group}},
		Ports: []cluster.AllocatedPort{{Label: "http", Value: 20001, To: 8080}, {Label: "metrics", Value: 20002}, {Label: "health", Value: 20003}}}
}

func TestAllocationUpstreams(t *testing.T) {
	a := connectAlloc()
	name := func(namespace, service string) cluster.ServiceName {
		return cluster.ServiceName{Namespace: namespace, Service: service}
	}
	if got, want := a.LocalServices(nil), []cluster.LocalService{
		{ServiceName: name("default", "count-api"), At: netip.MustParseAddrPort("127.0.0.1:8081")},
		{ServiceName: name("data", "db"), At: netip.MustParseAddrPort("127.0.0.2:5432")},
		{ServiceName: name("default", "shop-cache"), At: netip.MustParseAddrPort("0.0.0.0:6379")},
	}; !slices.Equal(got, want) {
		t.Errorf("upstreams: %v, want %v", got, want)
	}
	if got, want := a.Proxied(nil), []cluster.Proxied{{Port: 8080, To: netip.MustParseAddrPort("127.0.0.1:9000")}, {Port: 9002, To: netip.MustParseAddrPort("127.0.0.1:9002")}}; !slices.Equal(got, want) {
		t.Errorf("services at loopback: %v, want %v", got, want)
	}
	if got, want := a.ExposedPaths(nil), []cluster.ExposedPath{{Port: 20002, Path: "/metrics", To: 9001}, {Port: 20003, Path: "/healthy", To: 9000}}; !slices.Equal(got, want) {
		t.Errorf("exposed paths: %v, want %v", got, want)
	}
	env := a.TaskScope(nil, "t", cluster.TaskDirs{}).Env()
	for name, want := range map[string]string{
		"NOMAD_UPSTREAM_ADDR_Count-API": "127.0.0.1:8081", "NOMAD_UPSTREAM_ADDR_Count_API": "127.0.0.1:8081", "CLUSTER_UPSTREAM_IP_db": "127.0.0.2",
		"NOMAD_UPSTREAM_PORT_db": "5432", "NOMAD_UPSTREAM_ADDR_shop_cache": "127.0.0.1:6379",
	} {
		if env[name] != want {
			t.Errorf("%s=%q, want %q", name, env[name], want)
		}
	}
	a.Job.TaskGroups[0].Networks[0].Mode = "none"
	if got := fmt.Sprint(a.LocalServices(nil), a.Proxied(nil), a.ExposedPaths(nil)); got != "[] [] []" {
		t.Errorf("forwarding of a closed network = %s, want none", got)
	}
}

func TestGatewayBecomesTask(t *testing.T) {
	const text = `{"ID": "edge", "TaskGroups": [{"Name": "in", "Networks": [{"Mode": "bridge"}], "Services": [{"Name": "gate", "PortLabel": "8080", "Connect": {"Gateway": {
		"Ingress": {"Listeners": [{"Port": 8080, "Protocol": "http", "Services": [{"Name": "web"}, {"Name": "api"}]}, {"Port": 9000, "Services": [{"Name": "web"}]}]}}}}]}]}`
	job, err := cluster.DecodeJob([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if problems := job.Validate(); len(problems) > 0 {
		t.Error(problems)
	}
	group := &job.TaskGroups[0]
	if len(group.Tasks) != 1 || group.Tasks[0].Name != "connect-ingress-gate" {
		t.Fatalf("tasks: %+v, want only connect-ingress-gate", group.Tasks)
	}
	args, listeners := group.Tasks[0].Config["args"].([]any), group.Tasks[0].Env[cluster.GatewayListeners]
	if got := fmt.Sprint(args[1:]); got != "[web=127.1.0.1:80 api=127.1.0.2:80]" {
		t.Errorf("gateway services = %s, want web=127.1.0.1:80 api=127.1.0.2:80", got)
	}
	if !strings.Contains(listeners, `"Port":9000`) {
		t.Errorf("gateway listeners = %s, want port 9000", listeners)
	}
	a := &cluster.Allocation{TaskGroup: "in", Job: job}
	if got := a.LocalServices(nil); len(got) != 2 || got[1].At.String() != "127.1.0.2:80" || got[1].Service != "api" {
		t.Errorf("local services = %v, want 2, with api at 127.1.0.2:80", got)
	}
	stored, err := json.Marshal(job)
	if err != nil {
		t.Fatal(err)
	}
	again, err := cluster.DecodeJob(stored)
	if err != nil || !reflect.DeepEqual(again, job) {
		t.Errorf("the job differs after decoding again: %v\n%+v", err, again.TaskGroups[0].Tasks)
	}
	draft, err := cluster.DecodeDraft([]byte(text))
	if err != nil || len(draft.TaskGroups[0].Tasks) != 0 {
		t.Errorf("the draft has generated tasks or failed to decode: %v", err)
	}
}

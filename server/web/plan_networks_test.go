package web

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// withNetwork returns a job with further settings in its network and its port "http".
func withNetwork(id, network, port string) string {
	return strings.NewReplacer(`"DynamicPorts": [`, network+`"DynamicPorts": [`, `"Label": "http"`, `"Label": "http"`+port).Replace(jobText(id))
}

func TestMissingNetworksWarn(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	other := newNode(otherID, "two")
	other.NodeResources.NodeNetworks = append(other.NodeResources.NodeNetworks, cluster.NodeNetwork{Device: "eth1", Addresses: []cluster.NodeAddress{
		{Alias: "lan", Address: "192.168.1.4"}, {Alias: "vpn", Address: "100.64.0.4"}}})
	if err := w.Register(context.Background(), other); err != nil {
		t.Fatal(err)
	}
	for port, want := range map[string]string{
		`, "HostNetwork": "lan"`:         "",
		`, "HostNetwork": "default"`:     "",
		`, "HostNetwork": "${meta.net}"`: "",
		`, "HostNetwork": "lam"`:         `no node has host network \"lam\", so the group will wait for one that does; did you mean \"lan\"? Otherwise add it to a node's configuration: client { host_network \"lam\" {`,
		`, "HostNetwork": "public"`:      `use one of \"lan\", \"vpn\", or add it`,
	} {
		got := w.do("PUT", "/v1/validate/job", `{"Job": `+withNetwork("web", "", port)+`}`)
		if got.status != 200 || !strings.Contains(got.body, want) || want == "" && strings.Contains(got.body, "no node has") {
			t.Errorf("%s: %d %s, want %s", port, got.status, got.body, want)
		}
	}
	bridge := `{"Job": ` + withNetwork("web", `"Mode": "bridge", `, "") + `}`
	if got := w.do("PUT", "/v1/validate/job", bridge); !strings.Contains(got.body, "no node supports bridge networking") {
		t.Errorf("without a bridge node: %s, want a warning", got.body)
	}
	ok := *other
	ok.Attributes = map[string]string{cluster.AttributeNetworks: "1"}
	if err := w.Register(context.Background(), &ok); err != nil {
		t.Fatal(err)
	}
	if got := w.do("PUT", "/v1/validate/job", bridge); got.status != 200 || strings.Contains(got.body, "no node supports") {
		t.Errorf("with a bridge node: %s, want no warning", got.body)
	}
}

func TestNetworkFeaturesRequireUpgradedServers(t *testing.T) {
	for text, want := range map[string]string{
		withNetwork("web", `"Mode": "bridge", `, ""):                     "a bridge or isolated network",
		withNetwork("web", `"Mode": "none", `, ""):                       "a bridge or isolated network",
		withNetwork("web", `"Mode": "host", `, ""):                       "",
		withNetwork("web", "", `, "HostNetwork": "lan"`):                 "host network ports or shared ports",
		withNetwork("web", "", `, "HostNetwork": "default"`):             "",
		withNetwork("web", "", `, "Value": 80, "IgnoreCollision": true`): "host network ports or shared ports",
	} {
		job, err := cluster.DecodeJob([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		if have := newerFeature(job); have != want {
			t.Errorf("%s\ndemands %q, want %q", text, have, want)
		}
	}
}

// A host process chooses its listen address, whereas the node publishes a container's port.
func TestHostProcessPortExposureIsUpperBound(t *testing.T) {
	for _, c := range []struct {
		driver, address string
		want            bool
	}{{"raw_exec", "198.51.100.7", true}, {"exec", "10.0.0.7", true}, {"raw_exec", "127.0.0.1", false}, {"docker", "198.51.100.7", false}} {
		job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "app", Tasks: []cluster.Task{{Driver: c.driver}}}}}
		node := &cluster.Node{ID: nodeID}
		node.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Addresses: []cluster.NodeAddress{{Alias: "default", Address: c.address}}}}
		port := withAddresses(api.PlanPort{TaskGroup: "app"}, job, map[cluster.ID]*cluster.Node{nodeID: node})
		if port.Reach != cluster.ExposureOf(c.address) || port.AtMost != c.want {
			t.Errorf("%+v: %+v, want the address's exposure and AtMost = %v", c, port, c.want)
		}
	}
}

func TestJobPorts(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	var response struct {
		ID    string
		Ports []api.PlanPort
	}
	if err := json.Unmarshal([]byte(w.do("GET", "/v1/job/web?ports=true", "").body), &response); err != nil {
		t.Fatal(err)
	}
	want := []api.PlanPort{{Type: cluster.DiffNone, TaskGroup: "app", Label: "http", HostNetwork: "default", Services: []string{"web"}, Addresses: []string{"127.0.0.1"}, Reach: cluster.ExposureHost}}
	if response.ID != "web" || !reflect.DeepEqual(response.Ports, want) {
		t.Errorf("got %+v, want web with ports %+v", response, want)
	}
	if plain := w.do("GET", "/v1/job/web", "").body; strings.Contains(plain, `"Reach"`) {
		t.Errorf("the response has ports that were not requested: %s", plain)
	}
	// A port that a service names by number has no host port.
	inner := strings.Replace(withNetwork("new", `"Mode": "bridge", `, ""), `"PortLabel": "http"`, `"PortLabel": "9090"`, 1)
	ports := w.plan(inner).Ports
	if len(ports) != 2 || ports[1].Reach != cluster.ExposureCluster || ports[1].To != 9090 || ports[1].Label != "9090" {
		t.Errorf("got %+v, want 2 ports, the second 9090 inside the cluster", ports)
	}
}

package clitest

import (
	"encoding/json"
	"net/netip"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// networkRoutes returns the bridge network handlers. Once a range is set, the first node and a
// removed node each have a subnet.
func (f *Cluster) networkRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	view := api.NetworkView{Nodes: []api.NodePart{}}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ServiceInstancesRead: func(name string, _ url.Values, _ []byte) (any, error) {
			all := []cluster.ServiceInstanceStatus{}
			for _, a := range f.Allocs {
				passing := *a
				passing.Passing = 1
				all = append(all, passing.ServiceStatuses(f.Nodes[0], name)...)
			}
			if name == "ill" {
				one := cluster.ServiceInstanceStatus{Namespace: "default", ServiceName: "ill", JobID: "ill", AllocID: cluster.ID{1, 2, 3, 4}, NodeName: "n2"}
				starting, failing := one, one
				starting.Reason, starting.Why = cluster.AbsentStarting, "it starts"
				failing.Reason, failing.Why = cluster.AbsentCheck, "a health check is failing"
				all = append(all, starting, failing)
			}
			return all, nil
		},
		api.AllocNodeChecks: func(alloc string, _ url.Values, _ []byte) (any, error) {
			if id, _ := cluster.ParseID(alloc); id != (cluster.ID{1, 2, 3, 4}) {
				return f.checks(), nil
			}
			return map[string]cluster.CheckStatus{"c": {Check: "ready", Service: "ill", Status: cluster.CheckFailure, StatusCode: 503, Output: "the database is away", Timestamp: Now.Unix()}}, nil
		},
		api.ServiceWithinRead: func(name string, _ url.Values, _ []byte) (any, error) {
			return api.ServiceWithin{Address: netip.MustParseAddr("169.254.70.1"), Ports: []uint16{80, 8080}}, nil
		},
		api.NetworkTry: func(_ string, q url.Values, _ []byte) (any, error) {
			works := api.NetworkStep{Name: "neighbours", Result: api.StepWorks, Found: "allocations can reach each other"}
			if q.Get("node_id") == f.Nodes[0].ID.String() {
				return api.NetworkReport{NodeID: f.Nodes[0].ID, NodeName: "n1", Works: true, Steps: []api.NetworkStep{works,
					{Name: "names", Result: api.StepFails, Found: "another program has port 53", Advice: "have it leave out 169.254.1.1"}}}, nil
			}
			return api.NetworkReport{NodeID: f.Nodes[1].ID, NodeName: "n2", Wanted: true, Steps: []api.NetworkStep{works,
				{Name: "other machines", Result: api.StepUntried, Found: "there is no other"},
				{Name: "node n1", Result: api.StepFails, Found: "no response from 192.0.2.7:4649", Advice: "let UDP port 4649 through"}}}, nil
		},
		api.NetworkRead: func(string, url.Values, []byte) (any, error) { return view, nil },
		api.NetworkWrite: func(_ string, _ url.Values, body []byte) (any, error) {
			if err := json.Unmarshal(body, &view.AddressRange); err != nil {
				return nil, err
			}
			part := cluster.AddressRange{IPv4: netip.PrefixFrom(view.IPv4.Addr(), 24)}
			view.Nodes = []api.NodePart{{NodeID: f.Nodes[0].ID, NodeName: f.Nodes[0].Name, AddressRange: part}, {NodeID: cluster.ID{1, 2, 3, 4}, AddressRange: part}}
			return nil, nil
		},
	}
}

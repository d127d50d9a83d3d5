package web

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestAddressRangeEndpoints(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	view, err := w.client.Network(t.Context())
	if err != nil || view.AddressRange != (cluster.AddressRange{}) || view.Nodes == nil {
		t.Errorf("initial view = %+v, %v; want no range and a non-nil node list", view, err)
	}
	w.mustDo("PUT", "/v1/operator/network", `{"IPv4": "10.200.0.0/16"}`)
	given, swaps, err := w.Snapshot().AssignSubnet(alloc.NodeID, cluster.SubnetRequest{}, nil, [32]byte{}, 5)
	if err != nil {
		t.Fatal(err)
	}
	w.apply(&state.SwapMeta{Swaps: swaps})
	view, err = w.client.Network(t.Context())
	if err != nil || len(view.Nodes) != 1 || view.Nodes[0].NodeName == "" || view.Nodes[0].IPv4 != netip.MustParsePrefix("10.200.0.0/24") || given.IPv4 != view.Nodes[0].IPv4 {
		t.Errorf("with a node: %+v, %v; want 1 named node with 10.200.0.0/24", view, err)
	}
	for body, want := range map[string]string{
		`{}`:                        "is missing",
		`{"IPv4": "10.200.1.0/16"}`: "host bits set: use 10.200.0.0/16",
		`{"IPv4": "all"}`:           "read address range",
	} {
		if got := w.do("PUT", "/v1/operator/network", body); got.status < 400 || got.status >= 500 || !strings.Contains(got.body, want) {
			t.Errorf("%s: %d %s, want 4xx %q", body, got.status, got.body, want)
		}
	}
	// The range can change while no allocation has a bridge network. Nodes then request new
	// subnets.
	w.mustDo("PUT", "/v1/operator/network", `{"IPv4": "10.201.0.0/16", "IPv6": "fd12:3456:789a::/48"}`)
	view, err = w.client.Network(t.Context())
	if err != nil || len(view.Nodes) != 0 || view.IPv6 != netip.MustParsePrefix("fd12:3456:789a::/48") {
		t.Errorf("changed: %+v, %v; want fd12:3456:789a::/48 and no nodes", view, err)
	}
	var registered api.JobRegisterResponse
	_, err = w.client.Put(t.Context(), "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": {"ID": "apart", "TaskGroups": [{"Name": "app", "Networks": [{"Mode": "bridge"}], "Tasks": [{"Name": "a", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}}`), &registered)
	if err != nil {
		t.Fatal(err)
	}
	w.placeAlloc("apart", registered.EvalID)
	if got := w.do("PUT", "/v1/operator/network", `{"IPv4": "10.202.0.0/16"}`); got.status < 400 || !strings.Contains(got.body, "stop all jobs") {
		t.Errorf("while an allocation has an address: %d %s, want the error \"stop all jobs\"", got.status, got.body)
	}
}

package cluster_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// allocWithService returns a running allocation whose group has only this service.
func allocWithService(s cluster.Service, role cluster.Role) *cluster.Allocation {
	s.Name, s.PortLabel, s.Address = "web", "80", "10.0.0.1"
	job := &cluster.Job{ID: "shop", Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "web", Services: []cluster.Service{s}}}}
	return &cluster.Allocation{Job: job, TaskGroup: "web", Index: 3, Role: role, ClientStatus: cluster.ClientRunning}
}

func TestRegistrationsHaveInterpolatedMeta(t *testing.T) {
	meta := map[string]string{"index": "${NOMAD_ALLOC_INDEX}", "in-${node.datacenter}": "yes"}
	resolved := map[string]string{"index": "3", "in-east": "yes"}
	canary := map[string]string{"job": "${NOMAD_JOB_ID}"}
	for name, c := range map[string]struct {
		service cluster.Service
		role    cluster.Role
		want    map[string]string
	}{
		"no meta":                    {cluster.Service{}, cluster.RoleOrdinary, nil},
		"ordinary":                   {cluster.Service{Meta: meta, CanaryMeta: canary}, cluster.RoleOrdinary, resolved},
		"canary":                     {cluster.Service{Meta: meta, CanaryMeta: canary}, cluster.RoleCanary, map[string]string{"job": "shop"}},
		"canary without canary_meta": {cluster.Service{Meta: meta}, cluster.RoleCanary, resolved},
	} {
		got := cluster.Registrations(allocWithService(c.service, c.role), &cluster.Node{Datacenter: "east"})
		if len(got) != 1 || !maps.Equal(got[0].Meta, c.want) {
			t.Errorf("%s: got %+v, want meta %v", name, got, c.want)
		}
	}
}

func TestEndpointWeightFollowsCheckStatus(t *testing.T) {
	for _, c := range []struct {
		weights *cluster.ServiceWeights
		warning uint64
		want    uint16
	}{
		{nil, 0, 0},
		{nil, 1, 0},
		{&cluster.ServiceWeights{Passing: 10, Warning: 2}, 0, 10},
		{&cluster.ServiceWeights{Passing: 10, Warning: 2}, 1, 2},
		{&cluster.ServiceWeights{Passing: 10, Warning: 1}, 1, 0},
		{&cluster.ServiceWeights{Passing: 1 << 20}, 0, 65535},
	} {
		got := allocWithService(cluster.Service{Weights: c.weights}, cluster.RoleOrdinary).WeightedEndpoints(&cluster.Node{}, 1, c.warning)
		if len(got) != 1 || got[0].Weight != c.want {
			t.Errorf("%+v, warning %d: got %+v, want weight %d", c.weights, c.warning, got, c.want)
		}
	}
}

// Meta and default weights add nothing to a record, so older releases receive the same bytes.
func TestMetaIsNotGossiped(t *testing.T) {
	encode := func(s cluster.Service) string {
		var parts cluster.RecordParts
		return string(parts.Update(cluster.Record{Endpoints: cluster.Endpoints(allocWithService(s, cluster.RoleOrdinary), &cluster.Node{}, 1)})[1])
	}
	got := encode(cluster.Service{Meta: map[string]string{"k": strings.Repeat("v", 5000)}, Weights: &cluster.ServiceWeights{Passing: 1, Warning: 1}})
	if want := encode(cluster.Service{}); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

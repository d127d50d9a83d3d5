package deploy

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestCommonMistakesGetOneMessageInComposeTerms(t *testing.T) {
	const text = `services:
  web:
    image: app
    mem_reservation: 900g
    x-cluster: {node: n9, pool: big}
    deploy: {placement: {constraints: [node.labels.disk == ssd]}}
`
	group := cluster.Path("").Label("group", "web")
	exhausted := func(r cluster.PlacementReason) cluster.AllocMetric {
		return cluster.AllocMetric{DimensionExhausted: map[string]int{"key": 1}, PlacementReasons: map[string]cluster.PlacementReason{"key": r}}
	}
	constraint := func(attribute, value string) cluster.AllocMetric {
		return filteredBy(cluster.PlacementReason{Code: cluster.PlacementConstraint, Attribute: attribute, Detail: attribute + " = " + value})
	}
	memory := exhausted(cluster.PlacementReason{Code: cluster.PlacementExhausted, Detail: "memory"})
	memory.Asked.MemoryMB, memory.Free.MemoryMB = 900<<10, 2<<10
	known := placementContext{volumes: map[string]api.VolumeStub{"data": {}},
		jobs: map[string]api.JobListStub{"blog-web": {ID: "blog-web", Meta: map[string]string{project.MetaProject: "blog"}}}}
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", text)
		r := f.newRun()
		translated := &translation{Engine: r.Engine, in: r.in}
		f.must(translated.translate(r.record))
		for _, c := range []struct {
			failure  cluster.AllocMetric
			problems cluster.Problems
			want     string
		}{
			{filteredBy(cluster.PlacementReason{Code: cluster.PlacementVolumeMissing, Volume: "dataa"}),
				cluster.Problems{{Path: group.Field("volume"), Text: `no node has host volume "dataa", so the group will wait for one that does`}},
				`services.web.volumes: external volume "dataa" does not exist (did you mean "data"?): ` +
					"create it with `cluster volume create -name dataa`, or restore it with `cluster volume restore dataa BACKUP`"},
			{exhausted(cluster.PlacementReason{Code: cluster.PlacementPortInUse, Port: 80, HolderJob: "blog-web", Holder: `job "blog-web" on node n1 (allocation 319def62)`}), nil,
				"services.web.ports: port 80 is in use by blog/web on node n1, and no other node can run the service: " +
					"publish another port, or route a host name to it with x-cluster: { host: … }"},
			{exhausted(cluster.PlacementReason{Code: cluster.PlacementPortInUse, Port: 80, Holder: "an allocation just placed on node n1"}), nil,
				"services.web.ports: port 80 can be published once on each node, and too few nodes can run the service: " +
					"run fewer replicas, or route a host name to it with x-cluster: { host: … }"},
			{memory, nil, "services.web.mem_reservation: no node can run it: it reserves 900.0 GiB of memory, " +
				"and no suitable node has more than 2.0 GiB free: lower the reservation, or add a node"},
			{filteredBy(cluster.PlacementReason{Code: cluster.PlacementDistinctHosts}), nil, "services.web: not all of its replicas can run: " +
				"its placement rules keep replicas apart, and too few nodes are suitable: run fewer replicas, or add a node"},
			{constraint("${node.unique.name}", "n9"), nil,
				"services.web.x-cluster.node: no node can run it: no ready node has the name \"n9\": `cluster node status` lists the nodes"},
			{constraint("${meta.disk}", "ssd"), nil, "services.web.deploy.placement.constraints: no node can run it: " +
				"no ready node has the label disk=ssd: set it with `cluster node meta apply -node-id NODE disk=ssd`"},
			{cluster.AllocMetric{NodePool: "big"}, cluster.Problems{{Path: "node_pool", Text: `node pool "big" has no nodes, so the job will wait for one`}},
				"services.web.x-cluster.pool: no node can run it: node pool \"big\" has no ready node: `cluster node pool list` shows the pools"},
			{filteredBy(cluster.PlacementReason{Code: cluster.PlacementOption, Task: "web", Option: "mount", Detail: "the host path /srv is not allowed", Remedy: "REMEDY"}),
				cluster.Problems{{Code: cluster.ProblemAllowance}}, "services.web.volumes: the host path /srv is not allowed"},
			{cluster.AllocMetric{}, cluster.Problems{{Code: cluster.ProblemAllowance}, {Code: cluster.ProblemUnrunnable,
				Path:    group.Label("task", "web").Field("config").Field("privileged"),
				Subject: `a privileged container is not allowed; set allow_privileged = true in a node's plugin "docker" config`}},
				"services.web.privileged: a privileged container is not allowed"},
		} {
			j := translated.selected[0]
			j.dryRun = &api.JobPlanResponse{FailedTGAllocs: map[string]cluster.AllocMetric{"web": c.failure}, Problems: c.problems}
			var got []string
			for _, p := range known.placementProblems(j) {
				p = r.in.Source.Explain(p)
				got = append(got, p.Key+": "+p.Text)
			}
			if text := strings.Join(got, "\n"); text != c.want {
				t.Errorf("problems:\n%s\nwant:\n%s", text, c.want)
			}
		}
	})
}

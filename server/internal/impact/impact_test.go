package impact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

var nodeA, nodeB, nodeC = replicastest.A, replicastest.B, replicastest.C

// testCluster has the nodes a, b and c, with 8000 MB of memory each. All are servers.
type testCluster struct {
	*replicastest.Cluster
	peers   []api.RaftServer
	members map[cluster.ID]cluster.Member
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{Cluster: replicastest.New(t), members: map[cluster.ID]cluster.Member{}}
	for _, id := range []cluster.ID{nodeA, nodeB, nodeC} {
		c.addServer(id)
	}
	return c
}

func (c *testCluster) addServer(id cluster.ID) {
	c.peers = append(c.peers, api.RaftServer{ID: id, Voter: true})
	c.members[id] = cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: id, Name: fmt.Sprintf("%x", id[0])}}
}

func (c *testCluster) editMember(id cluster.ID, edit func(*cluster.Member)) {
	m := c.members[id]
	edit(&m)
	c.members[id] = m
}

// inputOf returns an input whose variables hold a project's record unencrypted.
func inputOf(sn *state.Snapshot, now time.Time) Input {
	return Input{Now: now, Snapshot: sn, Understood: func(state.Kind) error { return nil }, Logger: slog.New(slog.DiscardHandler),
		Open: func(_ *state.Snapshot, r *vars.Record) (map[string]string, error) {
			return map[string]string{project.RecordItem: string(r.Sealed)}, nil
		}}
}

func (c *testCluster) input() Input {
	in := inputOf(c.Snapshot(), c.Now)
	in.Peers, in.Members = c.peers, c.members
	return in
}

// jobEdit changes a job with one group and one task.
type jobEdit func(*cluster.Job, *cluster.TaskGroup)

func newJob(id string, count int, edits ...jobEdit) *cluster.Job {
	job := cluster.DefaultJob(cluster.JobTypeService)
	g := cluster.DefaultGroup(&job)
	g.Name, g.Count, g.Update, g.Volumes = "app", count, nil, map[string]*cluster.VolumeRequest{}
	g.Tasks = []cluster.Task{cluster.DefaultTask(&g)}
	g.Tasks[0].Name, g.Tasks[0].Driver = "main", "raw_exec"
	job.ID, job.Namespace, job.Datacenters = id, "default", []string{"*"}
	for _, edit := range edits {
		edit(&job, &g)
	}
	job.TaskGroups = []cluster.TaskGroup{g}
	return &job
}

// startJob registers a job, and runs one allocation on each of the nodes.
func startJob(commit func(state.Command), snapshot func() *state.Snapshot, evalID cluster.ID, job *cluster.Job, nodes []cluster.ID) {
	commit(&state.RegisterJob{Job: job, Eval: new(job.NewEval(evalID, cluster.TriggerJobRegister, time.Unix(1, 0)))})
	plan := cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: snapshot().Job(job.Namespace, job.ID).CreateIndex,
		SnapshotIndex: snapshot().Index(), Eval: *snapshot().Eval(evalID)}
	plan.Eval.Status = cluster.EvalComplete
	for i, node := range nodes {
		place := cluster.Placement{NodeID: node, TaskGroup: "app", Index: int32(i)}
		if job.IsSystem() {
			place.Index = 0
		}
		for _, n := range job.TaskGroups[0].Networks {
			for _, p := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
				place.Ports = append(place.Ports, cluster.AllocatedPort{Label: p.Label, Value: int32(p.Value)})
			}
		}
		plan.Places = append(plan.Places, place)
	}
	commit(&state.CommitPlan{Seed: evalID, Plan: plan})
	report := &state.ReportAllocs{}
	for a := range snapshot().AllocsByEval(evalID) {
		report.Updates = append(report.Updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy})
	}
	commit(report)
}

// run starts a job with an allocation on the node of each letter in nodes.
func (c *testCluster) run(id, nodes string, edits ...jobEdit) {
	var ids []cluster.ID
	for _, letter := range nodes {
		ids = append(ids, cluster.ID{0xa + byte(letter-'a')})
	}
	job := newJob(id, len(ids), edits...)
	if job.IsSystem() {
		job.TaskGroups[0].Count = 1
	}
	startJob(c.Commit, c.Snapshot, c.NewID(), job, ids)
}

func memory(mb int) jobEdit {
	return func(_ *cluster.Job, g *cluster.TaskGroup) { g.Tasks[0].Resources.MemoryMB = mb }
}

func priority(p int) jobEdit { return func(j *cluster.Job, _ *cluster.TaskGroup) { j.Priority = p } }

func jobType(name string) jobEdit {
	return func(j *cluster.Job, _ *cluster.TaskGroup) { j.Type = name }
}

func volume(name string) jobEdit {
	return func(_ *cluster.Job, g *cluster.TaskGroup) {
		g.Volumes[name] = &cluster.VolumeRequest{Type: "host", Source: name}
	}
}

func constraint(attribute, operand, value string) jobEdit {
	return func(j *cluster.Job, _ *cluster.TaskGroup) {
		j.Constraints = append(j.Constraints, cluster.Constraint{LTarget: attribute, Operand: operand, RTarget: value})
	}
}

// only restricts a job to the nodes whose names are letters of nodes.
func only(nodes string) jobEdit { return constraint("${node.unique.name}", "regexp", "["+nodes+"]") }

func disconnect(d cluster.DisconnectStrategy) jobEdit {
	return func(_ *cluster.Job, g *cluster.TaskGroup) { g.Disconnect = &d }
}

func staticPort(port int) jobEdit {
	return func(_ *cluster.Job, g *cluster.TaskGroup) {
		g.Networks = []cluster.Network{{ReservedPorts: []cluster.Port{{Label: "http", Value: port}}, DynamicPorts: []cluster.Port{{Label: "admin"}}}}
	}
}

func inProject(name string) jobEdit {
	return func(j *cluster.Job, _ *cluster.TaskGroup) {
		j.Meta = map[string]string{cluster.MetaComposeProject: name}
	}
}

func (c *testCluster) swapMeta(swap state.MetaSwap, err error) {
	c.Must(err)
	c.Commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
}

func (c *testCluster) storeRecord(name string, r project.Record) {
	c.swapMeta(vars.Put(c.Snapshot(), &vars.Record{Namespace: "default", Path: project.RecordPath(name), Sealed: []byte(r.Encode())}))
}

func (c *testCluster) predict(id cluster.ID, drain bool) api.NodeImpact {
	c.T.Helper()
	all, err := OfNode(c.T.Context(), c.input(), id, drain)
	if err != nil || len(all) != 1 {
		c.T.Fatalf("got %d predictions and error %v, want one", len(all), err)
	}
	return all[0]
}

// describe returns a line for each service.
func describe(impact api.NodeImpact) (lines []string) {
	for _, s := range impact.Services {
		line := fmt.Sprintf("%s %s %d/%d", s.Name, s.Outcome, s.RunningAfter, s.Running)
		if len(s.To) > 0 {
			line += " to " + strings.Join(s.To, ",")
		}
		if s.Delay > 0 {
			line += " after " + s.Delay.String()
		}
		for _, change := range s.Addresses {
			line += " " + change.From + ">" + change.To
		}
		lines = append(lines, strings.TrimSuffix(line+": "+s.Reason, ": "))
	}
	return lines
}

func (c *testCluster) addClaimed(name string, node cluster.ID, watchdog time.Duration) {
	c.AddShared(name, cluster.ShareClaim{NodeID: node, NodeName: fmt.Sprintf("%x", node[0]), Mode: cluster.ClaimSingleNode, Watchdog: watchdog})
}

func (c *testCluster) addImage(holders ...cluster.ImageHolder) jobEdit {
	c.swapMeta(c.Snapshot().PutImage(&cluster.PushedImage{Namespace: "default", Name: "docker.io/library/app:1", Holders: holders}))
	return func(_ *cluster.Job, g *cluster.TaskGroup) { g.Tasks[0].Config = map[string]any{"image": "app:1"} }
}

// Each case takes out node a.
func TestServiceOutcomes(t *testing.T) {
	for name, test := range map[string]struct {
		setUp func(*testCluster)
		drain bool
		want  []string
	}{
		"stateless services move, and the worst outcome comes first": {
			setUp: func(c *testCluster) {
				c.AddLocal("data", nodeA)
				c.run("api", "b")
				c.run("web", "ab", only("ac"))
				c.run("zone", "a", volume("data"))
			},
			want: []string{`zone stays-down 0/1: its volume "data" is on this node`, "web fails-over 2/2 to c", "api unaffected 1/1"},
		},
		"a configured host volume": {
			setUp: func(c *testCluster) {
				c.Register(nodeA, withHostVolume)
				c.run("db", "a", volume("disk"))
			},
			want: []string{`db stays-down 0/1: its volume "disk" is on this node`},
		},
		"jobs compete for capacity by priority": {
			setUp: func(c *testCluster) {
				c.run("filler", "bc", memory(3500))
				c.run("first", "a", memory(3000), priority(49), only("ab"))
				c.run("second", "a", memory(3000), only("ab"))
			},
			want: []string{"first stays-down 0/1: no other suitable node has enough free memory: it needs 3000 MB, and at most 1500 MB would be free",
				"second fails-over 1/1 to b", "filler unaffected 2/2"},
		},
		"preemption stops a service on another node": {
			setUp: func(c *testCluster) {
				c.swapMeta(c.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{PreemptionConfig: cluster.PreemptionConfig{ServiceSchedulerEnabled: true}}))
				c.Register(nodeB, func(n *cluster.Node) { n.Attributes[cluster.AttributePreemption] = "1" })
				c.run("low", "b", memory(6000), priority(10), only("b"))
				c.run("high", "a", memory(3000), priority(90), only("ab"))
				c.run("next", "a", memory(3000), priority(10), only("ab")) // fits once the victim has exited
			},
			want: []string{"low stays-down 0/1: a job with a higher priority would preempt it, and no other node can take it", "high fails-over 1/1 to b",
				"next fails-over 1/1 to b"},
		},
		"a static port moves, or is taken": {
			setUp: func(c *testCluster) {
				for i, id := range []cluster.ID{nodeA, nodeB} {
					c.Register(id, func(n *cluster.Node) {
						n.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Addresses: []cluster.NodeAddress{{Alias: "default", Address: fmt.Sprint("10.0.0.", i+1)}}}}
					})
				}
				c.run("one", "a", staticPort(8080), only("ab"))
				c.run("three", "abc", staticPort(80))
			},
			want: []string{"three degraded 2/3: no other node has its port 80 free", "one fails-over 1/1 to b 10.0.0.1:8080>10.0.0.2:8080"},
		},
		"constraints": {
			setUp: func(c *testCluster) {
				c.Register(nodeA, func(n *cluster.Node) { n.Meta = map[string]string{"disk": "ssd"} })
				c.run("apart", "abc", constraint("", cluster.OperandDistinctHosts, "true"))
				c.run("fast", "a", constraint("${meta.disk}", "=", "ssd"))
				c.run("pinned", "a", only("a"))
			},
			want: []string{"fast stays-down 0/1: no other node meets its constraint ${meta.disk} = ssd", "pinned stays-down 0/1: it is pinned to this node",
				"apart degraded 2/3: its allocations must run apart, and no other node is left for this one"},
		},
		"a device, a driver and a datacenter that only the node has": {
			setUp: func(c *testCluster) {
				c.Register(nodeA, func(n *cluster.Node) { n.Datacenter = "home" })
				for _, id := range []cluster.ID{nodeB, nodeC} {
					c.Register(id, func(n *cluster.Node) { n.Attributes[cluster.AttributeLimits] = "1" })
				}
				c.run("gpu", "a", func(_ *cluster.Job, g *cluster.TaskGroup) {
					g.Tasks[0].Resources.Devices = []cluster.RequestedDevice{{Name: "nvidia/gpu", Count: 1}}
				})
				c.run("home", "a", func(j *cluster.Job, _ *cluster.TaskGroup) { j.Datacenters = []string{"home"} })
				c.run("java", "a", func(_ *cluster.Job, g *cluster.TaskGroup) { g.Tasks[0].Driver = "java" })
			},
			want: []string{`gpu stays-down 0/1: no other node has its device "nvidia/gpu"`, "home stays-down 0/1: no other eligible node is in its datacenters",
				"java stays-down 0/1: no other node has its task driver"},
		},
		"disconnect blocks": {
			setUp: func(c *testCluster) {
				c.run("fenced", "a", only("ab"), disconnect(cluster.DisconnectStrategy{Replace: true, StopOnClientAfter: 500 * time.Second}))
				c.run("late", "a", disconnect(cluster.DisconnectStrategy{Replace: true, StopOnClientAfter: 12 * time.Hour}))
				c.run("patient", "a", only("ab"), disconnect(cluster.DisconnectStrategy{Replace: true, LostAfter: time.Minute}))
				c.run("unique", "a", disconnect(cluster.DisconnectStrategy{LostAfter: time.Minute}))
			},
			want: []string{"late stays-down 0/1: it is replaced only after its stop_on_client_after of 12h0m0s",
				"unique stays-down 0/1: it is configured never to be replaced (disconnect { replace = false })",
				"fenced fails-over 1/1 to b after 8m23s", "patient fails-over 1/1 to b"},
		},
		"system jobs are down only with their last allocation, and batch jobs, test restores and stopped jobs are left out": {
			setUp: func(c *testCluster) {
				c.run("agent", "abc", jobType(cluster.JobTypeSystem))
				c.run("proxy", "a", jobType(cluster.JobTypeSystem), only("a"))
				c.run("report", "a", jobType(cluster.JobTypeBatch), only("a"))
				c.run("db/backup-test-1", "a", only("a"), func(j *cluster.Job, _ *cluster.TaskGroup) { j.ParentID = "db" })
				c.run("unplaced", "", only("a"))
			},
			want: []string{"proxy stays-down 0/1: it is a system job, and runs on no other node", "agent unaffected 2/3"},
		},
		"an allocation that was lost often is replaced late": {
			setUp: func(c *testCluster) {
				c.run("web", "a", only("ab"))
				job := c.Snapshot().Job("default", "web")
				for range 10 {
					running := slices.IndexFunc(slices.Collect(c.Snapshot().AllocsByNode(nodeA)), func(a *cluster.Allocation) bool { return !a.Terminal() })
					old := slices.Collect(c.Snapshot().AllocsByNode(nodeA))[running].ID
					c.Commit(&state.CommitPlan{At: c.Now.UnixNano(), Seed: c.NewID(), Plan: cluster.Plan{Namespace: "default", JobID: "web",
						CreateIndex: job.CreateIndex, SnapshotIndex: c.Snapshot().Index(), Stops: []cluster.Stop{{ID: old, Lost: true}},
						Places: []cluster.Placement{{NodeID: nodeA, TaskGroup: "app", Previous: old}}}})
					c.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: c.Snapshot().Alloc(old).Details().NextAllocation, ClientStatus: cluster.ClientRunning}}})
				}
			},
			want: []string{"web fails-over 1/1 to b after 2m0s"},
		},
		"a paused scheduler": {
			setUp: func(c *testCluster) {
				c.run("web", "a")
				c.swapMeta(c.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{PauseEvalBroker: true}))
			},
			want: []string{"web stays-down 0/1: scheduling is paused"},
		},
		"the other nodes are down, or dead in gossip": {
			setUp: func(c *testCluster) {
				c.peers = nil
				c.run("web", "a")
				c.Down(nodeB)
				c.editMember(nodeC, func(m *cluster.Member) { m.State = cluster.MemberDead })
			},
			want: []string{"web stays-down 0/1: no other node is ready and eligible"},
		},
		"a single node": {
			setUp: func(c *testCluster) {
				c.peers = c.peers[:1]
				c.Commit(&state.DeleteNode{ID: nodeB})
				c.Commit(&state.DeleteNode{ID: nodeC})
				c.run("agent", "a", jobType(cluster.JobTypeSystem))
				c.run("web", "aa")
			},
			want: []string{"agent stays-down 0/1: there is no other node", "web stays-down 0/2: there is no other node"},
		},
		"replicated volumes fail over": {
			setUp: func(c *testCluster) {
				c.Add("data", nodeA, nodeC)
				c.Add("logs", nodeB, nodeA)
				c.run("db", "a", volume("data"))
				c.run("logger", "b", volume("logs"))
			},
			want: []string{"db fails-over 1/1 to c", "logger unaffected 1/1"},
		},
		"replicated volumes that cannot fail over": {
			setUp: func(c *testCluster) {
				for _, name := range []string{"behind", "both", "pinned"} {
					c.Add(name, nodeA, nodeB)
				}
				c.Exclude("behind")
				c.AddLocal("local", nodeA)
				c.run("behind", "a", volume("behind"))
				c.run("both", "a", volume("both"), volume("local"))
				c.run("pinned", "a", volume("pinned"), only("a"))
			},
			want: []string{`behind stays-down 0/1: the only current replica of its volume "behind" is on this node`,
				`both stays-down 0/1: its volume "local" is on this node`, "pinned stays-down 0/1: it is pinned to this node"},
		},
		"the secondary's node is full": {
			setUp: func(c *testCluster) {
				c.Add("data", nodeA, nodeB)
				c.run("filler", "b", memory(7900))
				c.run("db", "a", volume("data"))
			},
			want: []string{`db stays-down 0/1: no other suitable node has enough free memory: it needs 300 MB, and at most 100 MB would be free`, "filler unaffected 1/1"},
		},
		"a drain waits for the rebuild of a lost replica": {
			drain: true,
			setUp: func(c *testCluster) {
				c.Add("data", nodeA, nodeB)
				c.Down(nodeB)
				c.Exclude("data")
				c.run("db", "a", volume("data"))
			},
			want: []string{"db fails-over 1/1 to c after 10m0s"},
		},
		"a primary with a failed disk needs its peer": {
			setUp: func(c *testCluster) {
				c.Add("data", nodeB, nodeA)
				c.Edit("data", nodeB, func(r *cluster.Replica) { r.Status.Disk = cluster.DiskDetached })
				c.run("db", "b", volume("data"), only("b"))
			},
			want: []string{`db stays-down 0/1: the only current replica of its volume "data" is on this node`},
		},
		"a claim on a shared volume expires only with a watchdog": {
			setUp: func(c *testCluster) {
				c.addClaimed("kept", nodeA, 0)
				c.addClaimed("watched", nodeA, time.Minute)
				c.run("kept", "a", volume("kept"))
				c.run("watched", "a", volume("watched"), only("ac"))
			},
			want: []string{`kept stays-down 0/1: this node keeps its claim on the shared volume "kept" until an operator releases it`,
				"watched fails-over 1/1 to c after 1m2s"},
		},
		"the node is the file server": {
			setUp: func(c *testCluster) {
				c.Register(nodeA, func(n *cluster.Node) { n.Name = "nas" })
				c.addClaimed("media", nodeB, 0)
				c.run("player", "b", volume("media"))
			},
			want: []string{`player stays-down 0/1: this node is the file server of its volume "media"`},
		},
		"an image that only the node stores": {
			setUp: func(c *testCluster) {
				image := c.addImage(cluster.ImageHolder{NodeID: nodeA, Whole: true}, cluster.ImageHolder{NodeID: nodeB})
				c.run("cached", "ac", image, only("ac"))
				c.run("missing", "a", image, only("ab"))
			},
			want: []string{`missing stays-down 0/1: its image "app:1" is stored only on this node`, "cached fails-over 2/2 to c"},
		},
		"an image with a second copy": {
			setUp: func(c *testCluster) {
				c.run("web", "a", only("ab"), c.addImage(cluster.ImageHolder{NodeID: nodeA, Whole: true}, cluster.ImageHolder{NodeID: nodeC, Whole: true}))
			},
			want: []string{"web fails-over 1/1 to b"},
		},
		"depends_on is transitive, also through a migration, unless it is optional": {
			setUp: func(c *testCluster) {
				c.run("shop-db", "a", inProject("shop"), only("a"))
				c.run("shop-migrate", "", inProject("shop"), jobType(cluster.JobTypeBatch))
				for _, id := range []string{"shop-api", "shop-cache", "shop-proxy", "shop-stats"} {
					c.run(id, "b", inProject("shop"))
				}
				c.storeRecord("shop", project.Record{
					DependsOn: map[string][]string{"shop-api": {"shop-proxy"}, "shop-proxy": {"shop-cache", "shop-migrate"}, "shop-migrate": {"shop-db"},
						"shop-stats": {"shop-db"}},
					Dependencies: map[string][]project.Dependency{"shop-stats": {{Service: "db", Optional: true}}}})
			},
			want: []string{"shop/api stays-down 1/1: it depends on shop/proxy, which stays down", "shop/db stays-down 0/1: it is pinned to this node",
				"shop/proxy stays-down 1/1: it depends on shop/db, which stays down", "shop/cache unaffected 1/1", "shop/stats unaffected 1/1"},
		},
		"an upstream is down once all its providers are": {
			setUp: func(c *testCluster) {
				offers := func(name string) jobEdit {
					return func(_ *cluster.Job, g *cluster.TaskGroup) { g.Services = []cluster.Service{{Name: name}} }
				}
				calls := func(name string) jobEdit {
					return func(_ *cluster.Job, g *cluster.TaskGroup) {
						g.Services = []cluster.Service{{Name: "caller", Connect: &cluster.Connect{SidecarService: &cluster.SidecarService{
							Proxy: &cluster.SidecarProxy{Upstreams: []cluster.Upstream{{DestinationName: name, LocalBindPort: 1}}}}}}}
					}
				}
				c.run("blue", "a", offers("api"), only("a"))
				c.run("green", "b", offers("api"))
				c.run("db", "a", offers("db"), only("a"))
				c.run("front", "b", calls("api"))
				c.run("worker", "b", calls("db"))
			},
			want: []string{"blue stays-down 0/1: it is pinned to this node", "db stays-down 0/1: it is pinned to this node",
				"worker stays-down 1/1: it depends on db, which stays down", "front unaffected 1/1", "green unaffected 1/1"},
		},
		"without a quorum nothing fails over, and what needs the servers stops": {
			setUp: func(c *testCluster) {
				c.peers = c.peers[:2]
				c.Add("data", nodeB, nodeA)
				c.Add("logs", nodeB, nodeC)
				c.addClaimed("media", nodeB, time.Minute)
				c.run("db", "b", volume("data"))
				c.run("fenced", "b", disconnect(cluster.DisconnectStrategy{Replace: true, StopOnClientAfter: time.Minute}))
				c.run("logger", "b", volume("logs"))
				c.run("player", "b", volume("media"))
				c.run("web", "ab")
			},
			want: []string{`db stays-down 0/1: the servers lose their quorum, so its volume "data" cannot continue without the replica on this node`,
				"fenced stays-down 0/1: the servers lose their quorum, so its node stops it after its stop_on_client_after",
				`player stays-down 0/1: the servers lose their quorum, so its claim on the shared volume "media" expires`,
				"web degraded 1/2: the servers lose their quorum, so nothing is rescheduled", "logger unaffected 1/1"},
		},
		"a drain needs no quorum, image copy, expiry or fence": {
			drain: true,
			setUp: func(c *testCluster) {
				c.peers = c.peers[:1]
				c.Add("data", nodeA, nodeC)
				c.AddLocal("local", nodeA)
				c.addClaimed("media", nodeA, 0)
				c.run("agent", "abc", jobType(cluster.JobTypeSystem))
				c.run("db", "a", volume("data"))
				c.run("files", "a", volume("local"))
				c.run("player", "a", volume("media"), only("ab"))
				c.run("unique", "a", only("ab"), disconnect(cluster.DisconnectStrategy{StopOnClientAfter: time.Minute}))
				c.run("web", "a", only("ab"), c.addImage(cluster.ImageHolder{NodeID: nodeA, Whole: true}))
			},
			want: []string{`files stays-down 0/1: its volume "local" is on this node`, "db fails-over 1/1 to c", "player fails-over 1/1 to b",
				"unique fails-over 1/1 to b", "web fails-over 1/1 to b", "agent unaffected 2/3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t)
			test.setUp(c)
			var before, after bytes.Buffer
			c.Must(c.Snapshot().Persist(&before))
			got := c.predict(nodeA, test.drain)
			if lines := describe(got); !slices.Equal(lines, test.want) {
				t.Errorf("got:\n%s\nwant:\n%s", strings.Join(lines, "\n"), strings.Join(test.want, "\n"))
			}
			if want := strings.Contains(test.want[0], "stays-down"); got.Outage != want {
				t.Errorf("Outage = %v, want %v", got.Outage, want)
			}
			for _, s := range got.Services {
				if s.Reason != "" && s.DependsOn == "" && s.Remedy == "" {
					t.Errorf("%s has no remedy", s.Name)
				}
			}
			if c.Must(c.Snapshot().Persist(&after)); !bytes.Equal(before.Bytes(), after.Bytes()) {
				t.Error("the prediction has changed the state")
			}
		})
	}
}

func withHostVolume(n *cluster.Node) {
	cluster.HostVolume{Name: "disk", Path: "/srv"}.SetAttribute(n.Attributes)
}

func TestLostDataCountsOnlyBackupsElsewhere(t *testing.T) {
	c := newTestCluster(t)
	c.Register(nodeA, func(n *cluster.Node) {
		withHostVolume(n)
		n.AnonymousVolumes = []cluster.AnonymousVolume{{Namespace: "default", JobID: "cache", TaskGroup: "app", Path: "/data"}}
	})
	c.run("files", "aa", volume("disk"))
	c.run("wiki", "a", func(_ *cluster.Job, g *cluster.TaskGroup) {
		g.EphemeralDisk.Sticky = true
		g.Tasks[0].Config = map[string]any{"volumes": []any{"/var/run/docker.sock:/sock", "/srv/ro:/ro:ro", "local/x:/x", "/srv/wiki:/data"}}
	})
	c.Add("mirrored", nodeA, nodeB)
	c.Add("behind", nodeA, nodeB)
	c.Exclude("behind")
	c.AddShared("shared")
	c.AddLocal("other", nodeB)
	at := c.Now.Add(-time.Hour)
	for name, history := range map[string]*cluster.BackupHistory{
		"never":      nil,
		"bucket":     {NodeID: nodeA, Newest: &cluster.VolumeBackup{At: at.UnixNano()}},
		"same-node":  {NodeID: nodeA, Newest: &cluster.VolumeBackup{At: at.UnixNano(), Disk: cluster.BackupOnLocalDisk}},
		"moved":      {NodeID: nodeB, Newest: &cluster.VolumeBackup{At: at.UnixNano(), Disk: cluster.BackupOnVolumeDisk}},
		"orphaned":   {NodeID: cluster.ID{0xf}, Newest: &cluster.VolumeBackup{At: at.UnixNano(), Disk: cluster.BackupOnVolumeDisk}},
		"downloaded": {},
	} {
		v := &cluster.Volume{ID: c.NewID(), Namespace: "default", Name: name, NodeID: nodeA, State: cluster.VolumeReady, BackupHistory: history}
		if history != nil {
			v.Backup = &cluster.VolumeBackup{At: c.Now.UnixNano()}
		}
		c.Commit(&state.UpsertVolume{Volume: v})
	}
	var got []string
	for _, v := range c.predict(nodeA, false).Volumes {
		got = append(got, fmt.Sprintf("%s %v %s", v.Name, v.BackedUpAt.Equal(at), v.Reason))
	}
	want := []string{"/srv/wiki false it is a host path or Docker volume, which the cluster does not back up",
		"behind false it has no other current replica", "bucket true ", "cache.app[0]:/data false it is an anonymous volume, which is never backed up",
		"disk false it is a host_volume of the node's configuration, which the cluster does not back up",
		"downloaded false the cluster does not know where its last backup is stored", "moved true ", "never false ",
		"orphaned false its last backup is in a directory on a node that is down or was removed", "same-node false its last backup is in a directory on this node",
		"wiki.app[0]:/alloc/data false it is a sticky ephemeral disk, which the cluster does not back up"}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if lost := c.predict(nodeA, true).Volumes; lost != nil {
		t.Errorf("a drain loses %+v", lost)
	}
}

func TestQuorumAndIngress(t *testing.T) {
	ingress := func(address string, holds bool, faults ...cluster.NodeFault) func(*cluster.Member) {
		return func(m *cluster.Member) {
			m.Ingress, m.HoldsVirtualIP, m.Faults = netip.MustParseAddr(address), holds, faults
		}
	}
	dead := func(m *cluster.Member) { m.State = cluster.MemberDead }
	const two, lost = "2 of 3 voting servers would be left", "LOST 1 of 3 voting servers would be left, so nothing can be changed or rescheduled"
	const noIngress = "LOST no other node runs a working ingress, so 10.0.0.9 stops responding"
	for _, test := range []struct {
		a, b, c         func(*cluster.Member)
		drain           bool
		quorum, ingress string
	}{
		{quorum: two},
		{c: dead, quorum: lost},
		{c: func(m *cluster.Member) { m.Faults = []cluster.NodeFault{{Kind: cluster.FaultRaftLog}} }, quorum: lost},
		{a: ingress("10.0.0.9", false), quorum: two, ingress: noIngress},
		{a: ingress("10.0.0.1", false), b: ingress("10.0.0.2", false), c: ingress("10.0.0.3", false), quorum: two,
			ingress: "its address 10.0.0.1 stops responding, but the ingress also runs on nodes b and c"},
		{a: ingress("10.0.0.9", true), b: ingress("10.0.0.9", false), quorum: two, ingress: "the virtual IP 10.0.0.9 moves to node b"},
		{a: ingress("10.0.0.9", false), b: ingress("10.0.0.9", false), c: ingress("10.0.0.9", true), quorum: two, ingress: "the virtual IP 10.0.0.9 stays on node c"},
		{a: ingress("10.0.0.9", true), b: ingress("10.0.0.9", false, cluster.NodeFault{Kind: cluster.FaultVirtualIP}), quorum: two, ingress: noIngress},
		{a: ingress("10.0.0.9", false), c: dead, drain: true, quorum: "its server keeps running during a drain", ingress: "it keeps serving at 10.0.0.9 during a drain"},
	} {
		c := newTestCluster(t)
		for id, edit := range map[cluster.ID]func(*cluster.Member){nodeA: test.a, nodeB: test.b, nodeC: test.c} {
			if edit != nil {
				c.editMember(id, edit)
			}
		}
		text := func(i *api.ClusterImpact) string {
			switch {
			case i == nil:
				return ""
			case i.Lost:
				return "LOST " + i.Reason
			}
			return i.Reason
		}
		got := c.predict(nodeA, test.drain)
		if text(got.Quorum) != test.quorum || text(got.Ingress) != test.ingress || got.Outage != strings.Contains(test.quorum+test.ingress, "LOST") {
			t.Errorf("got quorum %q, ingress %q and outage %v; want %q and %q", text(got.Quorum), text(got.Ingress), got.Outage, test.quorum, test.ingress)
		}
	}
}

func TestAllNodesIncludeServersWithoutClientButNotDownNodes(t *testing.T) {
	c := newTestCluster(t)
	c.peers = nil
	c.addServer(cluster.ID{0x1})
	c.run("web", "a")
	c.Down(nodeC)
	all, err := OfAllNodes(t.Context(), c.input())
	c.Must(err)
	var got []string
	for _, one := range all {
		got = append(got, fmt.Sprint(one.Node, " ", one.Outage, " ", describe(one)))
	}
	if want := []string{"1 true [web unaffected 1/1]", "a false [web fails-over 1/1 to b]", "b false [web unaffected 1/1]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if down, err := OfNode(t.Context(), c.input(), nodeC, false); err != nil || len(down) != 0 {
		t.Errorf("a node that is down: %+v, %v; want an empty list", down, err)
	}
	if _, err := OfNode(t.Context(), c.input(), cluster.ID{0xf}, false); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("an unknown node: %v, want CodeNotFound", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := OfAllNodes(ctx, c.input()); !errors.Is(err, context.Canceled) {
		t.Errorf("with a canceled context: %v", err)
	}
}

func TestDrainMovesCompeteForCapacity(t *testing.T) {
	c := newTestCluster(t)
	c.Add("data", nodeA, nodeC)
	c.run("agent", "a", jobType(cluster.JobTypeSystem), only("a"))
	c.run("db", "a", volume("data"))
	c.run("filler", "b", memory(4000))
	c.run("first", "a", memory(3000), only("ab"), jobType(cluster.JobTypeBatch))
	c.run("second", "a", memory(3000), only("ab"))
	moves, err := DrainMoves(t.Context(), c.input(), c.Snapshot().Node(nodeA))
	c.Must(err)
	var got []string
	for _, m := range moves {
		got = append(got, fmt.Sprintf("%s %s>%s %v %s", m.JobID, m.From, m.To, m.Stays, m.Why))
	}
	want := []string{"agent a> false it runs on every node", "db a>c false ", "first a>b false ",
		"second a> true no other suitable node has enough free memory: it needs 3000 MB, and at most 1000 MB would be free"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// largeCluster returns nodes that run jobs of that many allocations each. Every tenth job has a local
// volume, and every tenth a replicated one, if it has one allocation.
func largeCluster(tb testing.TB, nodes, jobs, count int) Input {
	fork, ids := state.New().Snapshot().Fork(), uint32(0)
	commit := func(c state.Command) {
		if _, err := fork.Apply(c); err != nil {
			tb.Fatal(err)
		}
	}
	newID := func() cluster.ID { ids++; return cluster.IDFrom([16]byte{1}, ids) }
	var nodeIDs []cluster.ID
	for i := range nodes {
		n := &cluster.Node{ID: newID(), Name: fmt.Sprint("n", i), Datacenter: "dc1", NodePool: "default", Status: cluster.NodeStatusReady,
			Attributes: map[string]string{cluster.AttributeReplication: "8.4"}, Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}}
		n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 16000, 32000, 1<<20
		commit(&state.RegisterNode{Node: n})
		nodeIDs = append(nodeIDs, n.ID)
	}
	for i := range jobs {
		var on []cluster.ID
		for k := range count + 1 {
			on = append(on, nodeIDs[(i/10+i+k)%nodes])
		}
		job := newJob(fmt.Sprint("job", i), count)
		if count == 1 && i%10 < 2 {
			v := &cluster.Volume{ID: newID(), Namespace: "default", Name: job.ID, NodeID: on[0], State: cluster.VolumeReady}
			if i%10 == 1 {
				v.ReplicationSpec, v.Replication = &cluster.ReplicationSpec{Replicas: 2}, &cluster.Replication{Formatted: true, Minor: i, Primary: on[0]}
				for _, node := range on {
					v.Replication.Replicas = append(v.Replication.Replicas, cluster.Replica{ID: newID(), NodeID: node, State: cluster.ReplicaCurrent, Status: cluster.ReplicaStatus{
						DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate, PeerDisk: cluster.DiskUpToDate, Connection: cluster.ConnectionConnected}}})
				}
			}
			commit(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
			volume(v.Name)(job, &job.TaskGroups[0])
		}
		startJob(commit, fork.Snapshot, newID(), job, on[:count])
	}
	return inputOf(fork.Snapshot(), time.Unix(1000, 0))
}

func TestLargeClusterIsPredictedOnlyByNode(t *testing.T) {
	in := largeCluster(t, 100, 11, 91)
	if _, err := OfAllNodes(t.Context(), in); cluster.CodeOf(err) != cluster.CodeTooLarge || !strings.Contains(err.Error(), "`cluster node impact NODE`") {
		t.Errorf("all nodes: %v, want CodeTooLarge and the command for one node", err)
	}
	if one, err := OfNode(t.Context(), in, in.liveHosts()[0].id, false); err != nil || one[0].Services[0].Outcome != api.OutcomeFailsOver {
		t.Errorf("one node: %+v, %v; want a failover", one, err)
	}
}

func BenchmarkAllNodes(b *testing.B) {
	for _, size := range []struct{ nodes, jobs, count int }{{20, 100, 5}, {20, 500, 1}, {50, 400, 5}, {50, 2000, 1}} {
		b.Run(fmt.Sprintf("nodes=%d/jobs=%d/allocs=%d", size.nodes, size.jobs, size.jobs*size.count), func(b *testing.B) {
			in := largeCluster(b, size.nodes, size.jobs, size.count)
			for b.Loop() {
				if _, err := OfAllNodes(b.Context(), in); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

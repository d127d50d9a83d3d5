package unused

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

var nodeA, nodeB = replicastest.A, replicastest.B

// testCluster stores its variables unencrypted.
type testCluster struct {
	*replicastest.Cluster
	pushes int64
}

func openPlain(_ *state.Snapshot, r *vars.Record) (items map[string]string, _ error) {
	return items, json.Unmarshal(r.Sealed, &items)
}

func (c *testCluster) swap(swap state.MetaSwap, err error) {
	c.T.Helper()
	c.Must(err)
	c.Commit(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
}

func (c *testCluster) putVariable(path string, lock *vars.Lock, items map[string]string) {
	text, _ := json.Marshal(items)
	c.swap(vars.Put(c.Snapshot(), &vars.Record{Namespace: "default", Path: path, Lock: lock, Sealed: text}))
}

func (c *testCluster) putRecord(r project.Record) {
	c.putVariable("compose/shop", nil, map[string]string{project.RecordItem: r.Encode()})
}

func (c *testCluster) putLockedRecord(r project.Record) {
	c.putVariable("compose/shop", &vars.Lock{ID: "1"}, map[string]string{project.RecordItem: r.Encode()})
}

func (c *testCluster) putObject(kind, name string) {
	c.putVariable("kube/"+kind+"/"+name, nil, map[string]string{"format": "1", "state": `{"Project": "shop"}`, "object": `{"metadata": {"name": "` + name + `"}}`})
}

func newImage(name string) *cluster.PushedImage {
	return &cluster.PushedImage{Namespace: "default", Name: cluster.QualifyImageName(name), ID: name, Parts: []cluster.ImagePart{{Digest: name}}}
}

// push stores an image with a layer for each letter.
func (c *testCluster) push(name, layers string) {
	image := newImage(name)
	for _, layer := range layers {
		image.Parts = append(image.Parts, cluster.ImagePart{Digest: string(layer), Size: 1})
	}
	c.pushes++
	image.PushTime = c.pushes
	c.swap(c.Snapshot().PutImage(image))
}

// register stores a version of the job shop-web. The arguments are further JSON fields, each with its comma.
func (c *testCluster) register(job, group, task string) *cluster.Job {
	c.T.Helper()
	j, err := cluster.DecodeJob(fmt.Appendf(nil, `{%s "ID": "shop-web", "Namespace": "default",
		"TaskGroups": [{%s "Name": "app", "Tasks": [{%s "Name": "main", "Driver": "raw_exec"}]}]}`, job, group, task))
	c.Must(err)
	c.Commit(&state.RegisterJob{Job: j, Eval: new(j.NewEval(c.NewID(), cluster.TriggerJobRegister, c.Now))})
	return c.Snapshot().Job("default", j.ID)
}

const ofShop = `"Meta": {"compose_project": "shop"},`

func runs(image string) string { return fmt.Sprintf(`"Config": {"image": %q},`, image) }

func mounts(source string, perAlloc bool) string {
	return fmt.Sprintf(`"Volumes": {"v": {"Type": "host", "Source": %q, "PerAlloc": %t}},`, source, perAlloc)
}

func (c *testCluster) purge() {
	c.Commit(&state.DeregisterJob{Namespace: "default", ID: "shop-web", Purge: true})
}

func (c *testCluster) addAnonymous(namespace string, alloc cluster.ID) {
	c.Register(nodeA, func(n *cluster.Node) {
		n.AnonymousVolumes = []cluster.AnonymousVolume{{ID: c.NewID(), Namespace: namespace, JobID: "shop-web", TaskGroup: "app", Path: "/data", AllocID: alloc}}
	})
}

func (c *testCluster) addOldCopy(namespace string) {
	c.Register(nodeB, func(n *cluster.Node) {
		*n = *n.WithVolumeCopies([]cluster.Volume{{ID: c.NewID(), Namespace: namespace, Name: "data", HostPath: "/old"}})
	})
}

func (c *testCluster) editData(edit func(*cluster.Volume)) {
	c.AddLocal("data", nodeA)
	v := c.Volume("data")
	edit(v)
	c.Commit(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
}

// scenario prepares a cluster. want describes its list.
type scenario struct {
	want    string
	prepare func(*testCluster)
}

func runScenarios(t *testing.T, scenarios map[string]scenario) {
	for name, s := range scenarios {
		t.Run(name, func(t *testing.T) {
			c := &testCluster{Cluster: replicastest.New(t)}
			s.prepare(c)
			all, err := List(c.Snapshot(), openPlain, "default", func(api.Unused) bool { return true })
			c.Must(err)
			var got []string
			for _, item := range all {
				got = append(got, strings.TrimSuffix(fmt.Sprint(item.Kind, " ", item.Name, " ", item.Requires), " []"))
			}
			if got := strings.Join(got, ", "); got != s.want {
				t.Errorf("unused = %q, want %q", got, s.want)
			}
		})
	}
}

func TestImageIsListedOnlyIfNothingUsesIt(t *testing.T) {
	with := func(want string, prepare func(*testCluster)) scenario {
		return scenario{want, func(c *testCluster) {
			c.push("app:1", "ab")
			prepare(c)
		}}
	}
	pinned := project.Record{Images: map[string]project.Image{"app": {Reference: "app:1"}}, Node: nodeA}
	runScenarios(t, map[string]scenario{
		"another tag runs": with("image app:1", func(c *testCluster) { c.push("app:2", "abc"); c.register("", "", runs("app:2")) }),
		"stopped job":      with("", func(c *testCluster) { c.register(`"Stop": true,`, "", runs("docker.io/library/app:1")) }),
		"earlier version":  with("", func(c *testCluster) { c.register("", "", runs("app:1")); c.register("", "", runs("app:2")) }),
		"artifact":         with("", func(c *testCluster) { c.register("", "", `"Artifacts": [{"GetterSource": "image://app:1"}],`) }),
		"interpolated tag": with("image db:1", func(c *testCluster) { c.push("db:1", "x"); c.register("", "", runs("app:${NOMAD_META_tag}")) }),
		"purged job still runs": with("", func(c *testCluster) {
			c.Start(c.register("", "", runs("app:1")), nodeA, cluster.ClientRunning)
			c.purge()
		}),
		"pin of a project":       with("", func(c *testCluster) { c.putRecord(pinned); c.register(ofShop, "", "") }),
		"pin of an idle project": with("image app:1", func(c *testCluster) { c.putRecord(pinned) }),
		"being deployed":         with("", func(c *testCluster) { c.putLockedRecord(project.Record{Pushed: []string{"app:1"}}) }),
		"base image":             with("", func(c *testCluster) { c.push("web:1", "abc"); c.register("", "", runs("web:1")) }),
		"sibling":                with("image app:1", func(c *testCluster) { c.push("web:1", "ac"); c.register("", "", runs("web:1")) }),
		"removed service": with("image app:1", func(c *testCluster) {
			c.putRecord(project.Record{Pushed: []string{"app:1", "web:1"}})
			c.push("web:1", "ab")
			c.register(ofShop, "", runs("web:1"))
		}),
	})
}

func TestVolumeIsListedOnlyIfNothingUsesIt(t *testing.T) {
	with := func(name, want string, prepare func(*testCluster)) scenario {
		return scenario{want, func(c *testCluster) {
			c.AddLocal(name, nodeA)
			prepare(c)
		}}
	}
	own := project.Record{Volumes: []string{"data"}}
	runScenarios(t, map[string]scenario{
		"unused":           with("data", "volume data", func(c *testCluster) { c.register("", mounts("other", true), "") }),
		"replicated":       {"volume data", func(c *testCluster) { c.Add("data", nodeA, nodeB) }},
		"shared":           {"volume data", func(c *testCluster) { c.AddShared("data") }},
		"stopped job":      with("data", "", func(c *testCluster) { c.register(`"Stop": true,`, mounts("data", false), "") }),
		"earlier version":  with("data", "", func(c *testCluster) { c.register("", mounts("data", false), ""); c.register("", "", "") }),
		"beyond the count": with("data[7]", "", func(c *testCluster) { c.register("", mounts("data", true), "") }),
		"project has jobs": with("data", "", func(c *testCluster) { c.putRecord(own); c.register(ofShop, "", "") }),
		"project has settings": with("data", "", func(c *testCluster) {
			c.putRecord(own)
			c.Commit(&state.SetMeta{Key: metakey.ProjectPrefix + "default/shop", Value: []byte("{}")})
		}),
		"being deployed": with("data", "", func(c *testCluster) { c.putLockedRecord(own) }),
		"claim":          with("data[0]", "", func(c *testCluster) { c.putObject("persistentvolumeclaim", "data-0") }),
		"PersistentVolume": with("data", "", func(c *testCluster) {
			c.putObject("persistentvolume", "disk")
			c.putVariable("compose/"+cluster.VariablePath("kube.shop"), nil, map[string]string{project.RecordItem: own.Encode()})
		}),
		"node is down": with("data", "", func(c *testCluster) { c.Down(nodeA) }),
		"pending":      {"", func(c *testCluster) { c.editData(func(v *cluster.Volume) { v.State = cluster.VolumePending }) }},
		"moving": {"", func(c *testCluster) {
			c.editData(func(v *cluster.Volume) { v.Move = &cluster.VolumeMove{From: nodeA, To: nodeB} })
		}},
		"registered directory": {"", func(c *testCluster) { c.editData(func(v *cluster.Volume) { v.HostPath = "/srv/data" }) }},
		"registered share": {"", func(c *testCluster) {
			c.editData(func(v *cluster.Volume) {
				v.Share, v.Sharing = &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export"}, &cluster.Sharing{}
			})
		}},
	})
}

func TestDataOnNodesIsListedOnlyIfNothingNeedsIt(t *testing.T) {
	anonymous := func(want string, prepare func(*testCluster)) scenario {
		return scenario{want, func(c *testCluster) {
			c.addAnonymous("default", cluster.ID{})
			prepare(c)
		}}
	}
	oldCopy := func(want string, prepare func(*testCluster)) scenario {
		return scenario{want, func(c *testCluster) {
			c.addOldCopy("default")
			prepare(c)
		}}
	}
	runScenarios(t, map[string]scenario{
		"job is gone":    anonymous("anonymous-volume shop-web.app[0]:/data", func(*testCluster) {}),
		"job is stopped": anonymous("", func(c *testCluster) { c.register(`"Stop": true,`, "", "") }),
		"being deployed": anonymous("", func(c *testCluster) { c.putLockedRecord(project.Record{FeatureLevels: map[string]int{"shop-web": 1}}) }),
		"node is down":   anonymous("", func(c *testCluster) { c.Down(nodeA) }),
		"purged job still runs": {"", func(c *testCluster) {
			c.addAnonymous("default", c.Start(c.register("", "", ""), nodeA, cluster.ClientRunning))
			c.purge()
		}},
		"copy of a deleted volume":  oldCopy("old-copy data", func(*testCluster) {}),
		"copy of a replaced volume": oldCopy("old-copy data", func(c *testCluster) { c.AddLocal("data", nodeA); c.Submit("db", "a", "data") }),
		"only copy":                 oldCopy("", func(c *testCluster) { c.Submit("db", "a", "data") }),
		"replacement is lost":       oldCopy("", func(c *testCluster) { c.AddLocal("data", nodeA); c.Submit("db", "a", "data"); c.Down(nodeA) }),
		"copy's node is down":       oldCopy("", func(c *testCluster) { c.Down(nodeB) }),
		"other namespace":           {"", func(c *testCluster) { c.addOldCopy("prod"); c.addAnonymous("prod", cluster.ID{}) }},
	})
}

func TestRecordIsListedOnlyWithAllItsData(t *testing.T) {
	with := func(r project.Record, want string, prepare func(*testCluster)) scenario {
		return scenario{want, func(c *testCluster) {
			c.putRecord(r)
			prepare(c)
		}}
	}
	nothing := func(*testCluster) {}
	own := project.Record{Volumes: []string{"data"}, Paths: map[string]project.Path{"./data": {Storage: project.InVolume, Volume: "data"}}}
	anonymous, built := project.Record{FeatureLevels: map[string]int{"shop-web": 1}}, project.Record{Pushed: []string{"app:1"}}
	runScenarios(t, map[string]scenario{
		"volume is gone":   with(own, "project-record shop", nothing),
		"has jobs":         with(own, "", func(c *testCluster) { c.register(ofShop, "", "") }),
		"unused volume":    with(own, "volume data, project-record shop [volume]", func(c *testCluster) { c.AddLocal("data", nodeA) }),
		"used volume":      with(own, "", func(c *testCluster) { c.AddLocal("data", nodeA); c.Submit("db", "a", "data") }),
		"old copy":         with(own, "old-copy data, project-record shop [old-copy]", func(c *testCluster) { c.addOldCopy("default") }),
		"anonymous volume": with(anonymous, "", func(c *testCluster) { c.addAnonymous("default", cluster.ID{}); c.Down(nodeA) }),
		"unused image":     with(built, "image app:1, project-record shop [image]", func(c *testCluster) { c.push("app:1", "a") }),
		"used image":       with(built, "", func(c *testCluster) { c.push("app:1", "a"); c.register("", "", runs("app:1")) }),
		"host path":        with(project.Record{Node: nodeA}, "", nothing),
		"secrets":          with(project.Record{WithSecrets: []string{"shop-web"}}, "", nothing),
		"user's variable":  {"", func(c *testCluster) { c.putVariable("compose/notes", nil, map[string]string{"a": "b"}) }},
	})
}

func TestRecordIsForbiddenWithItsOwnVolume(t *testing.T) {
	c := &testCluster{Cluster: replicastest.New(t)}
	c.putRecord(project.Record{Volumes: []string{"data"}})
	c.AddLocal("data", nodeA)
	c.AddLocal("other", nodeA)
	for forbidden, want := range map[string]bool{"data": true, "other": false, "shop": true} {
		all, err := List(c.Snapshot(), openPlain, "default", func(item api.Unused) bool { return item.Name != forbidden })
		if c.Must(err); len(all) != 3 || all[2].Forbidden != want {
			t.Errorf("without %s: got %+v, want a record with Forbidden = %t", forbidden, all, want)
		}
	}
}

func TestUnreadableProjectPreventsRemovals(t *testing.T) {
	for path, items := range map[string]map[string]string{
		"compose/shop":                    {project.RecordItem: `{"Format": 99}`},
		"kube/persistentvolumeclaim/data": {"format": "99"},
	} {
		c := &testCluster{Cluster: replicastest.New(t)}
		for i := range MaxTags {
			c.push(fmt.Sprint("app:", i), "a")
		}
		c.putVariable(path, nil, items)
		if all, err := List(c.Snapshot(), openPlain, "default", func(api.Unused) bool { return true }); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("List = %d objects, %v; want an error about %s", len(all), err, path)
		}
		if old, err := ReplacedTag(c.Snapshot(), openPlain, newImage("app:new")); old != nil || err == nil {
			t.Errorf("%s: ReplacedTag = %v, %v; want an error", path, old, err)
		}
	}
}

func TestNewTagReplacesOnlyTheOldestUnusedOneAtTheLimit(t *testing.T) {
	c := &testCluster{Cluster: replicastest.New(t)}
	expect := func(pushed, want string) {
		t.Helper()
		old, err := ReplacedTag(c.Snapshot(), openPlain, newImage(pushed))
		if c.Must(err); (old == nil) != (want == "") || old != nil && old.ShortName() != want {
			t.Errorf("%s replaces %+v, want %q", pushed, old, want)
		}
	}
	c.push("db:1", "x")
	c.push("app:stable", "s")
	for i := MaxTags; i > 2; i-- {
		c.push(fmt.Sprint("app:", i), "a")
	}
	expect("app:new", "")
	c.push("app:1", "a")
	c.register("", "", runs(fmt.Sprint("app:", MaxTags)))
	expect("app:new", fmt.Sprint("app:", MaxTags-1))
	expect("app:1", "")
	expect("db:2", "")
}

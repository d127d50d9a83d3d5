package projects

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (w *world) guard(allow ...api.ProjectOptIn) *Guard {
	return &Guard{Scope: &Scope{Key: shop, Allow: allow}, Snapshot: w.store.Snapshot(), Open: w.keys.Open}
}

// expectOptIn checks that exactly one opt-in, or "" for none, allows something.
func (w *world) expectOptIn(what string, want api.ProjectOptIn, check func(*Guard) error) {
	w.t.Helper()
	others := slices.DeleteFunc(api.ProjectOptIns(), func(o api.ProjectOptIn) bool { return o == want })
	if err := check(w.guard(want)); err != nil {
		w.t.Errorf("%s with the opt-in %q: %v", what, want, err)
	}
	if err := check(w.guard(others...)); want != "" && (cluster.CodeOf(err) != cluster.CodeForbidden || !strings.Contains(err.Error(), "-allow "+string(want))) {
		w.t.Errorf("%s without the opt-in %s: %v", what, want, err)
	}
}

func TestOptionsThatReachTheHostNeedAnOptIn(t *testing.T) {
	w := newWorld(t)
	for options, want := range map[string]api.ProjectOptIn{
		`"privileged": false, "network_mode": "none", "cap_add": ["chown"], "security_opt": ["no-new-privileges:true"], "ipc_mode": "private"`: "",
		`"volumes": ["local/a:/a", "${NOMAD_SECRETS_DIR}/b:/b", "../alloc/c:/c", "/etc/localtime:/etc/localtime:ro"]`:                          "",
		`"mount": [{"type": "tmpfs", "target": "/t"}, {"type": "volume", "target": "/v"}, {"type": "bind", "source": "secrets/a"}]`:            "",

		`"privileged": true`:                                                           api.OptInPrivileged,
		`"Privileged": "${meta.x}"`:                                                    api.OptInPrivileged,
		`"an_option_of_a_later_version": 1`:                                            api.OptInPrivileged,
		`"volumes": ["/:/host:ro"]`:                                                    api.OptInHostPaths,
		`"volumes": ["local/../../..:/host"]`:                                          api.OptInHostPaths,
		`"volumes": ["${NOMAD_TASK_DIR}/../../x:/x"]`:                                  api.OptInHostPaths,
		`"volumes": ["${NOMAD_META_dir}:/x"]`:                                          api.OptInHostPaths,
		`"volumes": ["/etc/localtime:/x"]`:                                             api.OptInHostPaths,
		`"mount": {"Type": "bind", "Source": "/etc"}`:                                  api.OptInHostPaths,
		`"mounts": [{"type": "${x}", "source": "/etc"}]`:                               api.OptInHostPaths,
		`"logging": {"type": "syslog", "config": {"syslog-address": "unix:///run/x"}}`: api.OptInHostPaths,
		`"network_mode": "host"`:                                                       api.OptInHostNamespaces,
		`"network_mode": "container:db"`:                                               api.OptInHostNamespaces,
		`"pid_mode": "host"`:                                                           api.OptInHostNamespaces,
		`"userns_mode": "host"`:                                                        api.OptInHostNamespaces,
		`"devices": [{"host_path": "/dev/ttyUSB0"}]`:                                   api.OptInDevices,
		`"cap_add": ["NET_ADMIN"]`:                                                     api.OptInCapabilities,
		`"cap_add": "all"`:                                                             api.OptInCapabilities,
		`"security_opt": ["seccomp=unconfined"]`:                                       api.OptInSecurityOpt,
		`"runtime": "sysbox"`:                                                          api.OptInSecurityOpt,
		`"load": "images.tar"`:                                                         api.OptInOtherProjects,
		`"volume_driver": "local"`:                                                     api.OptInDriverOpts,
		`"mount": [{"type": "volume", "source": "others"}]`:                            api.OptInDriverOpts,
		`"mount": [{"volume_options": [{"driver_config": [{"options": {"device": "/"}}]}]}]`: api.OptInDriverOpts,
	} {
		job := newJob(t, shop, "web", `"Driver": "docker", "Config": {"image": "a", `+options+`}`, "")
		w.expectOptIn(options, want, func(g *Guard) error { return g.Job(job, false) })
	}
	for _, c := range []struct {
		task, group string
		want        api.ProjectOptIn
	}{
		{`"Driver": "raw_exec"`, "", api.OptInRawExec},
		{`"Driver": "exec"`, "", api.OptInExec},
		{`"Driver": "custom"`, "", api.OptInExec},
		{`"Driver": "containerd-driver", "Config": {"host_network": true}`, "", api.OptInHostNamespaces},
		{container("a"), `"Networks": [{"Mode": "bridge", "Macvlans": [{}]}],`, api.OptInMacvlan},
	} {
		job := newJob(t, shop, "web", c.task, c.group)
		w.expectOptIn(c.task+c.group, c.want, func(g *Guard) error { return g.Job(job, false) })
	}
}

func recordItems(r project.Record) map[string]string { return map[string]string{"record": r.Encode()} }

// The name of the other project starts with this one's, so that no prefix decides.
func TestAnotherProjectsDataNeedsAnOptIn(t *testing.T) {
	w := newWorld(t)
	w.submit(Key{"default", "shop-admin"}, "db", "hand-pushed:1")
	w.putVariable("compose/shop-admin", recordItems(project.Record{Volumes: []string{"shop-admin_data", "both"}, Pushed: []string{"admin:1"}, WithSecrets: []string{"shop-admin-gone"}}))
	w.putVariable("compose/shop", recordItems(project.Record{Volumes: []string{"shop_data", "both"}, Directories: map[string]project.NodeDirectory{"shop_dir": {}}}))
	w.putVariable("kube/secret/theirs", map[string]string{"state": `{"Project": "shop-admin"}`})
	w.putVariable("kube/secret/ours", map[string]string{"state": `{"Project": "shop"}`})
	w.putVariable("kube/secret/created", map[string]string{"state": `{"Project": ""}`})
	for _, name := range []string{"shop_data", "shop-admin_data", "by-hand"} {
		w.commit(&state.UpsertVolume{Volume: &cluster.Volume{ID: w.newID(), Namespace: "default", Name: name, NodeID: nodeID, State: cluster.VolumeReady}})
	}
	policy, err := acl.PutPolicy(w.store.Snapshot(), &cluster.ACLPolicy{Name: "backup", JobACL: &cluster.JobACL{JobID: "shop-backup"}})
	w.must(err)
	w.commit(&state.SwapMeta{Swaps: []state.MetaSwap{policy}})
	const others = api.OptInOtherProjects
	for source, want := range map[string]api.ProjectOptIn{"shop_data": "", "shop-admin_data": others, "by-hand": others, "later": others, "both": others, "shop_dir": api.OptInHostPaths} {
		job := newJob(t, shop, "web", container("a"), `"Volumes": {"v": {"Type": "host", "Source": "`+source+`"}},`)
		w.expectOptIn("volume "+source, want, func(g *Guard) error { return g.Job(job, false) })
	}
	for path, want := range map[string]api.ProjectOptIn{"projects/shop": "", "compose/shop/files": "", project.RecordPath("kube.shop"): "", "nomad/jobs/shop-web": "",
		"kube/secret/ours": "", "kube/secret/created": "", "kube/secret/theirs": others, "kube/parts/1": others, "projects/shop-admin": others,
		"compose/shop-admin": others, "nomad/jobs/shop-admin-db": others, "nomad/jobs/shop-admin-db/db": others, "nomad/jobs/shop-admin-gone": others} {
		w.expectOptIn("variable "+path, want, func(g *Guard) error { return g.Variable(path, false) })
	}
	for what, check := range map[string]func(*Guard) error{
		"the ID of a collected job": func(g *Guard) error { return g.Job(newJob(t, shop, "admin-gone", container("a"), ""), false) },
		"the ID in a bound policy":  func(g *Guard) error { return g.Job(newJob(t, shop, "backup", container("a"), ""), false) },
		"running their image":       func(g *Guard) error { return g.Job(newJob(t, shop, "web", container("admin:1"), ""), false) },
		"an interpolated image":     func(g *Guard) error { return g.Job(newJob(t, shop, "web", container("${NOMAD_META_x}"), ""), false) },
		"replacing a used image":    func(g *Guard) error { return g.Image("docker.io/library/hand-pushed:1", true) },
		"changing a created object": func(g *Guard) error { return g.Variable("kube/secret/created", true) },
		"claiming a volume": func(g *Guard) error {
			return g.Record("compose/shop", recordItems(project.Record{Volumes: []string{"by-hand"}}))
		},
		"claiming an image": func(g *Guard) error {
			return g.Record("compose/shop", recordItems(project.Record{Pushed: []string{"admin:1"}}))
		},
	} {
		w.expectOptIn(what, others, check)
	}
	w.expectOptIn("recording a new volume", "", func(g *Guard) error {
		return g.Record("compose/shop", recordItems(project.Record{Volumes: []string{"shop_data", "shop_new"}}))
	})
	all := w.guard(api.ProjectOptIns()...)
	for what, err := range map[string]error{
		"replacing their job": all.Job(newJob(t, shop, "admin-db", container("a"), ""), false),
		"a job of theirs":     all.Job(newJob(t, Key{"default", "blog"}, "web", container("a"), ""), false),
		"another namespace":   all.Job(newJob(t, Key{"prod", "shop"}, "web", container("a"), ""), false),
		"changing its values": all.Variable("projects/shop", true),
		"changing a record":   all.Variable("compose/shop-admin", true),
	} {
		if cluster.CodeOf(err) != cluster.CodeForbidden {
			t.Errorf("%s with all opt-ins: %v", what, err)
		}
	}
}

func TestOwnerExpiresByClusterTime(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, lag := range []time.Duration{year, 0} { // without the lag, a clock that was ahead has dated the token
		inWorld(t, func(w *world) {
			w.stop()
			w.clockLag = lag
			w.elect()
			created := time.Now().Add(year)
			token := cluster.ACLToken{AccessorID: "ada", Type: cluster.ACLTokenManagement, CreateTime: created, ExpirationTime: new(created.Add(time.Hour))}
			swaps, err := acl.PutToken(w.store.Snapshot(), acl.TokenRecord{ACLToken: token}, "secret")
			w.must(err)
			w.commit(&state.SwapMeta{Swaps: swaps})
			w.addShop()
			w.edit(shop, func(e *Edit) error { e.Owner = api.ProjectOwner{Name: "Ada", Token: "ada"}; return nil })
			w.push("c2")
			if lag == 0 {
				w.expectSync(api.SyncFailed, "its owner, Ada, has expired")
			} else if run := w.running(); run.Owner.Name != "Ada" {
				t.Errorf("the run has the owner %v", run.Owner)
			}
		})
	}
}

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func init() { credentialRounds = 1 }

// nas is the share of the class "nas".
var nas = &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/volumes"}

var errDenied = cluster.Errorf(cluster.CodeForbidden, "permission denied")

func (c *fakeClient) StorageClasses(context.Context, api.Query) ([]api.StorageClass, api.Meta, error) {
	if c.oldServers {
		return nil, api.Meta{}, api.ErrNoSharedVolumes
	}
	all := []api.StorageClass{{Name: "local"}, {Name: "replicated", CapacityBytes: 1e9}, {Name: "nas", Share: nas}}
	for i := range all {
		all[i].Default = all[i].Name == cmp.Or(c.defaultClass, "local")
	}
	return all, api.Meta{}, nil
}

func (c *fakeClient) Destinations(context.Context) ([]api.Destination, error) {
	if c.deployOnly {
		return nil, errDenied
	}
	return nil, nil
}

func (c *fakeClient) RegisterShare(ctx context.Context, v *cluster.Volume, credentials *api.ShareCredentials) (*api.VolumeResponse, error) {
	if c.deployOnly {
		return nil, errDenied
	}
	return c.provision(ctx, v, credentials)
}

// configureSharedLocked keeps the credentials among the volume's files, so that describe shows them.
func (c *fakeCluster) configureSharedLocked(request *cluster.Volume, credentials *api.ShareCredentials) {
	v := c.volumes[request.Name]
	if v.Failover = cmp.Or(request.Failover, v.Failover); len(request.RequestedCapabilities) > 0 {
		v.RequestedCapabilities = request.RequestedCapabilities
	}
	if request.Share != nil {
		v.Share, v.Sharing = request.Share, &cluster.Sharing{Revision: v.Sharing.Revision + 1}
	}
	if credentials != nil {
		v.files["account"] = credentials.Username + "/" + credentials.Password
	}
}

func (c *fakeCluster) usersLocked(volume string) (all []api.AllocListStub) {
	for _, j := range c.jobs {
		for _, a := range j.allocs {
			if a.isLive() && a.group().Volumes[volume] != nil {
				all = append(all, a.AllocListStub)
			}
		}
	}
	return all
}

// writtenElsewhereLocked reports whether another group keeps g from writing on the node.
func (c *fakeCluster) writtenElsewhereLocked(v *fakeVolume, g *cluster.TaskGroup, node cluster.ID) bool {
	return v.WriteModeOf(g, 0) == cluster.WritesOnNode && slices.ContainsFunc(c.usersLocked(v.Name), func(a api.AllocListStub) bool {
		return a.NodeID != node && a.TaskGroup != g.Name && v.WriteModeOf(c.findAllocLocked(a.ID).group(), 0) != cluster.WritesNothing
	})
}

const (
	smbOptions = `driver_opts: {type: cifs, device: //nas/shop, o: "username=ada,password=$PASSWORD,vers=3.0"}`
	nfsOptions = `driver_opts: {type: nfs, device: ":/shop", o: addr=nas}`
)

// withVolume returns a project whose service db writes to the volume data.
func withVolume(settings string) string {
	return "volumes: {data: {" + settings + "}}\nservices:\n  db: {image: app, volumes: [\"data:/data\"]}\n"
}

var smbFiles = []string{"compose.yaml", withVolume(smbOptions), ".env", "PASSWORD=hunter1"}

// deployed deploys files, and then writes changes.
func deployed(files []string, changes ...string) func(*fixture) {
	return func(f *fixture) {
		f.write(files...)
		f.must(f.newRun().up())
		f.write(changes...)
	}
}

func (f *fixture) deployOnlyRun() *testRun {
	r := f.newRun()
	r.connection.deployOnly = true
	return r
}

// refused checks that planning fails with the text, and without a secret.
func (f *fixture) refused(r *testRun, text string) {
	f.t.Helper()
	if _, err := r.plan(project.Request{}); !strings.Contains(fmt.Sprint(err), text) || strings.Contains(fmt.Sprint(err), "hunter") {
		f.t.Fatalf("error = %v, want %q and no secret", err, text)
	}
}

// upToDate checks that the run has nothing to write or to warn of.
func (f *fixture) upToDate(r *testRun) {
	f.t.Helper()
	plan, err := r.plan(project.Request{})
	if f.must(err); plan.Writes() || len(plan.Warnings) > 0 {
		f.t.Fatalf("plan = %s, want no write or warning", toJSON(f.t, plan))
	}
}

func (r *testRun) warned(text string) bool { return strings.Contains(fmt.Sprint(r.events), text) }

func TestDeployOnlyTokenNeedsAnOperatorForEachChangeOfAShare(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		register := func(password string, options ...string) {
			share := &cluster.Share{Type: cluster.ShareSMB, Server: "nas", Path: "/shop", Options: options}
			_, err := f.newRun().connection.RegisterShare(t.Context(), &cluster.Volume{Name: "shop_data", Share: share},
				&api.ShareCredentials{Username: "ada", Password: password})
			f.must(err)
			f.must(f.deployOnlyRun().up())
			f.upToDate(f.deployOnlyRun())
			f.upToDate(f.newRun())
		}
		const command = "cluster volume register -name shop_data -share smb://nas/shop"
		f.write(smbFiles...)
		f.refused(f.deployOnlyRun(), command)
		register("hunter1", "vers=3.0")
		f.write(".env", "PASSWORD=hunter2")
		f.refused(f.deployOnlyRun(), command)
		register("hunter2", "vers=3.0")
		f.write("compose.yaml", withVolume(strings.Replace(smbOptions, "3.0", "3.1.1", 1)))
		f.refused(f.deployOnlyRun(), "vers=3.1.1")
		register("hunter2", "vers=3.1.1")
		f.expect("shop-db.*starts=1", "!variable.*hunter")
		f.must(f.deployOnlyRun().down(DownRequest{Volumes: true}))
		f.expect("volume shop_data", "!compose/shop/")
	})
}

func TestRegisteredShareKeepsPasswordSecretAndFiles(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write(smbFiles...)
		r := f.newRun()
		f.must(r.up())
		if text := toJSON(t, []any{r.events, f.variables, f.jobs["shop-db"].versions}); strings.Contains(text, "hunter") {
			t.Errorf("events, variables and job = %s, want no password", text)
		}
		f.upToDate(f.deployOnlyRun())
		plan, err := f.newRun().PlanDown(t.Context(), DownRequest{Volumes: true})
		f.must(err)
		if got, want := plan.Confirmations[0].Question, "Unregister 1 volume (shop_data), whose files stay on the file server?"; got != want {
			t.Errorf("question = %q, want %q", got, want)
		}
	})
}

func TestPlanIsStaleIfItsShareHasChanged(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write(smbFiles...)
		plan, err := f.newRun().plan(project.Request{})
		f.must(err)
		f.write("compose.yaml", withVolume(strings.Replace(smbOptions, "//nas", "//other", 1)))
		wantError[*StaleError](t, f.newRun().apply(plan))
	})
}

func TestUpRefusesOtherStorage(t *testing.T) {
	for _, c := range []struct{ before, after, want string }{
		{"", nfsOptions, "it exists in class local, and its data is not that of nfs://nas/shop"},
		{"", "x-cluster: {class: nas}", "`cluster volume move -class nas shop_data`"},
		{"", "x-cluster: {failover: lease}", "apply only to a shared volume"},
		{"", "x-cluster: {class: replicated, size: 1GB}", "set x-cluster.replicas"},
		{"", "name: new, x-cluster: {class: absent}", `storage class "absent" not found`},
		{"x-cluster: {class: nas}", "x-cluster: {class: local}", "`cluster volume move -class local shop_data`"},
		{"x-cluster: {class: nas}", "x-cluster: {replicas: 2, size: 1GB}", "`cluster volume move -class local shop_data`"},
		{"x-cluster: {class: nas}", nfsOptions, "it exists in class nas"},
		{"x-cluster: {class: nas}", "x-cluster: {class: nas, access: single-node-writer}", `while job "shop-db" uses it`},
		{nfsOptions, "x-cluster: {class: nas}", "it exists in the share nfs://nas/shop"},
		{nfsOptions, strings.Replace(nfsOptions, "/shop", "/other", 1), `while job "shop-db" uses it`},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			deployed([]string{"compose.yaml", withVolume(c.before)}, "compose.yaml", withVolume(c.after))(f)
			f.refused(f.newRun(), c.want)
		})
	}
}

func TestAccessAndFailoverOfAShareNeedAnOperator(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		deployed([]string{"compose.yaml", withVolume(nfsOptions)},
			"compose.yaml", withVolume(nfsOptions+", x-cluster: {access: multi-node-multi-writer, failover: lease}"))(f)
		f.must(f.newRun().down(DownRequest{}))
		f.refused(f.deployOnlyRun(), "-access multi-node-multi-writer -failover lease")
		f.must(f.newRun().up())
		if v := f.volumes["shop_data"]; v.Failover != cluster.FailoverLease || v.WidestAccessMode() != project.MultiWriter {
			t.Errorf("volume = %+v, want the new settings", v.Volume)
		}
		f.upToDate(f.newRun())
		f.write("compose.yaml", withVolume(""))
		f.unreachable = true
		r := f.newRun()
		f.must(r.up())
		for _, text := range []string{"stays the share", "stays writable", "still fails over", "nfs://nas/shop is unreachable"} {
			if !r.warned(text) {
				t.Errorf("events = %v, want a warning with %q", r.events, text)
			}
		}
	})
}

func TestWritersOfSharedVolumeStartOnOneNode(t *testing.T) {
	const first = `
volumes: {data: {x-cluster: {class: nas}}, own: {}}
services:
  db: {image: app, volumes: ["data:/data"]}
  reader: {image: app, volumes: ["data:/data:ro"]}
  web: {image: app, depends_on: [db], `
	for name, web := range map[string]string{
		"constraint":   `volumes: ["data:/data"], x-cluster: {node: b}}`,
		"local volume": `volumes: ["data:/data", "own:/own"]}`,
		"host path":    `volumes: ["data:/data", "/srv:/srv"]}`,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.volumes["shop_own"] = &fakeVolume{cluster.Volume{ID: cluster.ID{1}, Name: "shop_own", NodeID: nodeB, State: cluster.VolumeReady}, map[string]string{}}
				f.write("compose.yaml", first+web)
				for range 2 { // with a new volume, and with an existing one
					f.must(f.newRun().up())
					f.expect("shop-db.*running on b", "shop-web.*running on b", "shop-reader.*running on a")
					if plan, err := f.newRun().plan(project.Request{}); err != nil || plan.Writes() {
						t.Fatalf("second plan = %s, %v; want no write", toJSON(t, plan), err)
					}
					f.must(f.newRun().down(DownRequest{}))
				}
			})
		})
	}
}

func TestWritersWithoutACommonNodeAreRefusedUnlessAllMayWrite(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const text = `
volumes: {data: {x-cluster: {class: nas%s}}}
services:
  db: {image: app, volumes: ["data:/data"], x-cluster: {node: a}}
  web: {image: app, volumes: ["data:/data"], x-cluster: {node: b}}`
		f.write("compose.yaml", fmt.Sprintf(text, ""))
		f.refused(f.newRun(), "so db, web need a common node")
		f.write("compose.yaml", fmt.Sprintf(text, ", access: multi-node-multi-writer"))
		f.must(f.newRun().up())
		f.expect("shop-db.*running on a", "shop-web.*running on b")
	})
}

func TestNewVolumesGetTheDefaultClass(t *testing.T) {
	for _, class := range []string{"nas", "replicated"} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.defaultClass = class
			f.write("state/rows", "seed", "compose.yaml", `
volumes: {data: {}, cache: {x-cluster: {replicas: 1}}}
services:
  db: {image: app, volumes: ["data:/data", "./state:/state", /anonymous, "cache:/cache"]}`)
			f.must(f.newRun().up())
			for name, v := range f.volumes {
				if want := map[bool]string{true: "local", false: class}[name == "shop_cache"]; v.StorageClass() != want {
					t.Errorf("volume %s has class %q, want %q", name, v.StorageClass(), want)
				}
			}
			f.expect(`rows:seed\+row`)
			f.upToDate(f.newRun())
		})
	}
}

func TestReaderOfExternalSharedVolumeRunsAnywhere(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		_, err := f.newRunOf(nil).connection.CreateVolume(t.Context(), &cluster.Volume{Name: "media", Class: "nas"})
		f.must(err)
		f.write("compose.yaml", `
volumes: {media: {external: true}}
services:
  db: {image: app, volumes: ["media:/m"], x-cluster: {node: b}}
  web: {image: app, volumes: ["media:/m:ro"], x-cluster: {node: a}}`)
		f.must(f.newRun().up())
		f.expect("shop-db.*running on b", "shop-web.*running on a")
	})
}

// engineSource translates as release 0.3.0 did: the volume is in Docker Engine, and the record does not say so.
type engineSource struct{ project.Source }

func (s engineSource) Translate(record project.Record) *project.Bundle {
	record.EngineVolumes = []string{"shop_data"}
	b := s.Source.Translate(record)
	b.Record.EngineVolumes, b.NativeVolumes = nil, nil
	return b
}

func TestDeployedProjectKeepsItsVolumeInDockerEngine(t *testing.T) {
	for _, options := range []string{nfsOptions, "driver_opts: {type: tmpfs, device: tmpfs}", "driver_opts: {type: none, device: /srv, o: rbind}"} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.write("compose.yaml", withVolume(options))
			old := f.newRun()
			old.in.Source = engineSource{old.in.Source}
			f.must(old.up())
			f.expect("!EngineVolumes|Shared")
			r := f.deployOnlyRun()
			f.must(r.up())
			if f.expect("shop-db.*starts=1", "!volume shop_data"); !r.warned("have this volume in Docker Engine") {
				t.Errorf("events = %v, want a warning", r.events)
			}

			f.must(f.newRun().down(DownRequest{}))
			f.oldServers = true
			plan, err := f.newRun().plan(project.Request{})
			if err != nil || len(plan.Record.EngineVolumes) != 1 {
				t.Fatalf("plan = %s, %v; want Docker Engine with old servers", toJSON(t, plan), err)
			}
			f.oldServers = false
			plan, err = f.newRun().plan(project.Request{})
			if err != nil || len(plan.Confirmations) != 1 || plan.Confirmations[0].Kind != project.ConfirmEngineVolume {
				t.Fatalf("plan = %s, %v; want a confirmation", toJSON(t, plan), err)
			}
			f.must(f.newRun().apply(plan))
			if names := engineVolumesOf(f.jobs["shop-db"].versions[0]); len(names) > 0 {
				t.Errorf("the job has %v in Docker Engine, want none", names)
			}
		})
	}
}

func TestOldServersRefuseOnlySharedVolumes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.oldServers = true
		for _, settings := range []string{nfsOptions, "x-cluster: {class: nas}"} {
			f.write("compose.yaml", withVolume(settings))
			f.refused(f.newRun(), "cluster upgrade")
		}
		f.write("compose.yaml", withVolume("x-cluster: {class: local}"))
		plan, err := f.newRun().plan(project.Request{})
		if err != nil || plan.Volumes[0].Class != "" {
			t.Fatalf("plan = %s, %v; want a request without a class", toJSON(t, plan), err)
		}
		f.must(f.newRun().apply(plan))
		f.expect("shop-db.*running")
	})
}

func TestVolumeErrorNamesVolumeOnce(t *testing.T) {
	for _, err := range []error{cluster.Errorf(cluster.CodeRejected, `create volume "data": no space`), errDenied} {
		if got := volumeError("create", "data", err).Error(); strings.Count(got, `create volume "data": `) != 1 {
			t.Errorf("error = %q, want one prefix", got)
		}
	}
}

package work

import (
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// engineDriver records its tasks, and takes five seconds to start the one named "pod".
type engineDriver struct {
	*fakeNetworks
	given *sync.Map // driver.Task by name
}

func (d engineDriver) Mounts() driver.Mounts {
	return driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: "/secrets"}
}

func (d engineDriver) Attaches() error { return nil }

func (d engineDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	d.given.Store(t.Name, t)
	if t.Name == "pod" && !timeutil.Sleep(ctx, 5*time.Second) {
		return ctx.Err()
	}
	return d.fakeNetworks.Start(ctx, t, notice)
}

// builtinDriver also puts tasks without a network_mode into the allocation's network.
type builtinDriver struct{ engineDriver }

func (builtinDriver) Secludes(_ string, config map[string]any) (map[string]int, bool) {
	return nil, config["network_mode"] == nil
}

// startContainerNode returns a node with container drivers, and a function that returns what the
// driver last received for a task.
func (e *testEnv) startContainerNode(builtin bool) (*fakeNetworks, func(name string) driver.Task) {
	given := new(sync.Map)
	n := e.startWithNetworks(func(c *Config) {
		engine := engineDriver{c.Networks.(*fakeNetworks), given}
		c.Drivers, c.OtherNames = map[string]driver.Driver{"docker": engine, "podman": engine, "exec": engine}, map[string]string{"podman": "docker"}
		if builtin {
			c.Drivers["docker"], c.Drivers["podman"] = builtinDriver{engine}, builtinDriver{engine}
		}
	})
	return n, func(name string) driver.Task {
		task, _ := given.Load(name)
		return task.(driver.Task)
	}
}

// podAlloc returns an allocation whose task "app" joins the network of "pod", which has this config.
func podAlloc(config map[string]any) *cluster.Allocation {
	return testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		tasks := j.TaskGroups[0].Tasks
		tasks[0].Driver, tasks[0].Config = "podman", map[string]any{"network_mode": "task:pod"}
		tasks[1].Driver, tasks[1].Config = "podman", config
	}, "app", "pod")
}

func (e *testEnv) startedNames() (names []string) {
	for _, id := range e.started() {
		names = append(names, strings.Split(id, "/")[1])
	}
	return names
}

func TestTaskFollowsTheOwnerOfItsEngineNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n, given := w.startContainerNode(false)
		defer n.stop()
		a := w.putAlloc(podAlloc(map[string]any{}), nil)
		sleep(20 * time.Second)
		if mode := given("app").Config["network_mode"]; mode != "container:pod-"+a.ID.String() {
			t.Errorf("the network mode is %v, want the pod's container", mode)
		}
		w.exitProcess(given("pod").ID, driver.Exit{Code: 1})
		sleep(time.Minute)
		if got := w.startedNames(); !slices.Equal(got, []string{"pod", "app", "pod", "app"}) {
			t.Errorf("tasks started in the order %v, want pod, app, pod, app", got)
		}
	})
}

func TestJoinedAllocNetworkOutlivesItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n, given := w.startContainerNode(true)
		defer n.stop()
		a := w.putAlloc(podAlloc(map[string]any{"hostname": "pod", "static_mac": "02:00:00:00:00:01"}), nil)
		sleep(20 * time.Second)
		if app := given("app"); app.Config["network_mode"] != nil || app.Config["hostname"] != "pod" || app.Network.Namespace == "" || app.Network != given("pod").Network {
			t.Errorf("the task has the config %v and the network %+v, want the pod's hostname and namespace", app.Config, app.Network)
		}
		if mac := n.specs[a.ID].MAC; mac != "02:00:00:00:00:01" {
			t.Errorf("the network has the MAC address %q, want 02:00:00:00:00:01", mac)
		}
		w.exitProcess(given("pod").ID, driver.Exit{Code: 1})
		sleep(time.Minute)
		if got := w.startedNames(); !slices.Equal(got, []string{"app", "pod", "pod"}) {
			t.Errorf("tasks started in the order %v, want app, pod, pod", got)
		}
	})
}

func TestDNSBlockAppliesOnTheHostNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n, given := w.startContainerNode(false)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			g := &j.TaskGroups[0]
			g.Networks = []cluster.Network{{DNS: &cluster.DNSConfig{Servers: []string{"192.0.2.5${NOMAD_ALLOC_INDEX}"}}}}
			g.Tasks[0].Driver, g.Tasks[1].Driver = "docker", "exec"
		}, "container", "process"), nil)
		sleep(5 * time.Second)
		if dns := given("container").DNS; dns == nil || !slices.Equal(dns.Servers, []string{"192.0.2.50"}) {
			t.Errorf("the container has the DNS settings %+v, want server 192.0.2.50", dns)
		}
		file := given("process").Network.Resolv
		if text, err := os.ReadFile(file); !strings.HasSuffix(string(text), "nameserver 192.0.2.50\n") {
			t.Errorf("the resolv.conf of the process is %q, %v; want nameserver 192.0.2.50", text, err)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s outlives the allocation", file)
		}
	})
}

func TestDriverAliasPublishesVolumeSupport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n, _ := w.startContainerNode(false)
		defer n.stop()
		sleep(5 * time.Second)
		all := w.registrations()
		if node := all[len(all)-1]; !node.MountsVolumes("podman") || node.Attributes["driver.podman.host_volumes"] == "" {
			t.Errorf("the node has the attributes %v, want volume support for podman", node.Attributes)
		}
	})
}

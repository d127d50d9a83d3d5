package work

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// fakeNetworks implements Networks and the driver's network methods.
type fakeNetworks struct {
	*testAgent
	mu             sync.Mutex
	specs          map[cluster.ID]network.Spec
	driverNetworks map[cluster.ID]driver.Network // the driver's state per allocation
	taskNetworks   map[string]driver.Network     // by task name
	hostsFiles     map[string]string             // their content at the start, by task name
	offers         []cluster.Endpoint            // declared for network policy
	joinErr        error
	joinDelay      time.Duration // how long Join takes
}

func (n *fakeNetworks) Join(_ context.Context, s network.Spec) (network.Network, error) {
	sleep(n.joinDelay)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.joinErr != nil {
		return network.Network{}, n.joinErr
	}
	n.specs[s.Alloc] = s
	made := network.Network{Namespace: "/net/" + s.Alloc.Short()}
	if !s.Closed {
		made.Addresses = []netip.Addr{netip.MustParseAddr("10.200.0.7"), netip.MustParseAddr("fd00::7")}
	}
	return made, nil
}

func (n *fakeNetworks) Offers(alloc cluster.ID, endpoints []cluster.Endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.offers = append(n.offers, endpoints...)
}

func (n *fakeNetworks) Leave(_ context.Context, alloc cluster.ID) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.specs, alloc)
	return nil
}

func (n *fakeNetworks) Known(known func(cluster.ID) bool) {
	for _, id := range n.joined() {
		if !known(id) {
			_ = n.Leave(context.Background(), id)
		}
	}
}

func (n *fakeNetworks) joined() (all []cluster.ID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id := range n.specs {
		all = append(all, id)
	}
	return all
}

func (n *fakeNetworks) Networks() error { return nil }

func (n *fakeNetworks) Disband(_ context.Context, alloc cluster.ID) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.driverNetworks, alloc)
	return nil
}

func (n *fakeNetworks) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	n.mu.Lock()
	n.taskNetworks[t.Name], n.driverNetworks[t.AllocID] = t.Network, t.Network
	text, _ := os.ReadFile(t.Network.Hosts)
	n.hostsFiles[t.Name] = string(text)
	n.mu.Unlock()
	return n.testAgent.Start(ctx, t, notice)
}

// startWithNetworks starts an agent that supports bridge networking.
func (e *testEnv) startWithNetworks(changes ...func(*Config)) *fakeNetworks {
	all := &fakeNetworks{specs: map[cluster.ID]network.Spec{}, driverNetworks: map[cluster.ID]driver.Network{}, taskNetworks: map[string]driver.Network{}, hostsFiles: map[string]string{}}
	e.start(0, func(c *Config) {
		all.testAgent = c.Control.(*testAgent)
		c.Networks, c.Drivers = all, map[string]driver.Driver{"fake": all}
		c.Resolvers = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr(network.Gateway)} }
		for _, change := range changes {
			change(c)
		}
	})
	return all
}

func withNetworkMode(mode string) func(*cluster.Job) {
	return func(j *cluster.Job) {
		j.TaskGroups[0].Networks = []cluster.Network{{Mode: mode, Hostname: "web-${NOMAD_ALLOC_INDEX}", DNS: &cluster.DNSConfig{Searches: []string{"example.test"}},
			DynamicPorts: []cluster.Port{{Label: "http", To: 8080}, {Label: "same"}}}}
	}
}

// All tasks share one network, which is created before the first and removed after the last.
func TestAllocNetworkLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithNetworks()
		defer n.stop()
		a := testAlloc(1, "service", withNetworkMode(cluster.NetworkBridge), "a", "b")
		a.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20001, To: 8080}, {Label: "same", Value: 20002}}
		a = w.putAlloc(a, func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		spec := n.specs[a.ID]
		if want := []network.Port{{Port: 20001, To: 8080}, {Port: 20002, To: 20002}}; spec.Closed || !slices.Equal(spec.Ports, want) {
			t.Errorf("network spec = %+v, want it open with ports %v", spec, want)
		}
		for _, task := range []string{"a", "b"} {
			got := n.taskNetworks[task]
			if got.Namespace != "/net/"+a.ID.Short() || got.Hostname != "web-0" {
				t.Errorf("network of task %s = %+v, want the allocation's namespace and hostname web-0", task, got)
			}
			if hosts := n.hostsFiles[task]; !strings.Contains(hosts, "\n10.200.0.7 web-0\nfd00::7 web-0\n") || !strings.HasPrefix(hosts, "127.0.0.1 localhost\n") {
				t.Errorf("the hosts file of task %s is %q, want localhost and both addresses of web-0", task, hosts)
			}
			if text, err := os.ReadFile(got.Resolv); err != nil || string(text) != "nameserver 169.254.1.1\nsearch example.test\n" {
				t.Errorf("resolv.conf of task %s = %q, %v; want 169.254.1.1 and example.test", task, text, err)
			}
		}
		status := w.alloc(a.ID).NetworkStatus
		if status == nil || status.Address != "10.200.0.7" || status.AddressIPv6 != "fd00::7" || status.InterfaceName != "eth0" {
			t.Errorf("reported network = %+v, want 10.200.0.7 and fd00::7 on eth0", status)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(10 * time.Second)
		if len(n.joined()) != 0 || len(n.driverNetworks) != 0 {
			t.Errorf("the network was not removed: %v, %v", n.specs, n.driverNetworks)
		}
		if _, err := os.Stat(n.taskNetworks["a"].Hosts); !os.IsNotExist(err) {
			t.Errorf("the hosts file was not removed: %v", err)
		}
	})
}

// A network that cannot be created fails the start, which is retried.
func TestNetworkSetupIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithNetworks()
		defer n.stop()
		n.joinErr = context.DeadlineExceeded
		a := w.putAlloc(testAlloc(1, "service", withNetworkMode(cluster.NetworkNone), "a"), func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		if len(w.running()) != 0 {
			t.Error("a task runs without its network")
		}
		n.mu.Lock()
		n.joinErr = nil
		n.mu.Unlock()
		sleep(time.Minute)
		if spec := n.specs[a.ID]; len(w.running()) != 1 || !spec.Closed {
			t.Errorf("running %v in network %+v, want 1 task in a closed network", w.running(), spec)
		}
	})
}

// A new check path is served without a restart, and a network that is recreated during the stop is
// removed.
func TestNetworkFollowsInPlaceUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithNetworks()
		defer n.stop()
		a := testAlloc(1, "service", withNetworkMode(cluster.NetworkBridge), "a")
		a.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20001, To: 8080}, {Label: "same", Value: 20002}}
		settings := func(path string) func(*cluster.Allocation) {
			return func(a *cluster.Allocation) {
				job := *a.Job
				job.Version++
				job.TaskGroups = slices.Clone(job.TaskGroups)
				job.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Connect: &cluster.Connect{SidecarService: &cluster.SidecarService{}},
					Checks: []cluster.Check{{Type: cluster.CheckHTTP, Path: path, PortLabel: "same", Expose: true, Interval: time.Minute, Timeout: time.Second}}}}
				a.Job = &job
			}
		}
		a = w.putAlloc(a, settings("/old"))
		sleep(3 * time.Second)
		n.joinDelay = time.Minute
		a = w.putAlloc(a, settings("/new"))
		sleep(2 * time.Minute)
		n.mu.Lock()
		served := n.specs[a.ID].Exposed
		n.mu.Unlock()
		if len(served) != 1 || served[0].Path != "/new" || len(w.started()) != 1 {
			t.Errorf("paths are %v after the starts %v, want only /new and 1 start", served, w.started())
		}
		other := testAlloc(2, "service", withNetworkMode(cluster.NetworkBridge), "a")
		other.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20003, To: 8080}, {Label: "same", Value: 20004}}
		other = w.putAlloc(other, settings("/old"))
		sleep(time.Second) // its network is being set up for the first time
		other = w.putAlloc(other, settings("/new"))
		sleep(3 * time.Minute)
		n.mu.Lock()
		served = n.specs[other.ID].Exposed
		n.mu.Unlock()
		if len(served) != 1 || served[0].Path != "/new" {
			t.Errorf("paths after an update during the first start = %v, want only /new", served)
		}
		w.putAlloc(other, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		a = w.putAlloc(a, settings("/newest"))
		sleep(time.Second)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(5 * time.Minute)
		if all := n.joined(); len(all) != 0 {
			t.Errorf("remaining networks = %v, want none", all)
		}
	})
}

// An in-place update, which can add a network policy, reaches the network after a failure, also if the
// agent restarts meanwhile.
func TestNetworkUpdateIsRetried(t *testing.T) {
	for name, restarts := range map[string]bool{"same agent": false, "next agent": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				n := w.startWithNetworks()
				defer func() { n.stop() }()
				failJoin := func(err error) {
					n.mu.Lock()
					defer n.mu.Unlock()
					n.joinErr = err
				}
				version := func(label string) *cluster.Allocation {
					return testAlloc(1, "service", func(j *cluster.Job) {
						j.TaskGroups[0].Networks = []cluster.Network{{Mode: cluster.NetworkBridge, Attachments: []cluster.NetworkAttachment{{Name: "shop"}}}}
						j.TaskGroups[0].Labels = map[string]string{"tier": label}
					}, "a")
				}
				a := w.putAlloc(version("old"), nil)
				sleep(3 * time.Second)
				failJoin(context.DeadlineExceeded)
				w.putAlloc(a, func(a *cluster.Allocation) {
					a.Job = version("new").Job
					a.Job.Version++
				})
				sleep(3 * time.Second)
				if restarts {
					n.stop()
					n = w.startWithNetworks()
				}
				failJoin(nil)
				sleep(time.Minute)
				n.mu.Lock()
				defer n.mu.Unlock()
				if m := n.specs[a.ID].Membership; m == nil || m.Labels["tier"] != "new" || len(w.started()) != 1 {
					t.Errorf("the network has %+v after the starts %v, want the new label and 1 start", m, w.started())
				}
				if n.node.runner(a.ID).record().NetworkOutdated {
					t.Error("the next agent would update the network again")
				}
			})
		})
	}
}

func TestLineBreakInMetaFailsTask(t *testing.T) {
	const reference = "${NOMAD_META_name}"
	for name, network := range map[string]cluster.Network{
		"hostname": {Hostname: reference},
		"servers":  {DNS: &cluster.DNSConfig{Servers: []string{reference}}},
		"searches": {DNS: &cluster.DNSConfig{Searches: []string{reference}}},
		"options":  {DNS: &cluster.DNSConfig{Options: []string{reference}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				n := w.startWithNetworks()
				defer n.stop()
				network.Mode = cluster.NetworkBridge
				a := w.putAlloc(testAlloc(1, "batch", func(j *cluster.Job) {
					j.Meta = map[string]string{"name": "a\n192.0.2.9 db"}
					j.TaskGroups[0].Networks = []cluster.Network{network}
				}, "web"), nil)
				sleep(3 * time.Second)
				if state := taskState(t, w.alloc(a.ID), "web"); len(w.started()) != 0 || !state.Failed {
					t.Errorf("starts = %v, want none and a failed task; events: %s", w.started(), eventTypes(state))
				}
			})
		})
	}
}

// slowDNSNetworks learns the service names after five seconds.
type slowDNSNetworks struct{ *fakeNetworks }

func (slowDNSNetworks) HostDNS() cluster.DNSConfig {
	return cluster.DNSConfig{Searches: []string{"home.lan", "corp.test"}, Options: []string{"ndots:2"}}
}

func (slowDNSNetworks) AwaitServiceNames(context.Context, uint64) { time.Sleep(5 * time.Second) }

func TestTasksWaitForNamesAndInheritHostDNS(t *testing.T) {
	for want, dns := range map[string]*cluster.DNSConfig{
		"search home.lan corp.test\noptions ndots:2\n":                       nil,
		"nameserver 192.0.2.53\nsearch home.lan corp.test\noptions rotate\n": {Servers: []string{"192.0.2.53"}, Options: []string{"rotate"}},
		"search example.test\noptions ndots:2\n":                             {Searches: []string{"example.test"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.startWithNetworks(func(c *Config) { c.Networks, c.Resolvers = slowDNSNetworks{c.Networks.(*fakeNetworks)}, nil })
			defer n.stop()
			w.putAlloc(testAlloc(1, "service", func(j *cluster.Job) {
				j.TaskGroups[0].Networks = []cluster.Network{{Mode: cluster.NetworkBridge, DNS: dns}}
			}, "a"), func(*cluster.Allocation) {})
			if sleep(3 * time.Second); len(w.started()) != 0 {
				t.Error("the task started before the service names were known")
			}
			sleep(5 * time.Second)
			if text, err := os.ReadFile(n.taskNetworks["a"].Resolv); string(text) != want {
				t.Errorf("resolv.conf is %q (%v), want %q", text, err, want)
			}
		})
	}
}

func TestDefaultHostNameIsNotANumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.startWithNetworks()
		defer n.stop()
		a := testAlloc(1, "service", func(j *cluster.Job) { j.TaskGroups[0].Networks = []cluster.Network{{Mode: cluster.NetworkBridge}} }, "a")
		a = w.putAlloc(a, func(*cluster.Allocation) {})
		sleep(3 * time.Second)
		if _, err := strconv.Atoi(a.ID.Short()); err != nil {
			t.Fatalf("the test needs a short ID of digits: %v", err)
		}
		want := "a" + a.ID.Short()
		if got := n.taskNetworks["a"].Hostname; got != want || !strings.Contains(n.hostsFiles["a"], "10.200.0.7 "+want+"\n") {
			t.Errorf("host name = %q with the hosts file %q, want %s in both", got, n.hostsFiles["a"], want)
		}
	})
}

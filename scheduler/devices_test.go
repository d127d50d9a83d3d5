package scheduler

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestMemoryMaxNeedsOversubscription(t *testing.T) {
	for _, on := range []bool{true, false} {
		w := newClusterSim()
		w.addNode([]string{"n1"})
		w.setJob("service / web count=1")
		task := &w.job.TaskGroups[0].Tasks[0]
		task.Resources.MemoryMaxMB = 1024
		in := w.input(w.newEval())
		in.Config.MemoryOversubscriptionEnabled = on
		plan := Schedule(in)
		var want []cluster.Grant
		if on {
			want = []cluster.Grant{{Task: task.Name, MemoryMaxMB: 1024}}
		}
		if len(plan.Places) != 1 || !reflect.DeepEqual(plan.Places[0].Grants, want) {
			t.Errorf("oversubscription %v: placements = %+v, want 1 with grants %+v", on, plan.Places, want)
		}
	}
}

func TestAlgorithm(t *testing.T) {
	for algorithm, want := range map[string]int{"": 1, cluster.AlgorithmBinpack: 1, cluster.AlgorithmSpread: 3} {
		w := newClusterSim()
		for _, name := range []string{"n1", "n2", "n3"} {
			w.addNode([]string{name})
		}
		w.setJob("batch / web count=3") // job anti-affinity is weak, but applies
		in := w.input(w.newEval())
		in.Config.SchedulerAlgorithm = algorithm
		in.Nodes[1].Used = cluster.Capacity{CPU: 2000, MemoryMB: 2000}
		plan := Schedule(in)
		if len(plan.Places) != 3 {
			t.Fatalf("%q: %+v, want 3 placements", algorithm, plan.Places)
		}
		first := plan.Places[0].NodeID
		if full := first == in.Nodes[1].ID; full != (want == 1) {
			t.Errorf("%q: the first is placed on the fuller node: %v, want %v", algorithm, full, want == 1)
		}
	}
}

// A lost allocation is run again unless it has used up its max_run_duration, which its node
// enforces even while disconnected.
func TestLostAllocationPastMaxRunDurationIsNotRerun(t *testing.T) {
	for _, c := range []struct {
		limit  time.Duration
		places int
	}{{0, 1}, {time.Hour, 1}, {time.Minute, 0}} {
		w := newClusterSim()
		w.addNode([]string{"n1"})
		w.setJob("batch / web count=1")
		w.job.TaskGroups[0].MaxRunDuration = c.limit
		in := w.input(w.newEval())
		in.Allocs = []*cluster.Allocation{{ID: cluster.ID{1}, NodeID: cluster.ID{9}, Job: w.job, TaskGroup: "web", ClientStatus: cluster.ClientRunning, CreateTime: in.Now.Add(-10 * time.Minute).UnixNano()}}
		plan := Schedule(in)
		if len(plan.Places) != c.places || len(plan.Stops) != 1 || !plan.Stops[0].Lost {
			t.Errorf("max_run_duration = %s: %+v, %+v; want %d placements and 1 lost", c.limit, plan.Places, plan.Stops, c.places)
		}
	}
}

// newDeviceSim returns a cluster whose nodes have four cores on two NUMA nodes, and two GPUs on the
// second.
func newDeviceSim(nodes ...string) *clusterSim {
	w := newClusterSim()
	for _, name := range nodes {
		w.addNode([]string{name})
		n := w.nodes[len(w.nodes)-1]
		n.NodeResources.Cpu.TotalCpuCores, n.NodeResources.Cpu.ReservableCpuCores = 4, []int{0, 1, 2, 3}
		n.Attributes[cluster.AttributeLimits], n.Attributes[cluster.AttributeNUMACores] = "1", "0-1;2-3"
		(&cluster.Device{Vendor: "nvidia", Type: "gpu", Name: "T4", Instances: []cluster.DeviceInstance{{ID: "a", Board: 1}, {ID: "b", Board: 1}},
			Attributes: map[string]string{"memory": "16 GiB"}}).SetAttribute(n.Attributes)
	}
	return w
}

func TestCoresAndDevicesAreCounted(t *testing.T) {
	gpu := func(count int) []cluster.RequestedDevice {
		return []cluster.RequestedDevice{{Name: "nvidia/gpu", Count: count}}
	}
	for _, c := range []struct {
		name   string
		asks   cluster.Resources
		count  string
		places []string // what each allocation was assigned
		lack   string
	}{
		{"cores", cluster.Resources{Cores: 2, MemoryMB: 10}, "3", []string{"[0 1]", "[2 3]"}, "cpu"},
		{"more cores than any node has", cluster.Resources{Cores: 5, MemoryMB: 10}, "1", nil, "missing cores"},
		{"devices", cluster.Resources{CPU: 100, MemoryMB: 10, Devices: gpu(1)}, "3", []string{"[]nvidia/gpu/T4[a]", "[]nvidia/gpu/T4[b]"}, "devices: 1 nvidia/gpu"},
		{"a device that no node has", cluster.Resources{CPU: 100, MemoryMB: 10, Devices: []cluster.RequestedDevice{{Name: "usb", Count: 1}}}, "1", nil, "missing devices: 1 usb"},
		{"cores near their device", cluster.Resources{Cores: 1, MemoryMB: 10, Devices: gpu(1), NUMA: &cluster.NUMA{Affinity: "require", Devices: []string{"nvidia/gpu"}}}, "1",
			[]string{"[2]nvidia/gpu/T4[a]"}, ""},
		{"more cores than a NUMA node has", cluster.Resources{Cores: 3, MemoryMB: 10, NUMA: &cluster.NUMA{Affinity: "require"}}, "1", nil, "missing cores of one NUMA node"},
		{"more cores than a NUMA node has, affinity preferred", cluster.Resources{Cores: 3, MemoryMB: 10, NUMA: &cluster.NUMA{Affinity: "prefer"}}, "1", []string{"[0 1 2]"}, ""},
	} {
		w := newDeviceSim("n1")
		w.setJob("batch / web count=" + c.count)
		w.job.TaskGroups[0].Tasks[0].Resources = c.asks
		w.job.TaskGroups[0].EphemeralDisk.SizeMB = 10
		plan := Schedule(w.input(w.newEval()))
		var got []string
		for _, p := range plan.Places {
			text := fmt.Sprint(p.Grants[0].Cores)
			for _, d := range p.Grants[0].Devices {
				text += fmt.Sprintf("%s/%s/%s%v", d.Vendor, d.Type, d.Name, d.DeviceIDs)
			}
			got = append(got, text)
		}
		if !slices.Equal(got, c.places) {
			t.Errorf("%s: %q, want %q", c.name, got, c.places)
		}
		metric := plan.Eval.FailedTGAllocs["web"]
		if why := fmt.Sprint(metric.DimensionExhausted, metric.ConstraintFiltered); c.lack != "" && !strings.Contains(why, c.lack+":1") {
			t.Errorf("%s: lacks %s, want %s", c.name, why, c.lack)
		}
	}
}

// Reserved cores reduce the CPU left for others, and an update gets the same cores again.
func TestReservedCoresReduceFreeCPU(t *testing.T) {
	w := newDeviceSim("n1")
	w.setJob("service / web count=1")
	w.job.TaskGroups[0].Tasks[0].Resources = cluster.Resources{Cores: 3, MemoryMB: 10}
	w.schedule()
	n := w.input(w.newEval()).Nodes[0]
	if got := n.Units.Cores(); got != 3 || n.free().CPU != 1000 {
		t.Errorf("%d cores are held, %d MHz free; want 3, 1000", got, n.free().CPU)
	}
	next := *w.job
	next.Version++
	next.TaskGroups = slices.Clone(next.TaskGroups)
	next.TaskGroups[0].Tasks = slices.Clone(next.TaskGroups[0].Tasks)
	next.TaskGroups[0].Tasks[0].Env = map[string]string{"a": "b"}
	w.job = &next
	plan := Schedule(w.input(w.newEval()))
	if len(plan.Places) != 1 || !slices.Equal(plan.Places[0].Grants[0].Cores, []int{0, 1, 2}) {
		t.Errorf("got %+v, %+v; want 1 placement on cores 0 to 2", plan.Places, plan.Eval.FailedTGAllocs)
	}
}

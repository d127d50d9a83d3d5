package nomadapi

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// optionalFields are the pointer fields that Nomad's CLI checks for nil. It dereferences all others
// unconditionally.
var optionalFields = strings.Fields(`
	AllocDeploymentStatus.Healthy AllocNetworkStatus.DNS Allocation.DeploymentStatus Allocation.RescheduleTracker AllocationListStub.DeploymentStatus
	AllocationListStub.RescheduleTracker AllocationListStub.AllocatedResources
	DesiredTransition.Migrate DesiredTransition.Reschedule DesiredTransition.ForceReschedule DesiredTransition.NoShutdownDelay
	DesiredTransition.MigrateDisablePlacement Evaluation.PlanAnnotations
	HostStats.AllocDirStats
	NetworkResource.DNS NetworkResource.CNI
	Node.Resources Node.Reserved Node.DrainStrategy Node.LastDrain NodeListStub.LastDrain NodeListStub.NodeResources NodeListStub.ReservedResources
	Resources.NUMA
	ACLToken.ExpirationTime ACLTokenListStub.ExpirationTime ACLPolicy.JobACL
`)

// nilPaths returns the paths of the nil pointers in value that are not in optionalFields. It skips
// jobs, most of whose fields are optional.
func nilPaths(at string, value reflect.Value) []string {
	switch value.Kind() {
	case reflect.Pointer:
		if value.IsNil() {
			return []string{at}
		}
		return nilPaths(at, value.Elem())
	case reflect.Slice:
		var all []string
		for i := range value.Len() {
			all = append(all, nilPaths(fmt.Sprintf("%s[%d]", at, i), value.Index(i))...)
		}
		return all
	case reflect.Map:
		var all []string
		for _, key := range value.MapKeys() {
			all = append(all, nilPaths(fmt.Sprintf("%s[%v]", at, key), value.MapIndex(key))...)
		}
		return all
	case reflect.Struct:
		var all []string
		for i := range value.NumField() {
			field := value.Type().Field(i)
			name := value.Type().Name() + "." + field.Name
			if !field.IsExported() || field.Type == reflect.TypeFor[*api.Job]() || slices.Contains(optionalFields, name) && value.Field(i).IsNil() {
				continue
			}
			all = append(all, nilPaths(at+"."+field.Name, value.Field(i))...)
		}
		return all
	}
	return nil
}

// wantComplete fails the test if the response has a nil pointer that Nomad's CLI would dereference.
func wantComplete(t *testing.T, what string, answer any, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	for _, at := range nilPaths(what, reflect.ValueOf(answer)) {
		t.Errorf("%s is nil", at)
	}
}

// TestNomadCLIFieldsArePresent makes the requests of Nomad's `node status -verbose ID`, `node
// status -self`, `node status -stats` and `alloc status -verbose`, and formats the responses as
// they do.
func TestNomadCLIFieldsArePresent(t *testing.T) {
	client := connect(t)
	id := fmt.Sprintf("commands/%d", os.Getpid())
	job := counterJob(id)
	task := job.TaskGroups[0].Tasks[0]
	task.Resources = &api.Resources{CPU: new(70), MemoryMB: new(40)}
	job.TaskGroups[0].Networks[0].ReservedPorts = []api.Port{{Label: "fixed", Value: 20999, To: 80}}
	if _, _, err := client.Jobs().Register(job, nil); err != nil {
		t.Fatalf("register: %v", err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	alloc := waitRunning(t, client, id)

	wantComplete(t, "allocation", alloc, nil)
	//lint:ignore SA1019 older clients read these fields
	total, own := alloc.Resources, alloc.TaskResources["main"]
	if *total.CPU != 70 || *total.MemoryMB != 40 || *total.DiskMB != 300 || own == nil || *own.CPU != 70 || *own.MemoryMB != 40 {
		t.Errorf("allocation resources %+v, task resources %+v; want 70 MHz and 40 MB", total, own)
	}
	if m := alloc.Metrics; m.NodesEvaluated == 0 || m.NodePool != "default" || m.NodesAvailable["dc1"] == 0 {
		t.Errorf("placement metrics = %+v, want evaluated nodes in dc1", m)
	}
	if n := alloc.NetworkStatus; n.Address == "" || n.InterfaceName == "" {
		t.Errorf("network status = %+v, want an address and an interface", n)
	}
	shared := alloc.AllocatedResources.Shared
	if len(shared.Networks) != 1 || !shared.Networks[0].HasPorts() || shared.Networks[0].Mode != "host" || shared.Networks[0].IP != shared.Ports[0].HostIP {
		t.Fatalf("networks are %+v, ports %+v; want one host network with the ports' address", shared.Networks, shared.Ports)
	}
	if n := shared.Networks[0]; n.ReservedPorts[0].Value != 20999 || n.ReservedPorts[0].To != 80 || n.DynamicPorts[0].Value < 20000 {
		t.Errorf("ports of the network are %+v and %+v, want 20999 mapped to 80 and a dynamic port", n.ReservedPorts, n.DynamicPorts)
	}
	if attempts, total := alloc.RescheduleInfo(time.Now()); attempts != 0 || total != 0 {
		t.Errorf("rescheduled %d of %d times, want 0 of 0", attempts, total)
	}
	usage, err := client.Allocations().Stats(alloc, nil)
	wantComplete(t, "allocation stats", usage, err)
	checks, err := client.Allocations().Checks(alloc.ID, nil)
	wantComplete(t, "checks", checks, err)

	listed, _, err := client.Jobs().Allocations(id, true, nil)
	wantComplete(t, "allocations of the job", listed, err)
	evals, _, err := client.Jobs().Evaluations(id, nil)
	wantComplete(t, "evaluations", evals, err)
	deployments, _, err := client.Jobs().Deployments(id, true, nil)
	wantComplete(t, "deployments", deployments, err)
	summary, _, err := client.Jobs().Summary(id, nil)
	wantComplete(t, "summary", summary, err)
	plan, _, err := client.Jobs().Plan(job, true, nil)
	wantComplete(t, "plan", plan, err)

	self, err := client.Agent().Self()
	if err != nil || self.Stats["client"]["node_id"] != alloc.NodeID {
		t.Fatalf("the agent's node is %q, %v; want %q", self.Stats["client"]["node_id"], err, alloc.NodeID)
	}
	if ui, _ := self.Config["UI"].(map[string]any); ui["ShowCLIHints"] != true {
		t.Errorf("UI config = %+v, want ShowCLIHints", self.Config["UI"])
	}
	node, _, err := client.Nodes().Info(alloc.NodeID, nil)
	wantComplete(t, "node", node, err)
	stubs, _, err := client.Nodes().List(nil)
	wantComplete(t, "nodes", stubs, err)
	stats, err := client.Nodes().Stats(node.ID, nil)
	wantComplete(t, "node stats", stats, err)
	allocs, _, err := client.Nodes().Allocations(node.ID, nil)
	wantComplete(t, "allocations of the node", allocs, err)
	used := 0
	for _, a := range allocs {
		if a.ClientStatus == api.AllocClientStatusRunning {
			//lint:ignore SA1019 older clients read this field
			used += *a.Resources.CPU
		}
	}
	if free := int(node.NodeResources.Cpu.CpuShares) - int(node.ReservedResources.Cpu.CpuShares); used < 70 || used > free {
		t.Errorf("got %d of %d MHz are allocated, want at least 70", used, free)
	}
	for name, info := range node.Drivers {
		if info.UpdateTime.IsZero() {
			t.Errorf("driver %s: UpdateTime = %v, want it set", name, info.UpdateTime)
		}
	}
}

func TestParseJobWithAndWithoutCanonicalize(t *testing.T) {
	jobs := connect(t).Jobs()
	written, err := jobs.ParseHCL(`job "example" {}`, false)
	if err != nil || *written.Name != "example" || *written.ID != "example" || written.Namespace != nil || written.Priority != nil {
		t.Errorf("without Canonicalize: %+v, %v; want no defaults", written, err)
	}
	whole, err := jobs.ParseHCL(`job "example" {}`, true)
	if err != nil || *whole.Namespace != "default" || *whole.Priority != 50 {
		t.Errorf("with Canonicalize: %+v, %v; want the defaults", whole, err)
	}
}

func TestNamespaceRulesAreEnforcedOrRejected(t *testing.T) {
	client, name := connect(t), fmt.Sprintf("rules-%d", os.Getpid())
	namespaces := client.Namespaces()
	vault := &api.NamespaceVaultConfiguration{Allowed: []string{"shop"}}
	if _, err := namespaces.Register(&api.Namespace{Name: name, VaultConfiguration: vault}, nil); err == nil || !strings.Contains(err.Error(), "VaultConfiguration.Allowed") {
		t.Errorf("unsupported restriction: error = %v, want one that names it", err)
	}
	rules := &api.NamespaceCapabilities{DisabledTaskDrivers: []string{"raw_exec"}}
	if _, err := namespaces.Register(&api.Namespace{Name: name, Capabilities: rules}, nil); err != nil {
		t.Errorf("register a namespace that disables a driver: %v", err)
	}
	if _, _, err := client.Jobs().Register(counterJob(name), &api.WriteOptions{Namespace: name}); err == nil || !strings.Contains(err.Error(), "raw_exec") {
		t.Errorf("a job with that driver: %v, want a refusal of raw_exec", err)
	}
	read, _, err := namespaces.Info(name, nil)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	if _, err := namespaces.Register(read, nil); err != nil {
		t.Errorf("write the namespace back unchanged: %v", err)
	}
	if _, err := namespaces.Delete(name, nil); err != nil {
		t.Errorf("delete: %v", err)
	}
}

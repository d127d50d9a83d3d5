package cluster

import "testing"

func TestServiceNotReadyReasons(t *testing.T) {
	job := &Job{ID: "web", Namespace: "default", TaskGroups: []TaskGroup{{Name: "web", Tasks: []Task{{Name: "main"}},
		Services: []Service{{Name: "web-${NOMAD_ALLOC_INDEX}", PortLabel: "http", Checks: []Check{{}}}}}}}
	ready := func() *Node {
		n := &Node{Status: NodeStatusReady}
		n.NodeResources.NodeNetworks = []NodeNetwork{{Addresses: []NodeAddress{{Alias: "default", Address: "10.0.0.1"}}}}
		return n
	}
	for _, c := range []struct {
		reason NotReadyReason
		why    string
		change func(a *Allocation, n *Node)
	}{
		{"", "", func(*Allocation, *Node) {}},
		{AbsentStarting, "starting", func(a *Allocation, _ *Node) { a.ClientStatus = ClientPending }},
		{AbsentCheck, "a health check is failing", func(a *Allocation, _ *Node) { a.Passing = 0 }},
		{AbsentEnding, "stopping: an update", func(a *Allocation, _ *Node) {
			a.DesiredStatus, a.Rare = DesiredStop, &AllocationExtra{DesiredDescription: "an update"}
		}},
		{AbsentDraining, "stopping because its node is draining", func(a *Allocation, n *Node) { a.DesiredStatus, n.DrainStrategy = DesiredStop, new(DrainStrategy) }},
		{"", "", func(_ *Allocation, n *Node) { n.DrainStrategy = new(DrainStrategy) }},
		{AbsentEnded, "stopped: failed tasks", func(a *Allocation, _ *Node) {
			a.ClientStatus, a.Rare = ClientFailed, &AllocationExtra{ClientDescription: "failed tasks"}
		}},
		{AbsentNode, "its node was lost", func(a *Allocation, _ *Node) { a.ClientStatus = ClientLost }},
		{AbsentNode, "its node is unreachable", func(a *Allocation, _ *Node) { a.ClientStatus = ClientUnknown }},
		{AbsentNode, "its node is unreachable", func(_ *Allocation, n *Node) { n.Status = NodeStatusDown }},
		{AbsentAddress, `no address for address_mode "auto"`, func(_ *Allocation, n *Node) { n.NodeResources.NodeNetworks = nil }},
	} {
		a, n := &Allocation{Job: job, TaskGroup: "web", Index: 3, ClientStatus: ClientRunning, Passing: 1, Ports: []AllocatedPort{{Label: "http", Value: 20000}}}, ready()
		c.change(a, n)
		all := a.ServiceStatuses(n, "web-3")
		if len(all) != 1 || all[0].Reason != c.reason || all[0].Why != c.why || all[0].Behind != (c.reason == "") {
			t.Errorf("want %q, %q: got %+v", c.reason, c.why, all)
		}
	}
	a := &Allocation{Job: job, TaskGroup: "web", Index: 3, ClientStatus: ClientRunning, Passing: 1, Ports: []AllocatedPort{{Label: "http", Value: 20000}}}
	for _, text := range []string{HealthcheckPasses, HealthcheckFails} {
		a.TaskStates = []TaskState{{Name: "main", State: TaskRunning, Events: []TaskEvent{{Type: EventHookMessage, Details: &EventDetails{Message: text}}}}}
		if all := a.ServiceStatuses(ready(), "web-3"); len(all) != 1 || !all[0].Behind || all[0].Ailing != (text == HealthcheckFails) {
			t.Errorf("%s: %+v, want 1 status with Behind set, and Ailing only for a failing health check", text, all)
		}
	}
	if all := (&Allocation{Job: job, TaskGroup: "web"}).ServiceStatuses(nil, "web"); len(all) != 0 || !job.Offers("web-3") {
		t.Errorf("statuses = %+v, want none, and the job to offer web-3", all)
	}
}

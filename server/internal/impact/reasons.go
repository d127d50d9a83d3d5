// This file explains in plain words why an allocation is not replaced.

package impact

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// explanation is why an allocation stays down. Its texts name no other job, because the caller may not
// be allowed to read that.
type explanation struct{ reason, remedy, command string }

var (
	runsEverywhere = &explanation{reason: "it is a system job, and runs on no other node", remedy: "Let it run on a second node"}
	onlyNode       = &explanation{reason: "there is no other node", remedy: "Add a node", command: "cluster node add HOST"}
	noQuorum       = &explanation{reason: "the servers lose their quorum, so nothing is rescheduled", remedy: "Run three working servers"}
	brokerPaused   = &explanation{reason: "scheduling is paused", remedy: "Resume the evaluation broker",
		command: "cluster operator scheduler set-config -pause-eval-broker=false"}
)

// whyNotReplaced explains an allocation that has stopped, and has no successor.
func (s *scenario) whyNotReplaced(a *cluster.Allocation) *explanation {
	g := a.Group()
	switch after := s.after.Alloc(a.ID); {
	case after.DesiredStatus == cluster.DesiredEvict && a.NodeID != s.id:
		return &explanation{"a job with a higher priority would preempt it, and no other node can take it",
			"Add capacity, or raise the job's priority", "cluster top"}
	case s.isOnlyClient():
		return onlyNode
	case a.Job.IsSystem() && a.NodeID == s.id:
		return runsEverywhere
	case s.leaderless:
		return noQuorum
	case s.after.IsEvalBrokerPaused():
		return brokerPaused
	case g.Unique() && !s.drain:
		return &explanation{reason: "it is configured never to be replaced (disconnect { replace = false })",
			remedy: "Set replace = true, if two copies may run at once"}
	}
	if m := s.placementFailure(a); m != nil {
		return s.explainFailure(a, *m)
	}
	if d := g.Disconnect; d != nil && d.StopOnClientAfter > 0 && !s.drain {
		return &explanation{reason: fmt.Sprintf("it is replaced only after its stop_on_client_after of %s", d.StopOnClientAfter),
			remedy: "Shorten that time"}
	}
	return &explanation{"the scheduler would not replace it", "Check the job's deployment and its reschedule block",
		command("job status", a.Namespace(), a.JobID())}
}

// placementFailure returns why the allocation's group waits for a node, or nil if it does not.
func (s *scenario) placementFailure(a *cluster.Allocation) *cluster.AllocMetric {
	for eval := range s.after.EvalsByJob(a.Namespace(), a.JobID()) {
		if m, failed := eval.FailedTGAllocs[a.TaskGroup]; failed && eval.Status == cluster.EvalBlocked {
			return &m
		}
	}
	return nil
}

func (s *scenario) isOnlyClient() bool {
	for n := range s.Snapshot.Nodes() {
		if n.ID != s.id {
			return false
		}
	}
	return true
}

// explainFailure picks the most telling of the scheduler's reasons: the allocation's data, then what the
// feasible nodes lack, and then why the others are infeasible.
func (s *scenario) explainFailure(a *cluster.Allocation, m cluster.AllocMetric) *explanation {
	var onNode, others []cluster.Rejection
	for _, r := range m.Filtered() {
		switch {
		case r.Volume != "" && r.Node == s.name:
			onNode = append(onNode, r)
		case r.Code != cluster.PlacementVolumeElsewhere && r.Code != cluster.PlacementVolumeClaimed || r.NodeState != "":
			others = append(others, r)
		}
	}
	if len(onNode) > 0 {
		if why := s.explainVolumes(a, onNode[0]); why != nil {
			return why
		}
	}
	byNodes := func(a, b cluster.Rejection) int { return a.Nodes - b.Nodes }
	switch exhausted := m.Exhausted(); {
	case len(exhausted) > 0:
		return explainExhausted(a, m, slices.MaxFunc(exhausted, byNodes))
	case len(others) > 0:
		return s.explainFiltered(a, slices.MaxFunc(others, byNodes))
	case len(onNode) > 0:
		return &explanation{fmt.Sprintf("its volume %q cannot fail over to the node of its other replica", onNode[0].Volume),
			"See what the volume's replicas lack", command("volume status", a.Namespace(), onNode[0].Volume)}
	}
	reason := "no other node is ready and eligible"
	if slices.ContainsFunc(slices.Collect(s.after.Nodes()), func(n *cluster.Node) bool { return n.Ready() && s.Members[n.ID].State != cluster.MemberDead }) {
		reason = fmt.Sprintf("no other eligible node is in its node pool %q", a.Job.NodePool)
		if m.NodesInPool > 0 {
			reason = "no other eligible node is in its datacenters"
		}
	}
	return &explanation{reason, "Add a node, or make one eligible", "cluster node status"}
}

// explainVolumes explains a rejection for a volume on the node. It returns nil if all of the allocation's
// volumes are replicated and current on another node, because something else then keeps them from moving.
func (s *scenario) explainVolumes(a *cluster.Allocation, r cluster.Rejection) *explanation {
	if r.Code == cluster.PlacementShareClaimed {
		return &explanation{fmt.Sprintf("this node keeps its claim on the shared volume %q until an operator releases it", r.Volume),
			"Let the claim expire by itself: give the nodes a watchdog, or the volume a lease", command("volume status", a.Namespace(), r.Volume)}
	}
	for _, name := range slices.Concat([]string{r.Volume}, volumeNames(a)) {
		onNode := fmt.Sprintf("its volume %q is on this node", name)
		if _, configured := s.Snapshot.Node(s.id).HostVolume(name); configured {
			return &explanation{reason: onNode, remedy: "Move its data from the node's host_volume to a replicated or shared volume"}
		}
		for v := range s.Snapshot.Volumes(a.Namespace()) {
			switch {
			case v.Name != name || v.Share != nil:
			case v.Replication == nil && v.NodeID == s.id && s.drain:
				return &explanation{onNode, "Move the volume to another node first", command("volume move", v.Namespace, name) + " -to NODE"}
			case v.Replication == nil && v.NodeID == s.id:
				return &explanation{onNode, "Replicate the volume, or move it to shared storage",
					command("volume move", v.Namespace, name) + " -class replicated -capacity SIZE"}
			case v.Replication != nil && v.Replication.DependsOn(s.id):
				return onlyReplica(v)
			}
		}
	}
	return nil
}

func onlyReplica(v *cluster.Volume) *explanation {
	return &explanation{fmt.Sprintf("the only current replica of its volume %q is on this node", v.Name),
		"Wait for the other replica, or rebuild it", command("volume status", v.Namespace, v.Name)}
}

// volumeNames returns the volumes that an allocation requests.
func volumeNames(a *cluster.Allocation) (names []string) {
	for _, key := range slices.Sorted(maps.Keys(a.Group().Volumes)) {
		names = append(names, a.Group().Volumes[key].SourceFor(int(a.Index)))
	}
	return names
}

func explainExhausted(a *cluster.Allocation, m cluster.AllocMetric, r cluster.Rejection) *explanation {
	nodes := "no other node"
	if m.NodesFiltered > 0 {
		nodes = "no other suitable node"
	}
	lacks := func(resource string, asked, free int, unit string) *explanation {
		return &explanation{fmt.Sprintf("%s has enough free %s: it needs %d %s, and at most %d %s would be free", nodes, resource, asked, unit, free, unit),
			"Add a node, or lower the reservations of this or other jobs", "cluster top"}
	}
	switch {
	case r.Code == cluster.PlacementPortInUse:
		return &explanation{reason: fmt.Sprintf("%s has its port %d free", nodes, r.Port), remedy: "Use a dynamic port behind the ingress, or add a node"}
	case r.Code == cluster.PlacementNoDynamicPort:
		return &explanation{reason: nodes + " has a free dynamic port", remedy: "Widen the nodes' range of dynamic ports"}
	case r.Detail == "cpu":
		return lacks("CPU", m.Asked.CPU, m.Free.CPU, "MHz")
	case r.Detail == "memory":
		return lacks("memory", m.Asked.MemoryMB, m.Free.MemoryMB, "MB")
	case r.Detail == "disk":
		return lacks("disk space", m.Asked.DiskMB, m.Free.DiskMB, "MB")
	}
	if device := deviceIn(a.Group(), r); device != "" {
		return &explanation{reason: fmt.Sprintf("%s has a free device %q", nodes, device), remedy: "Add such a device to another node"}
	}
	return &explanation{reason: fmt.Sprintf("%s has enough free %s", nodes, r.Text()), remedy: "Add a node with that resource"}
}

// deviceIn returns the device of the group that a rejection names, or "". Devices have no placement code.
func deviceIn(g *cluster.TaskGroup, r cluster.Rejection) string {
	for i := range g.Tasks {
		for _, device := range g.Tasks[i].Resources.Devices {
			if strings.HasSuffix(r.Detail, " "+device.Name) {
				return device.Name
			}
		}
	}
	return ""
}

func (s *scenario) explainFiltered(a *cluster.Allocation, r cluster.Rejection) *explanation {
	switch r.Code {
	case cluster.PlacementConstraint:
		if !strings.Contains(r.Attribute, "unique.") {
			return &explanation{reason: "no other node meets its constraint " + r.Detail, remedy: "Relax the constraint, or add a node that meets it"}
		}
		if why := a.Group().PinnedReason(); why != "" {
			return &explanation{reason: "it is pinned to this node, and " + why, remedy: "Keep its data in a replicated or shared volume, and remove the pin"}
		}
		return &explanation{reason: "it is pinned to this node", remedy: "Allow a second node in its placement constraints"}
	case cluster.PlacementDistinctHosts, cluster.PlacementDistinctProperty:
		return &explanation{reason: "its allocations must run apart, and no other node is left for this one", remedy: "Add a node, or prefer a spread to the constraint"}
	case cluster.PlacementDriverMissing:
		return &explanation{"no other node has its task driver", "Enable the driver on another node", "cluster node status -verbose NODE"}
	case cluster.PlacementNoHostIP:
		return &explanation{reason: "no other node has its address " + r.Address, remedy: "Publish the port on all addresses"}
	case cluster.PlacementNoHostNetwork:
		return &explanation{reason: fmt.Sprintf("no other node has its host network %q", r.Network), remedy: "Configure that host network on another node"}
	case cluster.PlacementVolumeInUse, cluster.PlacementShareInUse:
		return &explanation{fmt.Sprintf("its volume %q would be in use by another allocation", r.Volume),
			"Give it a volume of its own, or let it only read", command("volume status", a.Namespace(), r.Volume)}
	}
	if device := deviceIn(a.Group(), r); device != "" {
		return &explanation{reason: fmt.Sprintf("no other node has its device %q", device), remedy: "Add such a device to another node"}
	}
	return &explanation{reason: "no other node can run it: " + r.Text(), remedy: cmp.Or(capitalize(r.Advice(a.Namespace())), "Add a node that can")}
}

func capitalize(text string) string {
	if text == "" || text[0] < 'a' || text[0] > 'z' {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

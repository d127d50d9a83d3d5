// This file diagnoses placement failures.

package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// lastPlan returns the evaluation that explains the group's placement failure, or nil. planning
// reports whether an evaluation is still pending.
func (di *DiagnosisInput) lastPlan(group string) (found *Evaluation, planning bool) {
	for _, eval := range di.Evals {
		if eval.Status == EvalPending && eval.WaitUntil <= di.Now.UnixNano() {
			planning = true
		}
		_, lacks := eval.FailedTGAllocs[group]
		if eval.Status == EvalCanceled || !lacks && eval.Status != EvalFailed {
			continue
		}
		if found == nil || boolToInt(eval.Status == EvalBlocked)-boolToInt(found.Status == EvalBlocked) > 0 ||
			eval.Status == found.Status && eval.CreateIndex > found.CreateIndex {
			found = eval
		}
	}
	return found, planning
}

// unplaced explains why a slot of the group has no allocation. since is when it last had one. The
// result is cached, because a group can have thousands of slots.
func (di *DiagnosisInput) unplaced(g *TaskGroup, since int64) *Cause {
	known := di.unplacedCauses[g.Name]
	if known == nil {
		known = di.whyUnplaced(g)
		if di.unplacedCauses == nil {
			di.unplacedCauses = map[string]*Cause{}
		}
		di.unplacedCauses[g.Name] = known
	}
	c := *known
	c.Since, c.Details, c.Remedies = max(since, c.Since), slices.Clip(c.Details), slices.Clip(c.Remedies)
	return &c
}

// blockedUpdate explains why healthy allocations of an older version are not replaced. It returns
// nil unless the reason is a placement failure.
func (di *DiagnosisInput) blockedUpdate(g *TaskGroup, slots []*allocSlot) *Cause {
	old := 0
	for _, w := range slots {
		if w.up == nil { // reported separately
			return nil
		}
		if w.up.Job.Version < di.Job.Version {
			old++
		}
	}
	if eval, _ := di.lastPlan(g.Name); old == 0 || eval == nil || eval.Status != EvalBlocked || eval.CreateTime < di.Job.SubmitTime {
		return nil
	}
	c := di.unplaced(g, 0)
	c.Instances = old
	return c
}

func (di *DiagnosisInput) whyUnplaced(g *TaskGroup) *Cause {
	eval, planning := di.lastPlan(g.Name)
	c := &Cause{TaskGroup: g.Name, Since: di.Job.SubmitTime}
	if eval == nil {
		c.Code, c.Waits, c.Text = CausePlanning, true, "the allocation is about to be scheduled"
		if planning && di.BrokerPaused {
			c.Text = "the allocation is not scheduled: " + BrokerPausedAdvice
		}
		if !planning {
			c.Text = "the allocation will be placed once the previous ones are healthy"
			for _, waiting := range di.Evals {
				if waiting.Status == EvalPending && waiting.TriggeredBy != TriggerRebalance {
					c.Text = fmt.Sprintf("the allocation will be placed at %s: %s", formatClock(waiting.WaitUntil), cmp.Or(waiting.StatusDescription, "it is delayed until then"))
				}
			}
		}
		return c
	}
	c.Since = max(c.Since, eval.CreateTime)
	if eval.Status == EvalFailed {
		c.Code, c.Text = CausePlanningFailed, "scheduling failed: "+eval.StatusDescription
		c.Remedies = []Remedy{{di.command("eval"), "retries scheduling"}}
		return c
	}
	m := eval.FailedTGAllocs[g.Name]
	di.explainPlacementFailure(g, m, c)
	return c
}

// explainPlacementFailure fills in the cause and its remedies from the placement metrics.
func (di *DiagnosisInput) explainPlacementFailure(g *TaskGroup, m AllocMetric, c *Cause) {
	add := func(command, text string) {
		if text != "" {
			c.Remedies = append(c.Remedies, Remedy{command, text})
		}
	}
	port, portHolder := "", ""
	for _, r := range m.Exhausted() {
		switch r.Code {
		case PlacementPortInUse:
			port, portHolder = fmt.Sprintf("%s=%d", r.PortLabel, r.Port), r.Holder
		case PlacementNoDynamicPort:
			port = r.Text()
		}
	}
	volumes := map[CauseCode]*PlacementReason{}
	for _, r := range m.Filtered() {
		volumes[r.volumeCause()] = cmp.Or(volumes[r.volumeCause()], &r.PlacementReason)
	}
	volume := cmp.Or(volumes[CauseVolumeTaken], volumes[CauseWaitsForNode], volumes[CauseVolumeMissing])
	switch {
	case volume != nil:
		c.Code, c.Text = volume.volumeCause(), volume.Text()
		if c.Code == CauseVolumeMissing {
			c.Text = "no eligible node has the volume: " + c.Text
		}
		add("", volume.Advice(di.Job.Namespace))
	case port != "" && m.NodesExhausted > 0:
		c.Code, c.Text = CausePortTaken, fmt.Sprintf("port %s of group %q is in use on every eligible node", port, g.Name)
		if portHolder != "" {
			c.Text += ", by " + portHolder
		}
		add("", di.advice("stop whatever uses the port, remove the static port number from the job file to get a dynamic one, or run fewer allocations than there are nodes",
			"stop whatever uses the port, change the service's ports in the Compose file, or lower deploy.replicas to the number of nodes",
			"stop whatever uses the port, or replace hostPort in the manifest with a Service of type NodePort or LoadBalancer"))
	case m.NodesExhausted > 0:
		c.Code, c.Text = CauseNoRoom, fmt.Sprintf("no node has enough capacity for an allocation of group %q", g.Name)
		for _, dimension := range slices.Sorted(maps.Keys(m.DimensionExhausted)) {
			if text := m.shortage(dimension); text != "" {
				c.Text += " (" + dimension + ")" + text
				break
			}
		}
		add("cluster top", di.advice("shows resource usage; reduce the job's resources, stop other jobs, or add a node",
			"shows resource usage; lower mem_reservation, mem_limit or deploy.resources in the Compose file, stop other services, or add a node",
			"shows resource usage; lower resources.requests in the manifest, stop other workloads, or add a node"))
	default:
		c.Code, c.Text = CauseNoNode, fmt.Sprintf("no node is eligible for group %q", g.Name)
		for _, text := range di.suggestNodeValues(g, m) {
			add("", text)
		}
		if reasons := m.Reasons(di.Job.Namespace); len(reasons) == 1 || m.NodesEvaluated == 0 {
			c.Text += ": " + strings.Join(reasons, ", ")
			m.ConstraintFiltered, m.NodesAvailable = nil, nil
		}
		add("cluster node status", di.advice("lists the nodes; change the job's requirements or the nodes' configuration",
			"lists the nodes; change x-cluster.node or deploy.placement in the Compose file, or the nodes' configuration",
			"lists the nodes; change nodeSelector, affinity or securityContext in the manifest, or the nodes' configuration"))
	}
	// The details list the other reasons, without repeating the one in the text.
	m.NodesExhausted, m.ClassExhausted, m.ClassFiltered, m.DimensionExhausted = 0, nil, nil, nil
	m.ConstraintFiltered = maps.Clone(m.ConstraintFiltered)
	delete(m.ConstraintFiltered, volume.Key())
	if m.NodesEvaluated > 0 || c.Code != CauseNoNode {
		c.Details = m.Reasons(di.Job.Namespace)
	}
	di.addIneligibleNodes(c)
}

// suggestNodeValues lists the values that the nodes have where the job requires others, as often
// happens with a job file from another cluster.
func (di *DiagnosisInput) suggestNodeValues(g *TaskGroup, m AllocMetric) (advice []string) {
	having := func(among func(*Node) bool, target string) (values []string) {
		for _, n := range di.Nodes {
			if value, there := n.Resolve(target); there && among(n) {
				values = append(values, strconv.Quote(value))
			}
		}
		slices.Sort(values)
		if values = slices.Compact(values); len(values) > 5 {
			values = append(values[:5], "others")
		}
		return values
	}
	inPool := func(n *Node) bool { return di.Job.NodePool == AllNodePool || n.NodePool == di.Job.NodePool }
	requested := func(n *Node) bool { return inPool(n) && di.Job.AllowsDatacenter(n.Datacenter) }
	if !slices.ContainsFunc(di.Nodes, inPool) {
		if pools := having(func(*Node) bool { return true }, "${node.pool}"); len(pools) > 0 {
			advice = append(advice, fmt.Sprintf("the nodes are in node pool %s: set %s to that, or to %q",
				strings.Join(pools, ", "), di.advice("node_pool", "x-cluster.pool", "the node pool of its namespace"), AllNodePool))
		}
	} else if !slices.ContainsFunc(di.Nodes, requested) {
		advice = append(advice, fmt.Sprintf(`the nodes are in datacenter %s: set datacenters = ["*"], or omit it`, strings.Join(having(inPool, "${node.datacenter}"), ", ")))
	}
	constraints := slices.Concat(di.Job.Constraints, g.Constraints)
	for i := range g.Tasks {
		constraints = append(constraints, g.Tasks[i].Constraints...)
		if failure := DriverFailure(slices.Values(di.Nodes), g.Tasks[i].Driver); failure != "" && !slices.Contains(advice, failure) {
			advice = append(advice, failure)
		}
	}
	for _, c := range constraints {
		if m.ConstraintFiltered[c.String()] == 0 || !strings.HasPrefix(c.LTarget, "${") {
			continue
		}
		text := fmt.Sprintf("%s is %s on the nodes: change %s to match a node, or remove it",
			c.LTarget, strings.Join(having(requested, c.LTarget), ", "), di.advice("the constraint", "x-cluster.node, deploy.placement or platform", "nodeSelector, nodeName or affinity.nodeAffinity"))
		if len(having(requested, c.LTarget)) == 0 {
			text = fmt.Sprintf("no node has %s: remove the constraint", c.LTarget)
			if key, meta := strings.CutPrefix(strings.TrimSuffix(c.LTarget, "}"), "${meta."); meta {
				text += fmt.Sprintf(", or set the value in a node's configuration: client { meta { %s = \"…\" } }", key)
			}
		}
		if !slices.Contains(advice, text) {
			advice = append(advice, text)
		}
	}
	return advice
}

// addIneligibleNodes lists the nodes that would be considered if they were ready and eligible.
func (di *DiagnosisInput) addIneligibleNodes(c *Cause) {
	var closed []string
	for _, n := range di.Nodes {
		if n.Ready() || di.Job.NodePool != AllNodePool && n.NodePool != di.Job.NodePool || !di.Job.AllowsDatacenter(n.Datacenter) {
			continue
		}
		if len(closed) < 5 {
			clause := n.UnavailableClause()
			if state := n.Unavailability(); state == UnavailableIneligible {
				clause = state.clause()
			}
			closed = append(closed, n.Name+clause)
		}
		if n.Status == NodeStatusReady && n.DrainStrategy == nil && len(c.Remedies) < 4 {
			c.Remedies = append(c.Remedies, Remedy{"cluster node eligibility -enable " + ShellWord(n.Name), "makes that node eligible again"})
		}
	}
	if len(closed) > 0 {
		c.Details = append(c.Details, "Not considered: "+strings.Join(closed, "; "))
	}
}

// unplacedOnNodes explains the missing allocations of a system or sysbatch group.
func (di *DiagnosisInput) unplacedOnNodes(g *TaskGroup, placed int) *Cause {
	if !di.Job.IsSystem() {
		return nil
	}
	eval, planning := di.lastPlan(g.Name)
	if eval == nil && planning && placed == 0 {
		return di.unplaced(g, 0)
	}
	if eval == nil || eval.Status != EvalBlocked && eval.Status != EvalFailed {
		return nil
	}
	c := di.unplaced(g, 0)
	c.Instances = eval.FailedTGAllocs[g.Name].CoalescedFailures + 1
	return c
}

package scheduler

import (
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/hostaccess"
)

// nodeFilter checks the feasibility of nodes for one group of one job version, regardless of their
// allocations.
type nodeFilter struct {
	job         *cluster.Job
	drivers     []string
	options     []cluster.Requirement
	hostAccess  []hostaccess.Use // only of a restricted job
	ports       []cluster.Port   // all ports, if any names a host network or an address
	shared      []nodeTest       // tests with the same result for a whole node class
	unique      []nodeTest
	classes     map[string]*rejection // first failed shared test by computed class; nil if all pass
	datacenters map[string]bool       // whether the job allows each datacenter
	// The last results, because adjacent nodes are often alike.
	lastClass, lastDatacenter string
	lastReason                *rejection
	lastWanted                bool

	distinctJob, distinctGroup bool // distinct_hosts for the job or the group
	properties                 []distinctProperty
}

type nodeTest struct {
	reason *rejection
	passes func(*cluster.Node) bool
}

func newNodeFilter(j *cluster.Job, g *cluster.TaskGroup) *nodeFilter {
	f := &nodeFilter{job: j, options: j.Requirements(g), classes: map[string]*rejection{}, datacenters: map[string]bool{}}
	f.add(j.Constraints, &f.distinctJob, true)
	f.add(g.Constraints, &f.distinctGroup, false)
	for i := range g.Tasks {
		f.add(g.Tasks[i].Constraints, &f.distinctGroup, false)
		if driver := g.Tasks[i].Driver; !slices.Contains(f.drivers, driver) {
			f.drivers = append(f.drivers, driver)
		}
	}
	if slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.NeedsFiles() }) {
		f.requireAttribute(cluster.AttributeTemplates, olderAgent("task files or secrets"))
	}
	if g.HasScriptOrGRPCChecks() {
		f.requireAttribute(cluster.AttributeChecks, olderAgent("script or grpc checks"))
	}
	if g.HasManualHealth() {
		f.requireAttribute(cluster.AttributeChecks, olderAgent("manual health checks"))
	}
	if g.HasLifecycle() {
		f.requireAttribute(cluster.AttributeLifecycle, olderAgent("task lifecycles"))
	}
	if g.UsesExtendedResources() {
		f.requireAttribute(cluster.AttributeLimits, olderAgent("task schedules, cores, devices or task ports"))
	}
	if j.HostAccess == cluster.HostAccessRestricted {
		f.hostAccess = hostaccess.OfGroup(g)
	}
	if level, feature := g.FeatureLevel(); level > 0 {
		supports := func(n *cluster.Node) bool { return n.FeatureLevel() >= level }
		f.shared = append(f.shared, nodeTest{olderAgent(feature), supports})
	}
	if g.OwnNetwork() || slices.ContainsFunc(g.Services, func(s cluster.Service) bool { return s.Connect != nil && s.Connect.Gateway != nil }) {
		f.requireAttribute(cluster.AttributeNetworks, noBridge)
	}
	if len(g.HostNetworks()) > 0 || g.OwnNetwork() && slices.ContainsFunc(g.PortRequests(), func(p cluster.PortRequest) bool { return p.HostIP != "" }) {
		for _, port := range g.PortRequests() {
			f.ports = append(f.ports, port.Port)
		}
	}
	return f
}

func (f *nodeFilter) requireAttribute(name string, reason *rejection) {
	f.shared = append(f.shared, nodeTest{reason, func(n *cluster.Node) bool { return n.Attributes[name] != "" }})
}

func (f *nodeFilter) add(constraints []cluster.Constraint, distinct *bool, wholeJob bool) {
	for _, c := range constraints {
		switch {
		case c.Operand == cluster.OperandDistinctHosts:
			wanted, err := strconv.ParseBool(c.RTarget)
			*distinct = *distinct || wanted || err != nil
		case c.Operand == cluster.OperandDistinctProperty:
			f.properties = append(f.properties, newDistinctProperty(c, wholeJob))
			f.match(c)
		default:
			f.match(c)
		}
	}
}

func (f *nodeFilter) match(c cluster.Constraint) {
	if t := (nodeTest{constraintRejection(c), c.Matcher()}); c.Unique() {
		f.unique = append(f.unique, t)
	} else {
		f.shared = append(f.shared, t)
	}
}

// covers reports whether the node is in the job's datacenters and node pool.
func (f *nodeFilter) covers(n *cluster.Node) bool {
	return (f.job.NodePool == cluster.AllNodePool || n.NodePool == f.job.NodePool) && f.allowsDatacenter(n.Datacenter)
}

func (f *nodeFilter) allowsDatacenter(dc string) bool {
	if dc == f.lastDatacenter && len(f.datacenters) > 0 {
		return f.lastWanted
	}
	wanted, known := f.datacenters[dc]
	if !known {
		wanted = f.job.AllowsDatacenter(dc)
		f.datacenters[dc] = wanted
	}
	f.lastDatacenter, f.lastWanted = dc, wanted
	return wanted
}

// rejects returns why the node is infeasible: the first failed constraint, its impediment, a missing
// driver, a task option that it cannot run, or a missing host network. It returns nil for a
// feasible node.
func (f *nodeFilter) rejects(n *cluster.Node) *rejection {
	if reason := f.failedConstraint(n); reason != nil {
		return reason
	}
	if n.Impediment != "" {
		return otherRejection(n.Impediment)
	}
	for _, driver := range f.drivers {
		if state := n.Drivers[driver]; !state.Detected || !state.Healthy {
			return driverMissing
		}
	}
	for i := range f.options {
		if reason := f.options[i].Check(n); reason != nil {
			return reason
		}
	}
	if reason := hostaccess.Unmet(f.hostAccess, n); reason != nil {
		return reason
	}
	for i := range f.ports {
		if address := f.ports[i].BindAddress(); address.IsValid() && !n.CanPublishOn(address) {
			return &rejection{Code: cluster.PlacementNoHostIP, Address: address.String()}
		}
		if name := f.ports[i].NetworkOn(n); name != "" {
			if _, exists := n.HostNetwork(name); !exists {
				return &rejection{Code: cluster.PlacementNoHostNetwork, Network: name}
			}
		}
	}
	return nil
}

// failedConstraint is like rejects without the transient reasons: impediment, drivers, options and
// host networks. It decides whether a running allocation may stay.
func (f *nodeFilter) failedConstraint(n *cluster.Node) *rejection {
	if reason := f.failedClassConstraint(n); reason != nil {
		return reason
	}
	return firstFailed(f.unique, n)
}

func (f *nodeFilter) failedClassConstraint(n *cluster.Node) *rejection {
	if len(f.shared) == 0 {
		return nil
	}
	if n.ComputedClass == "" {
		return firstFailed(f.shared, n)
	}
	if n.ComputedClass == f.lastClass {
		return f.lastReason
	}
	reason, known := f.classes[n.ComputedClass]
	if !known {
		reason = firstFailed(f.shared, n)
		f.classes[n.ComputedClass] = reason
	}
	f.lastClass, f.lastReason = n.ComputedClass, reason
	return reason
}

func firstFailed(tests []nodeTest, n *cluster.Node) *rejection {
	for i := range tests {
		if !tests[i].passes(n) {
			return tests[i].reason
		}
	}
	return nil
}

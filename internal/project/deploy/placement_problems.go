// This file says why no node can run a job. The scheduler's own texts speak of allocations and of the
// settings of job files, which most projects do not have.

package deploy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

// placementContext has what the problems of a dry run refer to. The zero value knows nothing.
type placementContext struct {
	keptPorts map[string][]int // see api.Colocation.KeptPorts
	note      string           // follows the reasons why no node fits
	jobs      map[string]api.JobListStub
	volumes   map[string]api.VolumeStub
}

// placementProblems converts the problems and failures of a job's dry run to problems of the project.
func (c placementContext) placementProblems(j *selectedJob) (problems []project.Problem) {
	unplaceable := colocate.Unplaceable(j.dryRun, c.keptPorts)
	for i := range j.spec.TaskGroups { // a system job has no failure if no node is eligible
		g := &j.spec.TaskGroups[i]
		if j.spec.IsSystem() && !j.spec.IsTemplate() && !j.selectsNoNode && g.Count > 0 && j.dryRun.Annotations.DesiredTGUpdates[g.Name] == (cluster.DesiredUpdates{}) {
			unplaceable = lists.AppendUnique(unplaceable, g.Name)
		}
	}
	allowable := slices.ContainsFunc(j.dryRun.AllProblems(), func(p cluster.Problem) bool { return p.Code == cluster.ProblemAllowance })
	explained, lackEngine := false, map[string]bool{}
	for i, found := range j.dryRun.AllProblems() {
		problem := project.Problem{Service: j.Services[0], Path: found.Path, Text: found.Text, Fatal: i < j.dryRun.Refused}
		switch {
		case found.Code == cluster.ProblemVariable && found.Subject == j.Variable: // Apply stores it
			continue
		case found.Code == cluster.ProblemAllowCaps, found.Code == cluster.ProblemAllowance: // see checkPlacements
			continue
		case found.Code == cluster.ProblemNoEngine && j.DockerSocket != "" && slices.Contains(unplaceable, found.Subject):
			lackEngine[found.Subject] = true
			continue
		case found.Code == api.ProblemOptIn:
			problem.OptIn = found.Subject
		case found.Code == cluster.ProblemUnrunnable:
			problem.Code, problem.Fatal, explained = project.ProblemUnrunnable, len(unplaceable) > 0, true
			problem.Text = "no node can run this: " + found.Subject
			if lack, _, _ := strings.Cut(found.Subject, "; "); allowable && strings.Contains(lack, "not allowed") {
				problem.Text = lack // AllowanceError has the remedy
			}
		case len(unplaceable) > 0 && !problem.Fatal && strings.Contains(found.Text, " will wait for one"):
			continue // it does not wait: it is refused for the same reason
		case found.Code == cluster.ProblemIngressTag && strings.HasPrefix(found.Subject, "ingress."):
			problem.Code = project.ProblemIngressTag
		}
		problems = append(problems, problem)
	}
	for _, group := range unplaceable {
		failure := j.dryRun.FailedTGAllocs[group]
		if lackEngine[group] || j.DockerSocket != "" && slices.ContainsFunc(failure.Filtered(), lacksDockerEngine) {
			// This comes first, because allowing the socket's path does not help without the engine.
			problems = slices.Insert(problems, 0, project.Problem{Code: project.ProblemNoDockerEngine, Service: j.DockerSocket, Fatal: true,
				Text: "the Docker socket needs a node with Docker Engine, and no suitable node has it: " +
					`install Docker on one and set engine = "docker" in its plugin "docker" config, or remove the mount`})
		} else if !explained || failsConstraints(failure) {
			problems = append(problems, c.failureProblems(j.spec, group, failure, allowable)...)
		}
	}
	return problems
}

// failsConstraints reports whether constraints alone exclude all nodes, so that allowing options is not enough.
func failsConstraints(failure cluster.AllocMetric) bool {
	filtered := failure.Filtered()
	return len(filtered) > 0 && !slices.ContainsFunc(filtered, func(r cluster.Rejection) bool { return r.Code != cluster.PlacementConstraint })
}

func lacksDockerEngine(r cluster.Rejection) bool {
	return r.Attribute == "${attr.driver.docker.version}"
}

// failureProblems explains why no node can run a group. allowable means that an AllowanceError will have the
// remedy for the options that are not allowed.
func (c placementContext) failureProblems(job *cluster.Job, group string, failure cluster.AllocMetric, allowable bool) (problems []project.Problem) {
	service, at := job.Group(group).Tasks[0].Name, cluster.Path("").Label("group", group)
	add := func(code project.ProblemCode, path cluster.Path, text string) {
		problems = append(problems, project.Problem{Code: code, Service: service, Path: path, Text: text, Fatal: true})
	}
	for _, r := range failure.Exhausted() {
		if r.Code == cluster.PlacementPortInUse && r.Holder != "" {
			add(project.ProblemPortInUse, at.Field("port"), c.describePort(r.PlacementReason))
		}
	}
	for _, r := range slices.Concat(failure.Filtered(), failure.Exhausted()) {
		switch {
		case len(problems) > 0:
		case r.Code == cluster.PlacementShareInUse:
			add("", at.Field("volume"), r.Detail+", and this service cannot run beside it: stop the other writers so that all start on a suitable node, "+
				"or mount the volume read-only")
		case r.Code == cluster.PlacementOption && allowable:
			add(project.ProblemUnrunnable, at.Label("task", r.Task).Field("config").Field(r.Option), r.Detail)
		case r.Code == cluster.PlacementVolumeMissing && c.volumes[r.Volume].Name == "":
			add(project.ProblemVolumeMissing, at.Field("volume"), c.describeMissingVolume(r.Volume, job.Namespace))
		}
	}
	if len(problems) == 0 {
		code, text := describeFailure(failure, job.Namespace)
		add(code, at, failureSummary(failure)+": "+text+c.note)
	}
	return problems
}

// failureSummary allows for the nodes that are excluded only because they get another replica.
func failureSummary(failure cluster.AllocMetric) string {
	if slices.ContainsFunc(failure.Filtered(), func(r cluster.Rejection) bool {
		return r.Code == cluster.PlacementDistinctHosts || r.Code == cluster.PlacementDistinctProperty
	}) {
		return "not all of its replicas can run"
	}
	return "no node can run it"
}

func (c placementContext) describePort(r cluster.PlacementReason) string {
	if strings.HasPrefix(r.Holder, "an allocation") { // of the same dry run
		return fmt.Sprintf("port %d can be published once on each node, and too few nodes can run the service: run fewer replicas", r.Port)
	}
	holder, _, _ := strings.Cut(r.Holder, " (allocation ")
	if stub, known := c.jobs[r.HolderJob]; known && stub.Meta[project.MetaProject] != "" {
		job := cluster.Job{ID: stub.ID, ParentID: stub.ParentID, Meta: stub.Meta}
		holder = strings.Replace(holder, fmt.Sprintf("job %q", stub.ID), job.DisplayName(), 1)
	}
	return fmt.Sprintf("port %d is in use by %s, and no other node can run the service: publish another port", r.Port, holder)
}

func (c placementContext) describeMissingVolume(name, namespace string) string {
	arguments, hint := cluster.ShellWord(name), ""
	if namespace != "" && namespace != cluster.DefaultNamespace {
		arguments += " -namespace " + cluster.ShellWord(namespace)
	}
	if near := cluster.Nearest(name, slices.Sorted(maps.Keys(c.volumes))); near != "" {
		hint = fmt.Sprintf(" (did you mean %q?)", near)
	}
	return fmt.Sprintf("volume %q does not exist%s: create it with `cluster volume create -name %s`, or restore it with `cluster volume restore %[3]s BACKUP`",
		name, hint, arguments)
}

// describeFailure returns the reasons of a failed placement. code is that of the first, if it has one.
func describeFailure(failure cluster.AllocMetric, namespace string) (code project.ProblemCode, _ string) {
	var reasons []string
	add := func(c project.ProblemCode, text string) {
		if len(reasons) == 0 {
			code = c
		}
		reasons = lists.AppendUnique(reasons, text)
	}
	for _, r := range failure.Exhausted() {
		add(describeShortage(r.PlacementReason, failure))
	}
	onlyConstraints := len(reasons) == 0 && failsConstraints(failure)
	for _, r := range failure.Filtered() {
		switch c, wanted, remedy := describeConstraint(r.PlacementReason); {
		case r.Code != cluster.PlacementConstraint:
			add("", describeRejection(r.PlacementReason, namespace))
		case onlyConstraints && len(failure.Filtered()) == 1:
			add(c, "no ready node has "+wanted+": "+remedy)
		default:
			add(c, "it needs a node with "+wanted)
		}
	}
	switch {
	case len(reasons) > 0:
	case failure.NodePool != "" && failure.NodePool != cluster.DefaultNodePool && failure.NodesInPool == 0:
		add(project.ProblemNodePool, fmt.Sprintf("node pool %q has no ready node: `cluster node pool list` shows the pools", failure.NodePool))
	default:
		add("", "no ready node meets its requirements: see `cluster node status`")
	}
	return code, strings.Join(reasons, "; ")
}

func describeShortage(r cluster.PlacementReason, failure cluster.AllocMetric) (project.ProblemCode, string) {
	const text = "it reserves %s of %s, and no suitable node has more than %s free: lower the reservation, or add a node"
	size := func(mb int) string { return bytesize.Format(int64(mb) << 20) }
	switch asked, free := failure.Asked, failure.Free; {
	case r.Detail == "memory" && asked.MemoryMB > 0:
		return project.ProblemMemory, fmt.Sprintf(text, size(asked.MemoryMB), "memory", size(free.MemoryMB))
	case r.Detail == "cpu" && asked.CPU > 0:
		return project.ProblemCPU, fmt.Sprintf(text, fmt.Sprint(asked.CPU, " MHz"), "CPU", fmt.Sprint(free.CPU, " MHz"))
	case r.Detail == "disk" && asked.DiskMB > 0:
		return "", fmt.Sprintf(text, size(asked.DiskMB), "disk space", size(free.DiskMB))
	}
	return "", "the suitable nodes are out of capacity (" + r.Text() + ")"
}

// describeConstraint returns what a node must have for a constraint, and the remedy if none has it.
func describeConstraint(r cluster.PlacementReason) (_ project.ProblemCode, wanted, remedy string) {
	const listNodes = "`cluster node status` lists the nodes"
	attribute, condition := strings.Trim(r.Attribute, "${}"), strings.TrimSpace(strings.TrimPrefix(r.Detail, r.Attribute))
	value, isEqual := strings.CutPrefix(condition, "= ")
	label, isLabel := strings.CutPrefix(attribute, "meta.")
	switch {
	case isLabel && isEqual:
		return project.ProblemConstraint, "the label " + label + "=" + value,
			"set it with `cluster node meta apply -node-id NODE " + cluster.ShellWord(label+"="+value) + "`"
	case isLabel:
		return project.ProblemConstraint, "a label that meets " + label + " " + condition, "set one with `cluster node meta apply`"
	case attribute == "node.unique.name" && isEqual:
		return project.ProblemNodeName, fmt.Sprintf("the name %q", value), listNodes
	case attribute == "node.unique.id" && isEqual:
		return "", "the ID " + value, listNodes
	case attribute == "attr.cpu.arch" && isEqual:
		return project.ProblemArchitecture, "the architecture " + value, "use an image for another one, or add such a node"
	}
	return project.ProblemConstraint, "attributes that meet " + cmp.Or(r.Detail, "its constraints"), listNodes
}

func describeRejection(r cluster.PlacementReason, namespace string) string {
	switch r.Code {
	case cluster.PlacementVolumeInUse:
		return fmt.Sprintf("volume %q allows one container at a time: run one replica, and stop the volume's other users", r.Volume)
	case cluster.PlacementDistinctHosts, cluster.PlacementDistinctProperty:
		return "its placement rules keep replicas apart, and too few nodes are suitable: run fewer replicas, or add a node"
	case cluster.PlacementOption:
		return r.Detail + ": " + r.Remedy
	case cluster.PlacementVolumeMissing:
		return fmt.Sprintf("volume %q is on another node", r.Volume)
	}
	text := strings.NewReplacer("host volume", "volume", "the allocation", "the service").Replace(r.Text())
	return strings.TrimSuffix(text+": "+r.Advice(namespace), ": ")
}

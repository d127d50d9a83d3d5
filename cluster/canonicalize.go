package cluster

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// canonicalizeJob fills in derived fields and gives equivalent values one form.
func canonicalizeJob(j *Job, draft bool) {
	setDefault(&j.Name, j.ID)
	if j.Priority == 0 {
		j.Priority = 50
	}
	for i := range j.TaskGroups {
		canonicalizeGroup(j, &j.TaskGroups[i], draft)
	}
	if !draft {
		j.expandServiceNames()
		j.addGateways()
	}
}

func setDefault(field *string, text string) {
	if *field == "" {
		*field = text
	}
}

func canonicalizeGroup(j *Job, g *TaskGroup, draft bool) {
	if g.Disconnect == nil && !draft {
		g.Disconnect = g.legacyDisconnect(j.IsSystem())
	}
	if s := g.Scaling; s != nil {
		if s.Min == nil {
			s.Min = new(int64(g.Count))
		}
	}
	for i := range g.Networks {
		sortPorts(&g.Networks[i])
	}
	for i := range g.Services {
		setDefault(&g.Services[i].Name, defaultServiceName(j, g, nil))
		if m := g.Services[i].Connect; m != nil && m.SidecarTask != nil {
			canonicalizeLogs(m.SidecarTask.LogConfig)
		}
	}
	for t := range g.Tasks {
		canonicalizeTask(&g.Tasks[t])
		for i := range g.Tasks[t].Services {
			setDefault(&g.Tasks[t].Services[i].Name, defaultServiceName(j, g, &g.Tasks[t]))
		}
	}
}

// scalingTypes are the types of a task's scaling policies by their labels.
var scalingTypes = map[string]string{"cpu": "vertical_cpu", "mem": "vertical_mem"}

func canonicalizeTask(t *Task) {
	for i := range t.Resources.Networks {
		sortPorts(&t.Resources.Networks[i])
	}
	canonicalizeLogs(&t.LogConfig)
	for i := range t.Artifacts {
		canonicalizeArtifact(&t.Artifacts[i])
	}
	for i := range t.Templates {
		canonicalizeTemplate(&t.Templates[i])
	}
	for i := range t.ScalingPolicies {
		s := &t.ScalingPolicies[i]
		setDefault(&s.Type, cmp.Or(scalingTypes[s.Label], s.Label))
		s.Label = ""
	}
	if own := t.defaultIdentities(); len(own) == 1 { // Validate rejects more than one
		t.Identity = new(t.Identities[own[0]])
		if t.Identities = slices.Delete(t.Identities, own[0], own[0]+1); len(t.Identities) == 0 {
			t.Identities = nil
		}
	}
	if v := t.Vault; v != nil {
		v.ChangeSignal = changeSignal(v.ChangeMode, v.ChangeSignal)
	}
}

func canonicalizeLogs(l *LogConfig) {
	if l.Enabled != nil {
		l.Disabled, l.Enabled = !*l.Enabled, nil
	}
}

// defaultIdentities returns the indexes of the identities that belong in Identity.
func (t *Task) defaultIdentities() []int {
	var own []int
	for i, w := range t.Identities {
		if w.Name == "" || w.Name == DefaultIdentity {
			own = append(own, i)
		}
	}
	return own
}

// canonicalizeArtifact sets the default destination. A single file is named after the last element
// of its URL.
func canonicalizeArtifact(a *Artifact) {
	if a.RelativeDest != "" {
		return
	}
	a.RelativeDest = "local/"
	if a.GetterMode == "file" {
		source, _, _ := strings.Cut(a.GetterSource, "?")
		a.RelativeDest += path.Base(source)
	}
}

func canonicalizeTemplate(t *Template) {
	t.ChangeSignal = changeSignal(t.ChangeMode, t.ChangeSignal)
}

// changeSignal returns the canonical signal for a change mode, SIGHUP by default.
func changeSignal(mode, signal string) string {
	if signal == "" && mode == "signal" {
		return "SIGHUP"
	}
	return strings.ToUpper(signal)
}

// sortPorts moves static ports to ReservedPorts and the others to DynamicPorts.
func sortPorts(n *Network) {
	all := slices.Concat(n.ReservedPorts, n.DynamicPorts)
	n.ReservedPorts, n.DynamicPorts = nil, nil
	for _, port := range all {
		if port.Value > 0 {
			n.ReservedPorts = append(n.ReservedPorts, port)
		} else {
			n.DynamicPorts = append(n.DynamicPorts, port)
		}
	}
}

// defaultServiceName joins the job, group and task names. t is nil for a group service.
func defaultServiceName(j *Job, g *TaskGroup, t *Task) string {
	base := j.Name + "-" + g.Name
	if t != nil {
		base += "-" + t.Name
	}
	return base
}

// expandServiceNames replaces ${JOB}, ${TASKGROUP}, ${TASK} and ${BASE} in service names.
func (j *Job) expandServiceNames() {
	for i := range j.TaskGroups {
		g := &j.TaskGroups[i]
		for s := range g.Services {
			expandServiceName(&g.Services[s], j.Name, g.Name, "group")
		}
		for t := range g.Tasks {
			for s := range g.Tasks[t].Services {
				expandServiceName(&g.Tasks[t].Services[s], j.Name, g.Name, g.Tasks[t].Name)
			}
		}
	}
}

func expandServiceName(s *Service, job, group, task string) {
	base := job + "-" + group + "-" + task
	if strings.Contains(base, "${") {
		return // such names are invalid, and expanding them would not be idempotent
	}
	s.Name = strings.NewReplacer("${JOB}", job, "${TASKGROUP}", group, "${TASK}", task, "${BASE}", base).Replace(s.Name)
	setDefault(&s.Name, base) // if the expansion is empty
}

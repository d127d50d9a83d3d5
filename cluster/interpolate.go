package cluster

import (
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
)

// TaskDirs are the directories of a task as the task itself sees them.
type TaskDirs struct{ Alloc, Local, Secrets string }

// Scope is what `${…}` in a job may name once the allocation has a node: the environment of its task and the values
// of the node. The zero Scope names nothing.
type Scope struct {
	env     map[string]string
	node    *Node
	secrets map[string]string // by their references, such as secret.db.password
}

// Given is what a task is given before it starts, beyond what its job and its node say.
type Given struct {
	Env     map[string]string // more variables, which win over those of the cluster, and not over the task's own
	Files   map[string]string // those of files that were made for it, which win over all others
	Secrets map[string]string // what `${secret.NAME.KEY}` stands for, by NAME.KEY
}

// GroupScope is what the services of the allocation's group may name.
func (a *Allocation) GroupScope(n *Node) Scope {
	env := newEnvironment()
	a.addAllocEnv(env, n, "")
	if group := a.Group(); group != nil {
		env.meta(a.Job, group.Meta)
	}
	return env.scope(n, nil)
}

// TaskScope is what the named task and its services may name: all of the task's environment, in which the task's own
// `env` wins. A task that the group does not have is a task without settings.
func (a *Allocation) TaskScope(n *Node, name string, dirs TaskDirs) Scope {
	return a.TaskScopeWith(n, name, dirs, Given{})
}

// TaskScopeWith is TaskScope of a task that was given something.
func (a *Allocation) TaskScopeWith(n *Node, name string, dirs TaskDirs, given Given) Scope {
	env := newEnvironment()
	a.addAllocEnv(env, n, name)
	var task Task
	group := a.Group()
	if group != nil {
		if found := group.Task(name); found != nil {
			task = *found
		}
		env.meta(a.Job, group.Meta, task.Meta)
	}
	env.set("TASK_NAME", name)
	env.set("ALLOC_DIR", dirs.Alloc)
	env.set("TASK_DIR", dirs.Local)
	env.set("SECRETS_DIR", dirs.Secrets)
	granted := a.Granted(&task)
	env.set("CPU_LIMIT", strconv.Itoa(granted.CPU))
	if cores := a.Grant(name).Cores; len(cores) > 0 {
		env.set("CPU_CORES", CoreList(cores))
	}
	env.set("MEMORY_LIMIT", strconv.Itoa(task.Resources.MemoryMB))
	if most := a.Grant(name).MemoryMaxMB; most != 0 {
		env.set("MEMORY_MAX_LIMIT", strconv.Itoa(most))
	}
	if devices := a.Grant(name).Devices; len(devices) > 0 {
		env.devices(n, devices)
	}
	maps.Copy(env.vars, given.Env)
	maps.Copy(env.vars, given.Files) // which the task's own may name
	env.secrets = given.Secrets
	scope := env.scope(n, task.Env)
	maps.Copy(scope.env, given.Files)
	return scope
}

// maxVariableSize bounds what a variable becomes by those that it names: Linux starts no process with a longer one. maxEnvSize is for all
// of a task.
const (
	maxVariableSize = 128 << 10
	maxEnvSize      = 4 << 20
)

// resolve is the environment that a task's own variables make, which may name one another in any order, and everything in the scope. One
// that names itself means what the scope has. Those that name each other in a circle, or name one that does, are listed: what
// they name of their kind stays as it is written. So does what would become too long.
func (s Scope) resolve(own map[string]string) (resolved map[string]string, circular []string) {
	r := envResolver{scope: s, own: own, done: make(map[string]string, len(own)), started: map[string]bool{}}
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if !r.resolve(name) {
			circular = append(circular, name)
		}
	}
	partly := map[string]string{}
	for _, name := range circular {
		partly[name] = r.interpolate(name)
	}
	maps.Copy(r.done, partly)
	return r.done, circular
}

type envResolver struct {
	scope   Scope
	own     map[string]string
	done    map[string]string
	started map[string]bool // begun and not done: in a circle, or not yet known not to be
	size    int             // of what is done
}

// resolve reports whether the variable has its value.
func (r *envResolver) resolve(name string) bool {
	if _, done := r.done[name]; done || r.started[name] {
		return done
	}
	text := r.own[name]
	if !strings.Contains(text, "${") {
		r.done[name] = text
		return true
	}
	r.started[name] = true
	whole := true
	expandReferences(text, func(inner string) (string, bool) {
		inner = variableName(inner)
		if _, isOwn := r.own[inner]; isOwn && inner != name && !r.resolve(inner) {
			whole = false
		}
		return "", false
	})
	if whole {
		r.done[name] = r.interpolate(name)
	}
	return whole
}

// interpolate is the variable's text with what is known by now.
func (r *envResolver) interpolate(name string) string {
	size := 0
	text := expandReferences(r.own[name], func(inner string) (string, bool) {
		value, known := r.done[variableName(inner)]
		if _, isOwn := r.own[variableName(inner)]; !isOwn || variableName(inner) == name {
			value, known = r.scope.lookup(inner)
		}
		if size += len(value); size > maxVariableSize || r.size+size > maxEnvSize {
			return "", false
		}
		return value, known
	})
	r.size += size
	return text
}

// variableName is the variable that a reference means, if it means one.
func variableName(reference string) string {
	if inner, ok := strings.CutPrefix(reference, `env["`); ok {
		if inner, ok = strings.CutSuffix(inner, `"]`); ok {
			return inner
		}
	}
	return reference
}

// Env is the environment of the scope's task. It is the caller's.
func (s Scope) Env() map[string]string { return maps.Clone(s.env) }

// Interpolate is the text with every `${name}` replaced that the scope knows; others stay as they are.
// Names are those of environment variables, then those of node values; `${env["NAME"]}` is a variable too.
func (s Scope) Interpolate(text string) string { return expandReferences(text, s.lookup) }

// expandReferences is the text with every `${name}` replaced that lookup knows.
func expandReferences(text string, lookup func(name string) (string, bool)) string {
	if !strings.Contains(text, "${") {
		return text
	}
	var b strings.Builder
	for {
		before, after, found := strings.Cut(text, "${")
		b.WriteString(before)
		if !found {
			return b.String()
		}
		const longest = 512 // of a name; a bound, so that much text without ends takes no more than one pass
		name, _, closed := strings.Cut(after[:min(len(after), longest)], "}")
		value, known := "", false
		if closed {
			value, known = lookup(name)
		}
		if !known {
			b.WriteString("${")
			text = after
			continue
		}
		b.WriteString(value)
		text = after[len(name)+1:]
	}
}

// InterpolateValue is the value, as JSON has values, with every string in it interpolated, at any depth.
// Keys stay. The value given is not modified.
func (s Scope) InterpolateValue(value any) any {
	switch value := value.(type) {
	case string:
		return s.Interpolate(value)
	case []any:
		out := make([]any, len(value))
		for i := range value {
			out[i] = s.InterpolateValue(value[i])
		}
		return out
	case []string:
		out := make([]string, len(value))
		for i := range value {
			out[i] = s.Interpolate(value[i])
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(value))
		for key := range value {
			out[key] = s.InterpolateValue(value[key])
		}
		return out
	case map[string]string:
		out := make(map[string]string, len(value))
		for key := range value {
			out[key] = s.Interpolate(value[key])
		}
		return out
	case []map[string]any:
		out := make([]map[string]any, len(value))
		for i := range value {
			out[i], _ = s.InterpolateValue(value[i]).(map[string]any)
		}
		return out
	}
	return value
}

func (s Scope) lookup(name string) (string, bool) {
	if inner := variableName(name); inner != name {
		value, known := s.env[inner]
		return value, known
	}
	if !isReference(name) {
		return "", false
	}
	if value, known := s.env[name]; known {
		return value, true
	}
	if strings.HasPrefix(name, "NOMAD_") || strings.HasPrefix(name, "CLUSTER_") {
		value, known := s.env[sanitizeEnvName(name)]
		return value, known
	}
	if inner, ok := strings.CutPrefix(name, "secret."); ok {
		value, known := s.secrets[inner]
		return value, known
	}
	if s.node == nil {
		return "", false
	}
	if name == "node.region" {
		return GlobalRegion, true
	}
	if inner, ok := strings.CutPrefix(name, "node."); ok && (strings.HasPrefix(inner, "attr.") || strings.HasPrefix(inner, "meta.")) {
		name = inner
	}
	return s.node.Resolve("${" + name + "}")
}

func isReference(name string) bool {
	for _, r := range name {
		if !isWordChar(r) && r != '.' && r != '-' {
			return false
		}
	}
	return name != ""
}

func isWordChar(r rune) bool {
	return r == '_' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

// sanitizeEnvName is the name with everything replaced that a shell would not take in the name of a variable.
func sanitizeEnvName(name string) string {
	return strings.Map(func(r rune) rune {
		if isWordChar(r) {
			return r
		}
		return '_'
	}, name)
}

// environment collects the variables that the cluster gives to a task.
type environment struct {
	vars map[string]string
	refs map[string]string // those of the job's metadata that name others

	secrets map[string]string // see Scope
}

func newEnvironment() environment {
	return environment{vars: make(map[string]string, 80), refs: map[string]string{}}
}

// scope is what the environment names on a node, with a task's own variables, which win.
func (e environment) scope(n *Node, own map[string]string) Scope {
	scope := Scope{e.vars, n, e.secrets}
	if len(e.refs) > 0 {
		maps.Copy(e.refs, own)
		own = e.refs
	}
	resolved, _ := scope.resolve(own)
	maps.Copy(scope.env, resolved)
	return scope
}

// set adds a variable under both of its names.
func (e environment) set(name, value string) {
	e.vars["NOMAD_"+name] = value
	e.vars["CLUSTER_"+name] = value
}

// devices adds where the task finds its devices, and what their own tools read.
func (e environment) devices(n *Node, devices []AllocatedDevice) {
	if n != nil {
		paths, _ := n.Files(devices)
		e.set("DEVICES", strings.Join(paths, ","))
	}
	var cards []string
	for _, d := range devices {
		if d.Vendor == "nvidia" && d.Type == "gpu" {
			cards = append(cards, d.DeviceIDs...)
		}
	}
	if len(cards) > 0 {
		e.vars["NVIDIA_VISIBLE_DEVICES"] = strings.Join(cards, ",")
	}
}

// meta adds the metadata of the job and of the levels in it, of which later ones win, upper-cased and as written.
func (e environment) meta(j *Job, levels ...map[string]string) {
	dispatchKeys := j.dispatchMetaKeys()
	merged := maps.Clone(dispatchKeys)
	if merged == nil {
		merged = map[string]string{}
	}
	for _, level := range append([]map[string]string{j.Meta}, levels...) {
		maps.Copy(merged, level)
	}
	set := func(name, key, value string) {
		e.set(name, value)
		delete(e.refs, "NOMAD_"+name)
		delete(e.refs, "CLUSTER_"+name)
		if _, given := dispatchKeys[key]; !given && strings.Contains(value, "${") { // who launches a job gives texts, and no references
			e.refs["NOMAD_"+name], e.refs["CLUSTER_"+name] = value, value
		}
	}
	for key, value := range merged {
		set("META_"+sanitizeEnvName(strings.ToUpper(key)), key, value)
	}
	for key, value := range merged { // what is written in this spelling wins over what became it
		set("META_"+sanitizeEnvName(key), key, value)
	}
}

// dispatchMetaKeys are the keys that a dispatched job could have been given, each empty: so a task finds a variable for each of them.
func (j *Job) dispatchMetaKeys() map[string]string {
	if !j.Dispatched || j.ParameterizedJob == nil {
		return nil
	}
	empty := make(map[string]string, len(j.ParameterizedJob.MetaOptional))
	for _, key := range slices.Concat(j.ParameterizedJob.MetaOptional, j.ParameterizedJob.MetaRequired) {
		empty[key] = ""
	}
	return empty
}

// addAllocEnv adds what the task is told of its allocation, or with task "" what the group's services may name. A nil node is a node without a name.
func (a *Allocation) addAllocEnv(e environment, n *Node, task string) {
	e.set("ALLOC_ID", a.ID.String())
	e.set("SHORT_ALLOC_ID", a.ID.Short())
	e.set("ALLOC_NAME", a.Name())
	e.set("ALLOC_INDEX", strconv.Itoa(int(a.Index)))
	e.set("GROUP_NAME", a.TaskGroup)
	e.set("JOB_ID", a.Job.ID)
	e.set("JOB_NAME", a.Job.Name)
	if a.Job.ParentID != "" {
		e.set("JOB_PARENT_ID", a.Job.ParentID)
	}
	e.set("NAMESPACE", a.Namespace())
	e.set("REGION", GlobalRegion)
	if n != nil {
		e.set("DC", n.Datacenter)
	}
	own, others := a.portsFor(task)
	for _, port := range slices.Concat(others, own) {
		label, ip := sanitizeEnvName(port.Label), port.address(n)
		host, inside := strconv.Itoa(int(port.Value)), strconv.Itoa(int(port.listenPort()))
		e.set("IP_"+label, ip)
		e.set("HOST_IP_"+label, ip)
		e.set("PORT_"+label, inside)
		e.set("ALLOC_PORT_"+label, inside)
		e.set("HOST_PORT_"+label, host)
		e.set("ADDR_"+label, net.JoinHostPort(ip, host))
		e.set("HOST_ADDR_"+label, net.JoinHostPort(ip, host))
		if own := a.NetworkStatus.Main(); own != "" {
			e.set("ALLOC_INTERFACE_"+label, a.NetworkStatus.InterfaceName)
			e.set("ALLOC_IP_"+label, own)
			e.set("ALLOC_ADDR_"+label, net.JoinHostPort(own, inside))
		}
	}
	e.upstreams(a.Group(), n)
}

// address is the IP address at which the port is reached: the one that it was given, unless the node has that no more.
func (p AllocatedPort) address(n *Node) string {
	if n == nil || p.Named { // another address might be open to others
		return p.HostIP
	}
	if ip := net.ParseIP(p.HostIP); ip != nil && !ip.IsUnspecified() && (n.hasAddress(p.HostIP) || n.Address() == "") {
		return p.HostIP
	}
	return n.Address()
}

// PortsOn are the allocation's ports with the addresses at which they are reached now.
func (a *Allocation) PortsOn(n *Node) []AllocatedPort {
	ports := slices.Clone(a.Ports)
	for i, p := range ports {
		ports[i].HostIP = p.address(n)
	}
	return ports
}

// This file builds a task's environment variables and interpolates ${…} references.

package cluster

import (
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
)

// TaskAPISocket is the name of the Unix socket in each task's secrets directory that serves the API.
const TaskAPISocket = "api.sock"

// TaskDirs are a task's directories as the task sees them.
type TaskDirs struct{ Alloc, Local, Secrets string }

// Scope resolves `${…}` references in a job once the allocation has a node: to the task's
// environment and the node's values. The zero Scope resolves nothing.
type Scope struct {
	env     map[string]string
	node    *Node
	secrets map[string]string // by reference, such as secret.db.password
}

// TaskInputs holds a task's inputs that come from neither its job nor its node.
type TaskInputs struct {
	Env     map[string]string // extra variables; they override the cluster's, but not the task's own
	Files   map[string]string // variables from rendered env templates; they override all others
	Secrets map[string]string // values of `${secret.NAME.KEY}`, by NAME.KEY
}

// GroupScope returns the scope for the services of the allocation's group.
func (a *Allocation) GroupScope(n *Node) Scope {
	env := newEnvironment()
	a.addAllocEnv(env, n, "")
	if group := a.Group(); group != nil {
		env.meta(a.Job, group.Meta)
	}
	return env.scope(n, nil)
}

// TaskScope returns the scope for the named task and its services: the task's whole environment, in
// which its own `env` takes precedence. An unknown task is treated as one without settings.
func (a *Allocation) TaskScope(n *Node, name string, dirs TaskDirs) Scope {
	return a.TaskScopeWith(n, name, dirs, TaskInputs{})
}

// TaskScopeWith is like TaskScope with additional inputs.
func (a *Allocation) TaskScopeWith(n *Node, name string, dirs TaskDirs, given TaskInputs) Scope {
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
	env.set("UNIX_ADDR", "unix://"+dirs.Secrets+"/"+TaskAPISocket)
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
	maps.Copy(env.vars, given.Files) // the task's own variables can refer to these
	env.secrets = given.Secrets
	scope := env.scope(n, task.Env)
	maps.Copy(scope.env, given.Files)
	return scope
}

// maxVariableSize limits the expansion of one variable: Linux starts no process with a longer one.
// maxEnvSize limits that of all variables of a task.
const (
	maxVariableSize = 128 << 10
	maxEnvSize      = 4 << 20
)

// resolve expands a task's own variables, which can refer to the scope and to each other in any
// order. A self-reference means the scope's value. Variables that are in a cycle, or refer to one,
// are returned in circular, and their references to each other stay unexpanded. So do references
// that would exceed the size limits.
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
	started map[string]bool // started but not done: in progress, or in a cycle
	size    int             // total size of the expansions in done
}

// resolve expands the variable, and reports whether that succeeded.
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

// interpolate returns the variable's text with the references resolved so far.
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

// variableName returns NAME for the reference env["NAME"], and any other reference unchanged.
func variableName(reference string) string {
	if inner, ok := strings.CutPrefix(reference, `env["`); ok {
		if inner, ok = strings.CutSuffix(inner, `"]`); ok {
			return inner
		}
	}
	return reference
}

// Env returns a copy of the scope's environment.
func (s Scope) Env() map[string]string { return maps.Clone(s.env) }

// Interpolate replaces every `${name}` that the scope knows, and leaves others unchanged.
// Environment variables take precedence over node values. `${env["NAME"]}` also refers to a
// variable.
func (s Scope) Interpolate(text string) string { return expandReferences(text, s.lookup) }

// expandReferences replaces every `${name}` that lookup knows.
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
		const longest = 512 // limits a name, which keeps the cost linear for text without closing braces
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

// InterpolateValue returns a copy of a JSON value with every string interpolated, at any depth.
// Keys are not interpolated.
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

// sanitizeEnvName replaces characters that a shell does not allow in a variable name with
// underscores.
func sanitizeEnvName(name string) string {
	return strings.Map(func(r rune) rune {
		if isWordChar(r) {
			return r
		}
		return '_'
	}, name)
}

// environment collects the variables that the cluster sets for a task.
type environment struct {
	vars map[string]string
	refs map[string]string // metadata variables that contain references

	secrets map[string]string // see Scope
}

func newEnvironment() environment {
	return environment{vars: make(map[string]string, 80), refs: map[string]string{}}
}

// scope returns the scope for the environment on a node. The task's own variables take precedence.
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

// set adds a variable with both the NOMAD_ and the CLUSTER_ prefix.
func (e environment) set(name, value string) {
	e.vars["NOMAD_"+name] = value
	e.vars["CLUSTER_"+name] = value
}

// devices adds the task's device paths, and the variables that vendor tools read.
func (e environment) devices(n *Node, devices []AllocatedDevice) {
	if n != nil {
		paths, _ := n.DevicePaths(devices)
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

// meta adds the metadata of the job and of each further level, which overrides earlier ones. Keys
// are added both uppercased and as written.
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
		if _, given := dispatchKeys[key]; !given && strings.Contains(value, "${") { // dispatch metadata is literal text, never interpolated
			e.refs["NOMAD_"+name], e.refs["CLUSTER_"+name] = value, value
		}
	}
	for key, value := range merged {
		set("META_"+sanitizeEnvName(strings.ToUpper(key)), key, value)
	}
	for key, value := range merged { // an exact key overrides an uppercased one
		set("META_"+sanitizeEnvName(key), key, value)
	}
}

// dispatchMetaKeys returns every key that a dispatched job could have received, with an empty
// value, so that each has a variable.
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

// addAllocEnv adds the allocation's variables for a task, or for the group's services if task is
// "". n can be nil.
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
	if address := a.ownAddress(n); address != "" {
		e.set("ALLOC_IP", address)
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

// address returns the port's assigned IP address, or the node's current address if the node no
// longer has that one.
func (p AllocatedPort) address(n *Node) string {
	if n == nil || p.Named { // another address could expose the port more widely
		return p.HostIP
	}
	if ip := net.ParseIP(p.HostIP); ip != nil && !ip.IsUnspecified() && (n.hasAddress(p.HostIP) || n.Address() == "") {
		return p.HostIP
	}
	return n.Address()
}

// PortsOn returns the allocation's ports with their current addresses on the node.
func (a *Allocation) PortsOn(n *Node) []AllocatedPort {
	ports := slices.Clone(a.Ports)
	for i, p := range ports {
		ports[i].HostIP = p.address(n)
	}
	return ports
}

// This file validates services and their health checks.

package cluster

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	minCheckTime = time.Second
	maxNotes     = 255 // characters
)

var (
	httpMethod = regexp.MustCompile(`^[A-Za-z]{1,20}$`)
	// reservedServiceNames are the labels with a special meaning in DNS names such as
	// web.ns.cluster.internal.
	reservedServiceNames = []string{"ns", "tag", "node", "dc", "region"}
)

// serviceValidator checks the services of a group and its tasks.
type serviceValidator struct {
	*validator
	group    *TaskGroup
	ports    map[string]bool
	provider string
	seen     map[[2]string]bool // by name and port
}

// services checks the services of a group and of its tasks.
func (v *validator) services(at Path, g *TaskGroup, ports map[string]bool) {
	count := len(g.AllServices())
	v.check(count <= maxServices, at, "The group has %d services, the limit is %d", count, maxServices)
	c := serviceValidator{validator: v, group: g, ports: ports, seen: map[[2]string]bool{}}
	for i := range g.Services {
		c.service(at.Index("service", i), &g.Services[i], nil)
	}
	for t := range g.Tasks {
		task := &g.Tasks[t]
		for i := range task.Services {
			c.service(at.Label("task", task.Name).Index("service", i), &task.Services[i], task)
		}
	}
	v.upstreams(at, g)
}

// service checks a service of the task, or of the group if task is nil.
func (v *serviceValidator) service(at Path, s *Service, task *Task) {
	name := at.Field("name")
	if strings.Contains(s.Name, "${") {
		v.check(len(s.Name) <= MaxNameLength, name, "The service name %s… is %d bytes long, the limit is %d", quote(s.Name), len(s.Name), MaxNameLength)
	} else {
		v.check(isLabel(s.Name), name, "Service name must be valid per RFC 1123 and can contain only alphanumeric characters or dashes and must be no longer than 63 characters: %s", quote(s.Name))
		v.warn(slices.Contains(reservedServiceNames, strings.ToLower(s.Name)), name, "service name %s is reserved in DNS names such as web.ns.cluster.internal: the service cannot be resolved by that name", quote(s.Name))
	}
	v.check(v.provider == "" || v.provider == s.Provider, at.Field("provider"), "Multiple service providers used: group services must use the same provider, got %q and %s", v.provider, quote(s.Provider))
	v.provider = cmp.Or(v.provider, s.Provider)
	key := [2]string{s.Name, s.PortLabel}
	v.check(!v.seen[key], at, "Service %s with port %s is defined twice in the group; give it another name", quote(s.Name), quote(s.PortLabel))
	v.seen[key] = true
	v.check(s.Address == "" || s.AddressMode == "auto", at.Field("address"), `Service address must only be set with address_mode "auto"`)
	_, err := netip.ParseAddr(s.Address)
	v.warn(s.Address != "" && err != nil && !strings.Contains(s.Address, "${"), at.Field("address"), "%s is not an IP address: the service is registered, but its DNS name does not resolve", quote(s.Address))
	v.secrets(at, s)
	v.owner(at, s, task)
	v.port(at.Field("port"), s.PortLabel)
	v.checkRestart(at.Field("check_restart"), s.CheckRestart, nil)
	if s.Weights != nil {
		v.weights(at.Field("weights"), s.Weights)
	}
	if s.Identity != nil {
		v.check(len(s.Identity.Audience) > 0, at.Field("identity"), "Service identity must provide at least one target aud value")
		v.identity(at.Field("identity"), s.Identity)
	}
	v.connect(at.Field("connect"), s, task)
	v.check(len(s.Checks) <= maxChecks, at, "The service has %d checks, the limit is %d", len(s.Checks), maxChecks)
	for i := range s.Checks {
		path := at.Index("check", i)
		v.healthCheck(path, s, &s.Checks[i])
		v.nomadProviderCheck(path, s, &s.Checks[i])
		script := s.Checks[i].Type == CheckScript && task == nil && s.TaskName == "" && s.Checks[i].TaskName == ""
		v.check(!script, path, "Service %s: a script check in a group's service must specify the task parameter; set task to the task it runs in", quote(s.Name))
	}
}

// secrets warns about secret references that are not interpolated: registrations are sent to all
// nodes, and check requests are shown with their results. Only a script check runs in the task,
// with its secrets.
func (v *serviceValidator) secrets(at Path, s *Service) {
	literal := func(at Path, advice string, texts ...string) {
		v.warn(slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, "${secret.") }), at, "${secret.…} is not interpolated: %s", advice)
	}
	const public = "service registrations are public; use a literal value if it is not secret, or pass it to the task through env or a template"
	literal(at.Field("name"), public, s.Name)
	literal(at.Field("address"), public, s.Address)
	literal(at.Field("tags"), public, s.Tags...)
	literal(at.Field("canary_tags"), public, s.CanaryTags...)
	literal(at.Field("meta"), public, slices.Collect(maps.Values(s.Meta))...)
	literal(at.Field("canary_meta"), public, slices.Collect(maps.Values(s.CanaryMeta))...)
	for i, k := range s.Checks {
		texts := slices.Concat(slices.Collect(maps.Values(k.Header))...)
		literal(at.Index("check", i), `the node runs this check without access to secrets; use an endpoint that needs none, or type = "script", whose command and args can use them`,
			append(texts, k.Name, k.Path, k.Body, k.TLSServerName, k.GRPCService)...)
	}
}

func (v *serviceValidator) weights(at Path, w *ServiceWeights) {
	v.check(w.Passing >= 1, at.Field("passing"), "Service passing weight must be > 0; got %d", w.Passing)
	v.check(w.Warning >= 0, at.Field("warning"), "Service warning weight must be >= 0; got %d", w.Warning)
	v.warn(max(w.Passing, w.Warning) > math.MaxUint16, at, "SRV records cannot hold a weight above %d, so they use that value; scale the weights down", math.MaxUint16)
}

// owner checks the task that a service belongs to, and the address modes allowed at its level.
func (v *serviceValidator) owner(at Path, s *Service, task *Task) {
	v.check(task == nil || s.TaskName == "" || s.TaskName == task.Name, at.Field("task"), "Service %s is defined in a task and cannot refer to another task, %s; remove task", quote(s.Name), quote(s.TaskName))
	v.taskExists(at.Field("task"), s.TaskName)
	for _, check := range s.Checks {
		v.taskExists(at.Field("task"), check.TaskName)
	}
	if task == nil {
		v.check(s.AddressMode != "driver", at.Field("address_mode"), `service %s cannot use address_mode="driver", only services defined in a "task" block can use this mode`, quote(s.Name))
		if named := v.group.Task(s.TaskName); named != nil {
			v.warn(named.ShutdownDelay == 0 && v.group.ShutdownDelay == 0 && v.group.Count < 2, at.Field("task"),
				"the service is tied to task %s, which has no shutdown_delay: it may receive requests while the task stops", quote(s.TaskName))
		}
		return
	}
	v.check(!strings.HasPrefix(s.AddressMode, "alloc"), at.Field("address_mode"), `service %s cannot use address_mode=%q, only services defined in a "group" block can use this mode`, quote(s.Name), s.AddressMode)
}

func (v *serviceValidator) taskExists(at Path, name string) {
	if name != "" && v.group.Task(name) == nil {
		var known []string
		for i := range v.group.Tasks {
			known = append(known, v.group.Tasks[i].Name)
		}
		v.check(false, at, "Service refers to task %s, which is not in the group%s", quote(name), didYouMean(name, known))
	}
}

// port checks a reference to a port of the group. A number stands for itself.
func (v *serviceValidator) port(at Path, label string) {
	if label == "" || strings.Contains(label, "${") || v.ports[label] {
		return
	}
	if number, err := strconv.Atoi(label); err == nil {
		v.check(number > 0 && number <= maxPort, at, "Port %d is not between 1 and 65535", number)
		return
	}
	v.check(false, at, `port label %s referenced by services does not exist; add port %s {} to the group's network%s`, quote(label), quote(label), didYouMean(label, sortedNames(v.ports)))
}

// checkRestart checks r, except for values from inherited, which are reported at their source.
// Either can be nil.
func (v *serviceValidator) checkRestart(at Path, r, inherited *CheckRestart) {
	if r == nil {
		return
	}
	v.check(r.Limit >= 0 || inherited != nil && r.Limit == inherited.Limit, at.Field("limit"), "limit must be greater than or equal to 0 but found %d", r.Limit)
	v.check(r.Grace >= 0 || inherited != nil && r.Grace == inherited.Grace, at.Field("grace"), "grace period cannot be negative: %s", r.Grace)
}

// healthCheck applies the rules for checks that all providers share.
func (v *serviceValidator) healthCheck(at Path, s *Service, k *Check) {
	v.maxLength(at.Field("name"), "check name", k.Name)
	switch k.Type {
	case CheckHTTP:
		v.check(k.Path != "", at, `http type must have http path, such as path = "/health"`)
		v.check(!strings.Contains(k.Path, "://"), at.Field("path"), "Path must be relative to the service, such as /health; got %s", quote(k.Path))
		v.check(k.Method == "" || httpMethod.MatchString(k.Method), at.Field("method"), "Method %s is not a valid HTTP method, such as GET", quote(k.Method))
	case CheckScript:
		v.check(k.Command != "", at, "script type must have a valid script path; set command")
		v.check(k.SuccessBeforePassing == 0 && k.FailuresBeforeCritical == 0 && k.FailuresBeforeWarning == 0, at, "success_before_passing, failures_before_critical and failures_before_warning are not supported for script checks")
	case "":
		v.check(false, at, `missing check type; set type = "http" or "tcp"`)
	}
	v.check(k.Interval != 0, at, `missing required value interval, such as interval = "10s"`)
	v.check(k.Interval == 0 || k.Interval >= minCheckTime, at.Field("interval"), "interval (%s) cannot be lower than %s", k.Interval, minCheckTime)
	v.check(k.Timeout != 0, at, `missing required value timeout, such as timeout = "2s"`)
	v.check(k.Timeout == 0 || k.Timeout >= minCheckTime, at.Field("timeout"), "timeout (%s) is lower than required minimum timeout %s", k.Timeout, minCheckTime)
	v.unusedCheckSettings(at, k)
	v.check(k.Type == "" || k.Type == CheckScript || k.PortLabel != "" || s.PortLabel != "" || k.Expose, at, "%s check without a port; set port in the service or in the check", quote(k.Type))
	v.port(at.Field("port"), k.PortLabel)
	v.check(k.SuccessBeforePassing >= 0, at.Field("success_before_passing"), "success_before_passing must be non-negative; got %d", k.SuccessBeforePassing)
	v.check(k.FailuresBeforeCritical >= 0, at.Field("failures_before_critical"), "failures_before_critical must be non-negative; got %d", k.FailuresBeforeCritical)
	v.check(k.FailuresBeforeWarning >= 0, at.Field("failures_before_warning"), "failures_before_warning must be non-negative; got %d", k.FailuresBeforeWarning)
	v.check(utf8.RuneCountInString(k.Notes) <= maxNotes, at.Field("notes"), "notes must not be longer than %d characters", maxNotes)
	v.checkRestart(at.Field("check_restart"), k.CheckRestart, s.CheckRestart)
	v.check(k.CheckRestart == nil || k.CheckRestart.Limit == 0 || k.OnUpdate != OnUpdateIgnore, at.Field("on_update"), `on_update = "ignore" and check_restart are mutually exclusive; remove one`)
	v.check(k.CheckRestart == nil || k.CheckRestart.Limit == 0 || k.CheckRestart.IgnoreWarnings || k.OnUpdate != OnUpdateIgnoreWarnings, at.Field("on_update"),
		`on_update = "ignore_warnings" conflicts with a check_restart that counts warnings; set ignore_warnings = true in check_restart`)
}

// unusedCheckSettings warns about settings that do not apply to the check's type.
func (v *serviceValidator) unusedCheckSettings(at Path, k *Check) {
	for _, setting := range []struct {
		field   string
		written bool
		types   []string
	}{
		{"path", k.Path != "", []string{CheckHTTP}},
		{"method", k.Method != "", []string{CheckHTTP}},
		{"protocol", k.Protocol != "", []string{CheckHTTP}},
		{"header", len(k.Header) > 0, []string{CheckHTTP}},
		{"body", k.Body != "", []string{CheckHTTP}},
		{"tls_skip_verify", k.TLSSkipVerify, []string{CheckHTTP, CheckGRPC}},
		{"command", k.Command != "", []string{CheckScript}},
		{"args", len(k.Args) > 0, []string{CheckScript}},
		{"grpc_service", k.GRPCService != "", []string{CheckGRPC}},
		{"grpc_use_tls", k.GRPCUseTLS, []string{CheckGRPC}},
	} {
		v.warn(setting.written && k.Type != "" && !slices.Contains(setting.types, k.Type), at.Field(setting.field),
			"%s has no effect on a check of type %s; it applies to type %s", setting.field, quote(k.Type), oneOf(setting.types))
	}
}

// nomadProviderCheck applies the additional rules of the nomad provider.
func (v *serviceValidator) nomadProviderCheck(at Path, s *Service, k *Check) {
	sidecar := s.Connect != nil && s.Connect.SidecarService != nil
	v.check(!k.Expose || s.Provider == ProviderNomad || sidecar, at.Field("expose"), "exposed service check requires use of a sidecar_service in the group's service")
	if s.Provider != ProviderNomad {
		return
	}
	only := func(ok bool, field string) {
		v.check(ok, at.Field(field), `%s may only be set for Consul service checks; remove it, or set provider = "consul"`, field)
	}
	switch k.Type {
	case CheckGRPC, CheckScript:
		v.check(false, at.Field("type"), `invalid check type (%q), must be one of "http" or "tcp" with provider "nomad"`, k.Type)
	}
	only(!k.Expose, "expose")
	only(k.OnUpdate != OnUpdateIgnoreWarnings, "on_update")
	only(k.AddressMode != "driver", "address_mode")
	only(k.SuccessBeforePassing == 0, "success_before_passing")
	only(k.FailuresBeforeCritical == 0, "failures_before_critical")
	only(k.FailuresBeforeWarning == 0, "failures_before_warning")
	only(k.CheckRestart == nil || !k.CheckRestart.IgnoreWarnings, "check_restart")
}

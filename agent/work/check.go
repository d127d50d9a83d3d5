// This file defines the health checks of an allocation's services.

package work

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"strconv"
	"time"

	"github.com/cluster/cluster/agent/work/internal/checks"
	"github.com/cluster/cluster/cluster"
)

// allocCheck is one health check of an allocation's services. Its fields are interpolated only just
// before it runs.
type allocCheck struct {
	id             string
	serviceBit     int    // the service's bit in Passing
	owner          string // the task that defines the service; "" for a group service
	task           string // the checked task; "" for all tasks of the group
	serviceName    string
	portLabel      string
	affectsHealth  bool   // counts for the allocation's health
	ignoreWarnings bool   // a warning still counts as healthy
	required       bool   // a container health check; see cluster.TaskGroup.RequiresContainerHealth
	gates          uint64 // the bits in Passing of the services that depend on that check
	cluster.Check
}

// checks returns the checks of all services. A check's ID is stable for the life of the allocation,
// and changes with its settings.
func (r allocRecord) checks() []allocCheck {
	var all []allocCheck
	bit := 0
	add := func(services []cluster.Service, owner string) {
		for i := range services {
			s := &services[i]
			for k := range s.Checks {
				c := allocCheck{serviceBit: bit, owner: owner, task: cmp.Or(s.Checks[k].TaskName, s.TaskName, owner),
					serviceName: s.Name, portLabel: s.Checks[k].PortLabel, Check: s.Checks[k],
					affectsHealth: s.Checks[k].OnUpdate != cluster.OnUpdateIgnore, ignoreWarnings: s.Checks[k].OnUpdate == cluster.OnUpdateIgnoreWarnings}
				if c.portLabel == "" || c.Expose { // an exposed port is for outside callers
					c.portLabel = s.PortLabel
				}
				if c.Name == "" {
					c.Name = fmt.Sprintf("service: %q check", s.Name)
				}
				settings, rule := s.Checks[k], s.Checks[k].CheckRestart
				settings.CheckRestart = nil // %+v would print the pointer
				text := fmt.Appendf(nil, "%s/%q/%d/%d/%s/%+v", r.Alloc.ID, owner, i, k, c.portLabel, settings)
				if rule != nil {
					text = fmt.Appendf(text, "%+v", *rule)
				}
				sum := sha256.Sum256(text)
				c.id = hex.EncodeToString(sum[:16])
				all = append(all, c)
			}
			bit++
		}
	}
	group := r.group()
	add(group.Services, "")
	for i := range group.Tasks {
		add(group.Tasks[i].Services, group.Tasks[i].Name)
	}
	hasOwnChecks := len(all) > 0
	for i := range group.Tasks {
		t := &group.Tasks[i]
		if required := group.RequiresContainerHealth(t); required || !hasOwnChecks && t.HasImage() && t.IsLongRunning() {
			sum := sha256.Sum256(fmt.Appendf(nil, "%s/%q/%s", r.Alloc.ID, t.Name, checkTypeImage))
			all = append(all, allocCheck{id: hex.EncodeToString(sum[:16]), serviceBit: noService, owner: t.Name, task: t.Name, affectsHealth: true,
				required: required, gates: group.GatedServices(t),
				Check: cluster.Check{Name: cluster.ContainerCheckName, Type: checkTypeImage, Interval: imageCheckInterval, Timeout: imageCheckInterval}})
		}
	}
	return all
}

// checkTypeImage is the type of a container's own health check, which applies if it is required or
// the group defines no checks. Unless it is required, it affects only the allocation's health and
// hides no service, because many images run their first check 30 seconds after the start.
const (
	checkTypeImage     = "own"
	imageCheckInterval = 5 * time.Second
	noService          = 64 // outside the bits of Passing
)

// isServing reports whether the owner's services are registered. For a task, it must be running.
// For the group (""), all long-running tasks must be running, except those that are paused or have
// completed while others run.
func (r allocRecord) isServing(owner string) bool {
	paused, running := false, false
	for i, t := range r.Tasks {
		if owner != t.Name && (owner != "" || !r.spec(i).IsLongRunning()) {
			continue
		}
		excused := t.Paused || r.hasCompleted(i)
		paused, running = paused || excused, running || t.isUp()
		if !t.isUp() && (owner != "" || !excused) {
			return false
		}
	}
	return len(r.Tasks) > 0 && (running || !paused) && (owner != "" || !r.isWorkCompleted())
}

// activeChecks returns the checks that should be running now.
func (r allocRecord) activeChecks() []allocCheck {
	var all []allocCheck
	for _, c := range r.checks() {
		if r.isServing(c.owner) {
			all = append(all, c)
		}
	}
	return all
}

// pruneCheckResults drops the results of inactive checks.
func (r allocRecord) pruneCheckResults() allocRecord {
	if len(r.Checks) == 0 {
		return r
	}
	kept := map[string]string{}
	for _, c := range r.activeChecks() {
		if result, ok := r.Checks[c.id]; ok {
			kept[c.id] = result
		}
	}
	r.Checks = kept
	return r
}

// withCheckResult stores the result of a check. A pending check has none.
func (r allocRecord) withCheckResult(id, result string) allocRecord {
	r.Checks = maps.Clone(r.Checks)
	if result == cluster.CheckPending {
		delete(r.Checks, id)
		return r
	}
	if r.Checks == nil {
		r.Checks = map[string]string{}
	}
	r.Checks[id] = result
	return r
}

// passingServices returns one bit for each registered service whose checks make it discoverable. In a
// group with probes, none is until the allocation is ready.
func (r allocRecord) passingServices() uint64 {
	var bits uint64
	bit := 0
	group := r.group()
	if group.HasProbes() && !r.isReady() {
		return 0
	}
	add := func(n int, owner string) {
		for range n {
			if bit < 64 && r.isServing(owner) {
				bits |= 1 << bit
			}
			bit++
		}
	}
	add(len(group.Services), "")
	for i := range group.Tasks {
		add(len(group.Tasks[i].Services), group.Tasks[i].Name)
	}
	for _, c := range r.checks() {
		if !checks.IsDiscoverable(r.Checks[c.id]) {
			bits &^= 1 << c.serviceBit
			if c.gates != 0 && r.isServing(c.owner) {
				bits &^= c.gates
			}
		}
	}
	return bits
}

// warningServices returns one bit for each service that has a check in the warning state.
func (r allocRecord) warningServices() (bits uint64) {
	for _, status := range r.Checks {
		if status != cluster.CheckWarning { // listing the checks is slow, and warnings are rare
			continue
		}
		for _, c := range r.checks() {
			if r.Checks[c.id] == cluster.CheckWarning {
				bits |= 1 << c.serviceBit
			}
		}
		break
	}
	return bits
}

// tasksOfCheck returns the indexes of the checked tasks, and when the last of them started.
func (r allocRecord) tasksOfCheck(c allocCheck) (tasks []int, since int64) {
	for i, t := range r.Tasks {
		if c.task == "" || c.task == t.Name {
			tasks, since = append(tasks, i), max(since, t.Since)
		}
	}
	return tasks, since
}

// interpolated returns the check with its variables resolved, and the address to probe.
func (c allocCheck) interpolated(a *cluster.Allocation, n *cluster.Node, dirs cluster.TaskDirs) (allocCheck, string) {
	scope := a.GroupScope(n)
	if c.owner != "" {
		scope = a.TaskScope(n, c.owner, dirs)
	}
	for _, field := range []*string{&c.Name, &c.serviceName, &c.portLabel, &c.Path, &c.Method, &c.Protocol, &c.Body, &c.InitialStatus,
		&c.TLSServerName, &c.GRPCService} {
		*field = scope.Interpolate(*field)
	}
	c.Header = interpolateHeader(scope, c.Header)
	ip, port := a.CheckedAt(&c.Check, c.owner, c.portLabel, n)
	return c, net.JoinHostPort(ip, strconv.Itoa(port))
}

func interpolateHeader(scope cluster.Scope, header map[string][]string) map[string][]string {
	resolved := make(map[string][]string, len(header))
	for key, values := range header {
		resolved[key], _ = scope.InterpolateValue(values).([]string)
	}
	return resolved
}

// allowsHealthy reports whether the allocation can be healthy while the check has this status.
func (c allocCheck) allowsHealthy(status string) bool {
	return !c.affectsHealth || status == cluster.CheckSuccess || c.ignoreWarnings && status == cluster.CheckWarning
}

// initialStatus returns the API status of the check before its first result.
func (c allocCheck) initialStatus(group, status string) cluster.CheckStatus {
	s := cluster.CheckStatus{ID: c.id, Check: c.Name, Group: group, Mode: "healthiness", Service: c.serviceName, Task: c.owner,
		Status: status, Notes: c.Notes}
	if !c.affectsHealth {
		s.Mode = "readiness"
	}
	return s
}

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

	"github.com/cluster/cluster/cluster"
)

// allocCheck is one check of a record's services. What is interpolated is so only in checks that are to be run.
type allocCheck struct {
	id             string
	serviceBit     int    // bit of Passing
	owner          string // task, or "" for a group's
	task           string // that it is about, "" for all of the group
	serviceName    string // of the service
	portLabel      string // of the port
	affectsHealth  bool   // for the health of the allocation
	ignoreWarnings bool   // … for which a warning will do
	cluster.Check
}

// checks are the checks of all services. Their IDs tell them apart as long as the allocation lives, and change with
// what they ask.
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
				if c.portLabel == "" || c.Expose { // that port is for others
					c.portLabel = s.PortLabel
				}
				if c.Name == "" {
					c.Name = fmt.Sprintf("service: %q check", s.Name)
				}
				settings, rule := s.Checks[k], s.Checks[k].CheckRestart
				settings.CheckRestart = nil // whose address says nothing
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
	if len(all) > 0 {
		return all
	}
	for i := range group.Tasks {
		if t := &group.Tasks[i]; t.HasImage() && t.Lasts() {
			sum := sha256.Sum256(fmt.Appendf(nil, "%s/%q/%s", r.Alloc.ID, t.Name, checkTypeImage))
			all = append(all, allocCheck{id: hex.EncodeToString(sum[:16]), serviceBit: noService, owner: t.Name, task: t.Name, affectsHealth: true,
				Check: cluster.Check{Name: "HEALTHCHECK", Type: checkTypeImage, Interval: imageCheckInterval, Timeout: imageCheckInterval}})
		}
	}
	return all
}

// checkTypeImage is the type of the checks that a group without any has: how its containers are by their images' health checks. They count for the
// health of the allocation alone: no service is hidden for one, since many images are asked for the first time half a minute after their start.
const (
	checkTypeImage     = "own"
	imageCheckInterval = 5 * time.Second
	noService          = 64 // no bit of Passing
)

// isServing reports whether services of the owner are on offer: while the task runs or, for the group's, while all run that last, but for
// those that rest beside others.
func (r allocRecord) isServing(owner string) bool {
	paused, running := false, false
	for i, t := range r.Tasks {
		if owner != t.Name && (owner != "" || !r.spec(i).Lasts()) {
			continue
		}
		paused, running = paused || t.Paused, running || t.isServing()
		if !t.isServing() && (owner != "" || !t.Paused) {
			return false
		}
	}
	return len(r.Tasks) > 0 && (running || !paused)
}

// activeChecks are the checks that should be asked now.
func (r allocRecord) activeChecks() []allocCheck {
	var all []allocCheck
	for _, c := range r.checks() {
		if r.isServing(c.owner) {
			all = append(all, c)
		}
	}
	return all
}

// pruneCheckResults is the record without results of checks that are not asked.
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

// withCheckResult is the record with the result of a check, if it has one.
func (r allocRecord) withCheckResult(id, result string) allocRecord {
	if result == cluster.CheckPending {
		return r
	}
	r.Checks = maps.Clone(r.Checks)
	if r.Checks == nil {
		r.Checks = map[string]string{}
	}
	r.Checks[id] = result
	return r
}

// passingServices has a bit for each service on offer that its checks let be found.
func (r allocRecord) passingServices() uint64 {
	var bits uint64
	bit := 0
	group := r.group()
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
		if !isDiscoverable(r.Checks[c.id]) {
			bits &^= 1 << c.serviceBit
		}
	}
	return bits
}

// tasksOfCheck are the tasks that the check is about, by their index, and when the last of them began to run.
func (r allocRecord) tasksOfCheck(c allocCheck) (tasks []int, since int64) {
	for i, t := range r.Tasks {
		if c.task == "" || c.task == t.Name {
			tasks, since = append(tasks, i), max(since, t.Since)
		}
	}
	return tasks, since
}

// interpolated is the check as it is to be asked, with the address to ask at.
func (c allocCheck) interpolated(a *cluster.Allocation, n *cluster.Node, dirs cluster.TaskDirs) (allocCheck, string) {
	scope := a.GroupScope(n)
	if c.owner != "" {
		scope = a.TaskScope(n, c.owner, dirs)
	}
	for _, field := range []*string{&c.Name, &c.serviceName, &c.portLabel, &c.Path, &c.Method, &c.Protocol, &c.Body, &c.InitialStatus,
		&c.TLSServerName, &c.GRPCService} {
		*field = scope.Interpolate(*field)
	}
	header := make(map[string][]string, len(c.Header))
	for key, values := range c.Header {
		header[key], _ = scope.InterpolateValue(values).([]string)
	}
	c.Header = header
	ip, port := a.CheckedAt(&c.Check, c.owner, c.portLabel, n)
	return c, net.JoinHostPort(ip, strconv.Itoa(port))
}

// allowsHealthy reports whether the allocation may be healthy while the check stands so.
func (c allocCheck) allowsHealthy(status string) bool {
	return !c.affectsHealth || status == cluster.CheckSuccess || c.ignoreWarnings && status == cluster.CheckWarning
}

// initialStatus is what is told of the check before its first answer.
func (c allocCheck) initialStatus(group, status string) cluster.CheckStatus {
	s := cluster.CheckStatus{ID: c.id, Check: c.Name, Group: group, Mode: "healthiness", Service: c.serviceName, Task: c.owner,
		Status: status, Notes: c.Notes}
	if !c.affectsHealth {
		s.Mode = "readiness"
	}
	return s
}

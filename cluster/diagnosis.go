// This file diagnoses a job for `cluster job why`: its condition, the causes and the remedies.

package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Condition is the overall health of a job.
type Condition string

// Job conditions.
const (
	ConditionHealthy   Condition = "well"     // in the desired state, which can be stopped
	ConditionChanging  Condition = "changing" // moving to the desired state, without errors so far
	ConditionUnhealthy Condition = "ill"      // not in the desired state, and not known to recover by itself
)

// CauseCode identifies a cause for programs. New codes can be added, and existing ones keep their
// meaning.
type CauseCode string

// Cause codes, in reporting order: root causes come before their consequences.
const (
	CauseNodeLost       CauseCode = "node-lost"       // an allocation's node is unreachable
	CauseDiskFailed     CauseCode = "disk-failed"     // the disk of an allocation's node or volume has failed
	CauseWaitsForNode   CauseCode = "waits-for-node"  // an allocation's data is on an unavailable node
	CauseVolumeMissing  CauseCode = "volume-missing"  // no node has the volume
	CauseVolumeTaken    CauseCode = "volume-taken"    // another allocation is using the exclusive volume
	CausePortTaken      CauseCode = "port-taken"      // the port is in use
	CausePreempted      CauseCode = "preempted"       // allocations were evicted, and no node has capacity for them
	CauseNoRoom         CauseCode = "no-room"         // no node has enough capacity
	CauseNoNode         CauseCode = "no-node"         // no node is eligible
	CausePlanningFailed CauseCode = "planning-failed" // scheduling failed
	// a group of a batch job did not finish in time
	CauseDeadlineExceeded CauseCode = "deadline-exceeded"
	CauseImageMissing     CauseCode = "image-missing" // the image is unavailable
	CauseFileMissing      CauseCode = "file-missing"  // an artifact cannot be downloaded
	CauseStartFailed      CauseCode = "start-failed"  // a task could not be started for another reason
	CauseOutOfMemory      CauseCode = "out-of-memory" // a task exceeded its memory limit
	CauseCrashLoop        CauseCode = "crash-loop"    // a task keeps exiting
	CauseTaskFailed       CauseCode = "task-failed"   // a task failed and is not restarted on its node
	CauseCheckFailing     CauseCode = "check-failing" // an allocation is running, but its health checks fail
	CauseRouteRefused     CauseCode = "route-refused" // nothing listens on the port of a route
	// an allocation is running, but did not become healthy in time
	CauseUnhealthy        CauseCode = "unhealthy"
	CauseWaitsForVariable CauseCode = "waits-for-variable" // data for a template or secret is missing
	// a task waits for a service, a job or another allocation's data
	CauseWaitsForOther CauseCode = "waits-for-other"
	CauseHeldUp        CauseCode = "held-up" // a launch exceeds its namespace's limits
	// the latest child of a periodic or parameterized job is unhealthy
	CauseLaunchFailed  CauseCode = "launch-failed"
	CauseRolloutFailed CauseCode = "rollout-failed" // the deployment of the newest version failed
	CauseNotPromoted   CauseCode = "not-promoted"   // canaries await promotion
	CausePaused        CauseCode = "paused"         // a user paused the deployment
	CauseStarting      CauseCode = "starting"       // an allocation is starting
	CauseDeploying     CauseCode = "deploying"      // a rolling update is in progress
	CausePlanning      CauseCode = "planning"       // an allocation is about to be placed
	CauseQueued        CauseCode = "queued"         // an allocation waits for its turn; see ordered and parallelism
	CauseScaled        CauseCode = "scaled"         // a group is scaled to zero
	CauseStopped       CauseCode = "stopped"        // a user stopped the job
	CauseComplete      CauseCode = "complete"       // all allocations finished successfully
	// a periodic or parameterized job, which only launches children
	CauseScheduled CauseCode = "scheduled"
	CauseNone      CauseCode = "well" // nothing to report
)

// causeSummaries holds the short description of each code that follows the job's name.
var causeSummaries = []struct {
	code CauseCode
	text string
}{
	{CauseNodeLost, "its node is unreachable"}, {CauseDiskFailed, "its storage has failed"},
	{CauseWaitsForNode, "its data is on an unavailable node"}, {CauseVolumeMissing, "its volume is missing"},
	{CauseVolumeTaken, "its volume is in use by another allocation"}, {CausePortTaken, "its port is in use"}, {CausePreempted, "it was preempted"},
	{CauseNoRoom, "no node has enough capacity"}, {CauseNoNode, "no node is eligible"}, {CausePlanningFailed, "scheduling failed"},
	{CauseDeadlineExceeded, "its deadline has passed"},
	{CauseImageMissing, "its image is unavailable"}, {CauseFileMissing, "an artifact cannot be downloaded"}, {CauseStartFailed, "it fails to start"},
	{CauseOutOfMemory, "it runs out of memory"}, {CauseCrashLoop, "it is in a crash loop"}, {CauseTaskFailed, "it has failed"},
	{CauseCheckFailing, "its health checks are failing"}, {CauseRouteRefused, "it refuses the ingress's connections"},
	{CauseUnhealthy, "it did not become healthy in time"},
	{CauseWaitsForVariable, "it is waiting for template or secret data"}, {CauseWaitsForOther, "it is waiting for a dependency"},
	{CauseHeldUp, "its next launch is blocked"}, {CauseLaunchFailed, "its latest launch is unhealthy"}, {CauseRolloutFailed, "its latest deployment failed"},
	{CauseNotPromoted, "its canaries are awaiting promotion"}, {CausePaused, "its deployment is paused"}, {CauseStarting, "it is starting"}, {CauseDeploying, "its deployment is in progress"}, {CausePlanning, "it is being scheduled"},
	{CauseQueued, "further allocations are waiting for their turn"},
	{CauseScaled, "it is scaled to zero"}, {CauseStopped, ""}, {CauseComplete, ""}, {CauseScheduled, ""}, {CauseNone, ""},
}

// isStartFailure reports whether the cause prevented a task from starting.
func (c CauseCode) isStartFailure() bool {
	return slices.Contains([]CauseCode{CauseImageMissing, CauseFileMissing, CauseStartFailed, CauseVolumeMissing, CausePortTaken}, c)
}

// rank returns the code's position in the reporting order.
func (c CauseCode) rank() int {
	for i := range causeSummaries {
		if causeSummaries[i].code == c {
			return i
		}
	}
	return len(causeSummaries)
}

// Diagnosis is a job's condition, with its causes and remedies.
type Diagnosis struct {
	JobID     string
	Namespace string
	Name      string `json:",omitempty"` // PROJECT/SERVICE, with which Text starts; "" outside a project
	Version   uint64 // the newest
	Condition Condition
	Code      CauseCode // of the first cause, or the reason for the condition
	Text      string    // one sentence, without a final period
	Since     int64     `json:",omitempty"` // unix nanoseconds; 0 if unknown
	Wanted    int       // desired allocations
	Running   int       // those that are working, of any version
	Causes    []Cause   // most important first
	Notes     []string  `json:",omitempty"` // other relevant information
}

// Cause is one reason why a job's allocations are not running as desired.
type Cause struct {
	Code          CauseCode
	Text          string   // one sentence, without a final period
	Details       []string `json:",omitempty"` // one line each
	Remedies      []Remedy `json:",omitempty"` // most likely first
	Since         int64    `json:",omitempty"` // unix nanoseconds; 0 if unknown
	Waits         bool     `json:",omitempty"` // not an error so far; it can resolve by itself
	Instances     int      `json:",omitempty"` // affected allocations
	TaskGroup     string   `json:",omitempty"`
	Task          string   `json:",omitempty"` // the task whose log has details, if Logged
	AllocID       ID       `json:",omitzero"`  // the newest affected allocation
	ContainerName string   `json:",omitempty"` // its name, in a project
	NodeID        ID       `json:",omitzero"`
	NodeName      string   `json:",omitempty"`
	Logged        bool     `json:",omitempty"` // the task ran there, so its log can contain the reason
	Log           []string `json:",omitempty"` // the tail of that log, if it was fetched from the node
	Checks        []string `json:",omitempty"` // the health check results, if they were fetched

	awaitsRestore bool // the task is waiting for an unfinished restore of its volume
}

// Remedy is a suggested action.
type Remedy struct {
	Command string `json:",omitempty"` // the command to run, if any
	Text    string // what the command does, or what to do if there is none
}

// DiagnosisInput is the input of a diagnosis: a snapshot of the state. The objects in it are not
// modified.
type DiagnosisInput struct {
	Now         time.Time
	Job         *Job          // the newest version
	Versions    []*Job        // newest first
	Evals       []*Evaluation // of the job
	Deployments []*Deployment // of the job
	Allocs      []*Allocation // of the job
	Nodes       []*Node       // all nodes of the cluster
	// optional lookup, which returns nil for an unknown ID; by default Nodes is searched
	Node    func(ID) *Node
	Scaling map[string][]ScalingEvent // by group, newest first
	Summary *JobSummary
	Launch  *Diagnosis // of the latest child of a periodic or parameterized job, or nil

	InMaintenance func(node ID) bool // optional

	// Volumes, Claims and Images are optional. They add recovery advice, and change no condition.
	Volumes []*Volume      // of the job's namespace
	Claims  []*VolumeClaim // of the job
	Images  []*PushedImage // of the job's namespace

	BackupHosts   map[ID]BackupHost // by volume ID; optional
	ReplicaAdvice []ReplicaAdvice   // optional
	// StoredBackups is true for the volumes whose newest backup the cluster can read itself.
	StoredBackups map[ID]bool

	// Preemptor is optional. It returns an allocation of any job, or nil if the caller may not read
	// it.
	Preemptor func(ID) *Allocation

	BrokerPaused bool // pending evaluations are not scheduled

	nodes          map[ID]*Node
	allocs         map[ID]*Allocation
	unplacedCauses map[string]*Cause // cache of unplaced, by group
}

// Diagnose returns the job's diagnosis.
func (di *DiagnosisInput) Diagnose() *Diagnosis {
	d := &Diagnosis{JobID: di.Job.ID, Namespace: di.Job.Namespace, Version: di.Job.Version, Condition: ConditionHealthy, Code: CauseNone, Causes: []Cause{}}
	switch {
	case di.Job.Stop:
		di.diagnoseStopped(d)
	case di.Job.IsTemplate():
		di.diagnoseParent(d)
	default:
		di.diagnoseAllocs(d)
		di.addHistoryNotes(d)
	}
	if di.Job.ProjectName() != "" {
		di.useProjectTerms(d)
	}
	return d
}

// command returns a `cluster job` command line for the job.
func (di *DiagnosisInput) command(verb string, args ...string) string {
	line := "cluster job " + verb
	if di.Job.Namespace != DefaultNamespace {
		line += " -namespace=" + ShellWord(di.Job.Namespace)
	}
	for _, word := range append([]string{di.Job.ID}, args...) {
		line += " " + ShellWord(word)
	}
	return line
}

// ShellWord quotes a word for a shell, if necessary.
func ShellWord(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=./:,@%+"
	if word != "" && strings.Trim(word, plain) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func (di *DiagnosisInput) diagnoseStopped(d *Diagnosis) {
	d.Code, d.Since = CauseStopped, di.Job.SubmitTime
	for _, eval := range di.Evals {
		if eval.TriggeredBy == TriggerJobDeregister {
			d.Since = max(d.Since, eval.CreateTime)
		}
	}
	running := 0
	for _, a := range di.Allocs {
		if !a.ClientStatus.Terminal() {
			running++
		}
	}
	cause := Cause{Code: CauseStopped, Text: "the job was stopped by a user", Since: d.Since, Remedies: []Remedy{di.startRemedy()}}
	if running > 0 {
		d.Condition = ConditionChanging
		d.Text = fmt.Sprintf("%s is stopping: %s still running", d.JobID, pluralize(running, "allocation is", "allocations are"))
		cause.Waits = true
	} else {
		d.Text = d.JobID + " was stopped by a user"
	}
	d.Causes = []Cause{cause}
}

// diagnoseParent diagnoses a periodic or parameterized job.
func (di *DiagnosisInput) diagnoseParent(d *Diagnosis) {
	d.Code, d.Condition = CauseScheduled, ConditionHealthy
	d.Text = d.JobID + " is a parameterized job: launch it with `" + di.command("dispatch") + "`"
	if di.Job.IsPeriodic() {
		d.Text = d.JobID + " is a periodic job: it is launched on a schedule"
		if !di.Job.Periodic.Enabled {
			d.Text = d.JobID + " is not launched: its schedule is disabled (periodic { enabled = false })"
		} else if slots, err := di.Job.Periodic.Schedule(); err == nil && di.Job.IsPeriodicActive() {
			if next := slots.Next(di.Now); !next.IsZero() {
				d.Text += ", next at " + next.UTC().Format(time.RFC3339)
			}
		}
	}
	if di.Summary != nil && di.Summary.HeldUp != "" {
		d.Causes = append(d.Causes, Cause{Code: CauseHeldUp, Text: "a scheduled launch is blocked: " + di.Summary.HeldUp,
			Remedies: []Remedy{{"cluster namespace status " + ShellWord(di.Job.Namespace), "shows the namespace's limits and usage"}}})
	}
	if di.Summary != nil && di.Summary.Launches != nil && di.Summary.Launches.Missed > 0 {
		d.Notes = append(d.Notes, fmt.Sprintf("%s missed while no server was available", pluralize(int(di.Summary.Launches.Missed), "scheduled launch was", "scheduled launches were")))
	}
	if last := di.Launch; last != nil {
		if last.Condition == ConditionUnhealthy {
			for _, c := range last.Causes {
				c.Text = "latest launch: " + c.Text
				d.Causes = append(d.Causes, c)
			}
			if len(last.Causes) == 0 {
				d.Causes = append(d.Causes, Cause{Code: CauseLaunchFailed, Text: last.Text, Since: last.Since})
			}
			if at := len(d.Causes) - max(len(last.Causes), 1); d.Causes[at].Code != CauseHeldUp && di.Job.ProjectName() == "" {
				line := Remedy{strings.Replace(di.command("why"), ShellWord(di.Job.ID), ShellWord(last.JobID), 1), "diagnoses that launch"}
				d.Causes[at].Remedies = append(slices.Clip(d.Causes[at].Remedies), line)
			}
		} else {
			d.Notes = append(d.Notes, "latest launch: "+last.Text)
		}
	}
	di.conclude(d)
}

// sort orders the causes, with errors before those that are only waiting.
func (d *Diagnosis) sort() {
	slices.SortStableFunc(d.Causes, func(a, b Cause) int {
		return cmp.Or(boolToInt(a.Waits)-boolToInt(b.Waits), a.Code.rank()-b.Code.rank(), b.Instances-a.Instances, strings.Compare(a.TaskGroup, b.TaskGroup))
	})
}

// conclude derives the condition and the summary from the causes.
func (di *DiagnosisInput) conclude(d *Diagnosis) {
	d.sort()
	if len(d.Causes) == 0 {
		return
	}
	first := d.Causes[0]
	d.Code, d.Condition, d.Since = first.Code, ConditionUnhealthy, cmp.Or(first.Since, d.Since)
	if first.Waits {
		d.Condition = ConditionChanging
	}
	seen := first.Code
	if di.Job.IsTemplate() && seen != CauseHeldUp {
		seen = CauseLaunchFailed
	}
	if text := causeSummaries[min(seen.rank(), len(causeSummaries)-1)].text; text != "" {
		d.Text += "; " + text
	}
}

// diagnoseAllocs finds the causes for each desired allocation.
func (di *DiagnosisInput) diagnoseAllocs(d *Diagnosis) {
	slots := di.allocSlots()
	all := map[string]*Cause{}
	var newest int64
	complete, old, gone := 0, 0, 0
	for i := range di.Job.TaskGroups {
		g := &di.Job.TaskGroups[i]
		heldBack := di.startLimitCause(g, slots[g.Name])
		for _, w := range slots[g.Name] {
			d.Wanted++
			if w.up != nil {
				d.Running++
				newest = max(newest, w.up.lastTransition())
				if w.up.ClientStatus == ClientComplete {
					complete++
				}
				if w.up.Job.Version != di.Job.Version {
					old++
				}
			}
			c := heldBack(w)
			if c == nil {
				c = di.slotCause(g, w)
			}
			if c == nil {
				continue
			}
			if w.up == nil {
				gone++
			}
			key := fmt.Sprint(c.Code, "\x00", c.TaskGroup, "\x00", c.Task, "\x00", c.Waits)
			if known := all[key]; known != nil {
				known.Instances++
				if c.Since != 0 && (known.Since == 0 || c.Since < known.Since) {
					known.Since = c.Since
				}
				continue
			}
			c.Instances = 1
			all[key] = c
		}
		if c := di.blockedUpdate(g, slots[g.Name]); c != nil {
			all["newest\x00"+g.Name] = c
		}
		if c := di.unplacedOnNodes(g, len(slots[g.Name])); c != nil {
			d.Wanted += c.Instances
			all["nodes\x00"+g.Name] = c
		}
	}
	for i := range di.Job.TaskGroups {
		if c := di.scaledToZero(&di.Job.TaskGroups[i]); c != nil && d.Wanted == 0 {
			d.Causes = append(d.Causes, *c)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		c := *all[key]
		c.Text = di.causeText(&c)
		di.explainVolumes(&c, slots[c.TaskGroup])
		d.Causes = append(d.Causes, c)
	}
	d.Since = newest
	d.Notes = append(d.Notes, di.serviceNotes(slots)...)
	d.Notes = append(d.Notes, di.drainNotes()...)
	di.explainReplicas(d, slots)
	di.explainPreemptions(d)
	di.explainImages(d)
	di.addDeploymentCause(d, old)
	d.sort()
	di.summarize(d, complete, old)
	if d.Wanted == 0 && len(d.Causes) > 0 && d.Causes[0].Code == CauseScaled {
		d.Code, d.Since = CauseScaled, d.Causes[0].Since
		return
	}
	di.conclude(d)
	if len(d.Causes) == 0 && complete == d.Wanted && complete > 0 {
		d.Code = CauseComplete
	}
}

// summarize describes how much of the job is running.
func (di *DiagnosisInput) summarize(d *Diagnosis, complete, old int) {
	worst := ConditionHealthy
	for _, c := range d.Causes {
		switch {
		case !c.Waits:
			worst = ConditionUnhealthy
		case worst == ConditionHealthy:
			worst = ConditionChanging
		}
	}
	is := map[Condition]string{ConditionHealthy: "is healthy", ConditionChanging: "is deploying", ConditionUnhealthy: "is degraded"}[worst]
	if worst == ConditionUnhealthy && d.Running == 0 {
		is = "is down"
	}
	switch {
	case d.Wanted == 0 && di.Job.IsSystem():
		d.Text = d.JobID + " is not running: no node matches its requirements"
	case d.Wanted == 0:
		d.Text = d.JobID + " has no allocations"
	case complete == d.Wanted && (di.Job.IsBatch() || worst == ConditionHealthy):
		d.Text = fmt.Sprintf("%s is complete: %s", d.JobID, map[bool]string{true: "its allocation finished successfully", false: fmt.Sprintf("all %d allocations finished successfully", complete)}[complete == 1])
	case di.Job.IsBatch():
		is = "is in progress"
		if worst == ConditionUnhealthy {
			is = "is not progressing"
		}
		if slices.ContainsFunc(d.Causes, func(c Cause) bool { return c.Code == CauseDeadlineExceeded }) {
			is = "has failed"
		}
		d.Text = fmt.Sprintf("%s %s: %d of %s complete, %d running", d.JobID, is, complete, pluralize(d.Wanted, "allocation", "allocations"), d.Running-complete)
	case worst == ConditionUnhealthy && d.Running == d.Wanted && old == d.Running:
		d.Text = fmt.Sprintf("%s is up, but not on its latest version: %s on an older version", d.JobID, d.runningText())
	case worst == ConditionUnhealthy && d.Running == d.Wanted:
		d.Text = fmt.Sprintf("%s is up, but unhealthy: %s", d.JobID, d.runningText())
	case complete > 0:
		d.Text = fmt.Sprintf("%s %s: %d of %s complete, %d running", d.JobID, is, complete, pluralize(d.Wanted, "allocation", "allocations"), d.Running-complete)
	default:
		d.Text = fmt.Sprintf("%s %s: %s", d.JobID, is, d.runningText())
	}
}

// runningText describes how many desired allocations are running, or are healthy if health is the
// problem.
func (d *Diagnosis) runningText() string {
	n, wanted := d.Running, d.Wanted
	one, many, not := "is running", "are running", "is not running"
	if len(d.Causes) > 0 && n < wanted && (d.Causes[0].Code == CauseCheckFailing || d.Causes[0].Code == CauseUnhealthy) {
		one, many, not = "is healthy", "are healthy", "is not healthy"
	}
	switch {
	case wanted == 1 && n == 1:
		return "its allocation " + one
	case wanted == 1:
		return "its allocation " + not
	case n == 0:
		return fmt.Sprintf("none of its %d allocations %s", wanted, one)
	case n == 1:
		return fmt.Sprintf("1 of %d allocations %s", wanted, one)
	}
	return fmt.Sprintf("%d of %d allocations %s", n, wanted, many)
}

// pluralize formats a number with its noun.
func pluralize(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// serviceNotes reports the number of allocations that each service routes to.
func (di *DiagnosisInput) serviceNotes(slots map[string][]*allocSlot) (notes []string) {
	for i := range di.Job.TaskGroups {
		g := &di.Job.TaskGroups[i]
		for _, s := range g.AllServices() {
			behind := 0
			for _, a := range di.Allocs {
				if a.TaskGroup == g.Name && di.receivesTraffic(a, s.Name) {
					behind++
				}
			}
			if di.Job.IsComposeService() && !HasIngressTags(s.Tags) {
				continue // its user has declared no service
			}
			if !strings.Contains(s.Name, "${") && len(slots[g.Name]) > 0 {
				notes = append(notes, fmt.Sprintf("service %q routes to %s", s.Name, pluralize(behind, "allocation", "allocations")))
			}
		}
	}
	return notes
}

// receivesTraffic reports whether the service routes to the allocation, whatever its version or
// role.
func (di *DiagnosisInput) receivesTraffic(a *Allocation, service string) bool {
	if n := di.node(a.NodeID); a.ServerTerminal() || a.ClientStatus != ClientRunning || n == nil || n.Status == NodeStatusDown {
		return false
	}
	for number, s := range a.Group().AllServices() {
		if s.Name == service && hasServiceBit(a.Passing&a.Registered(), number) {
			return true
		}
	}
	return false
}

// scaledToZero returns the cause for a group with count 0, and nil for other groups.
func (di *DiagnosisInput) scaledToZero(g *TaskGroup) *Cause {
	if g.Count > 0 || di.Job.IsSystem() {
		return nil
	}
	c := &Cause{Code: CauseScaled, Waits: true, TaskGroup: g.Name, Text: fmt.Sprintf("group %q has count = 0", g.Name), Since: di.Job.SubmitTime,
		Remedies: []Remedy{{di.command("scale", g.Name, "1"), "scales it to one allocation"}}}
	for _, event := range di.Scaling[g.Name] {
		if event.Count != nil && *event.Count == 0 {
			c.Since, c.Text = event.Time, fmt.Sprintf("group %q was scaled from %d to 0%s", g.Name, event.PreviousCount, colonSuffix(event.Message))
			break
		}
	}
	return c
}

func colonSuffix(text string) string {
	if text == "" {
		return ""
	}
	return ": " + text
}

// noteRetention is how long a past event is still mentioned.
const noteRetention = 24 * time.Hour

// addHistoryNotes adds the recent rollbacks and scaling events that explain the job's state.
func (di *DiagnosisInput) addHistoryNotes(d *Diagnosis) {
	since := di.Now.Add(-noteRetention).UnixNano()
	for _, one := range di.Deployments {
		if one.Status == DeploymentFailed && one.JobCreateIndex == di.Job.CreateIndex && one.JobVersion < di.Job.Version && one.ModifyTime > since {
			if to := one.RollbackVersion(); to != nil {
				d.Notes = append(d.Notes, fmt.Sprintf("version %d failed at %s, and the job was rolled back to version %d", one.JobVersion, formatClock(one.ModifyTime), *to))
			}
		}
	}
	d.Notes = append(d.Notes, di.Job.ScalingFaults()...)
	for _, name := range slices.Sorted(maps.Keys(di.Scaling)) {
		if problem := scalingProblem(di.Scaling[name], di.Now); problem != "" && di.Job.Group(name) != nil {
			d.Notes = append(d.Notes, fmt.Sprintf("group %q may have fewer allocations than it needs: %s", name, problem))
		}
		for _, event := range di.Scaling[name] {
			if event.Count != nil && *event.Count != event.PreviousCount && event.Time > since && di.Job.Group(name) != nil {
				d.Notes = append(d.Notes, fmt.Sprintf("group %q was scaled from %d to %d at %s%s", name, event.PreviousCount, *event.Count, formatClock(event.Time), colonSuffix(event.Message)))
				break
			}
		}
	}
}

// formatClock formats a time for a note.
func formatClock(ns int64) string { return time.Unix(0, ns).UTC().Format("15:04:05 UTC") }

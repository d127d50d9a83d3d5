package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Condition is how a job is, as far as somebody has to care.
type Condition string

// The conditions.
const (
	ConditionWell     Condition = "well"     // it is as it was asked to be, be it stopped
	ConditionChanging Condition = "changing" // it is on its way there, and nothing is wrong so far
	ConditionIll      Condition = "ill"      // it is not, and will not be by itself, or nobody knows
)

// CauseCode names a cause for programs. New ones may come; those that exist keep their meaning.
type CauseCode string

// The causes, in the order in which they are told: what others follow from comes first.
const (
	CauseNodeLost         CauseCode = "node-lost"          // the node of an instance does not answer
	CauseWaitsForNode     CauseCode = "waits-for-node"     // data of an instance is on a node that takes nothing now
	CauseVolumeMissing    CauseCode = "volume-missing"     // no node has the volume
	CauseVolumeTaken      CauseCode = "volume-taken"       // another instance has the volume, which is for one at a time
	CausePortTaken        CauseCode = "port-taken"         // something else has the port
	CauseNoRoom           CauseCode = "no-room"            // no node has enough left of something
	CauseNoNode           CauseCode = "no-node"            // no node is as the job wants it, or none takes work
	CausePlanningFailed   CauseCode = "planning-failed"    // the servers could not plan the job
	CauseImageMissing     CauseCode = "image-missing"      // the image cannot be had
	CauseFileMissing      CauseCode = "file-missing"       // an artifact cannot be had
	CauseStartFailed      CauseCode = "start-failed"       // a task could not be started for another reason
	CauseOutOfMemory      CauseCode = "out-of-memory"      // a task used more memory than it may
	CauseCrashLoop        CauseCode = "crash-loop"         // a task ends again and again
	CauseTaskFailed       CauseCode = "task-failed"        // a task has failed, and is not started again where it was
	CauseCheckFailing     CauseCode = "check-failing"      // an instance runs and does not answer its checks
	CauseUnhealthy        CauseCode = "unhealthy"          // an instance runs and was not healthy in time
	CauseWaitsForVariable CauseCode = "waits-for-variable" // what a template or a secret reads is not there
	CauseWaitsForOther    CauseCode = "waits-for-other"    // a task waits for a service, a job or data of another instance
	CauseHeldUp           CauseCode = "held-up"            // a launch does not fit into what its namespace may use
	CauseLaunchFailed     CauseCode = "launch-failed"      // the newest launch of a periodic or parameterized job is ill
	CauseRolloutFailed    CauseCode = "rollout-failed"     // the newest version did not prove good
	CauseNotPromoted      CauseCode = "not-promoted"       // canaries wait until somebody promotes them
	CausePaused           CauseCode = "paused"             // somebody has paused the deployment
	CauseStarting         CauseCode = "starting"           // an instance is on its way
	CauseDeploying        CauseCode = "deploying"          // the newest version takes the place of the one before, step by step
	CausePlanning         CauseCode = "planning"           // an instance is about to be placed
	CauseScaled           CauseCode = "scaled"             // a group is to have no instance
	CauseStopped          CauseCode = "stopped"            // somebody has stopped the job
	CauseComplete         CauseCode = "complete"           // all has ended as it should
	CauseScheduled        CauseCode = "scheduled"          // the job runs nothing itself: the clock or people launch it
	CauseNone             CauseCode = "well"               // there is nothing to tell
)

// causeSummaries say in a few words, behind the name of a job, what each code means.
var causeSummaries = []struct {
	code CauseCode
	text string
}{
	{CauseNodeLost, "its node is unreachable"}, {CauseWaitsForNode, "its data is on an unavailable node"}, {CauseVolumeMissing, "its volume is missing"},
	{CauseVolumeTaken, "its volume is in use by another allocation"}, {CausePortTaken, "its port is in use"}, {CauseNoRoom, "no node has enough capacity"}, {CauseNoNode, "no node is eligible"}, {CausePlanningFailed, "scheduling failed"},
	{CauseImageMissing, "its image is unavailable"}, {CauseFileMissing, "an artifact cannot be downloaded"}, {CauseStartFailed, "it fails to start"},
	{CauseOutOfMemory, "it runs out of memory"}, {CauseCrashLoop, "it is in a crash loop"}, {CauseTaskFailed, "it has failed"},
	{CauseCheckFailing, "its health checks are failing"}, {CauseUnhealthy, "it did not become healthy in time"},
	{CauseWaitsForVariable, "it is waiting for template or secret data"}, {CauseWaitsForOther, "it is waiting for a dependency"},
	{CauseHeldUp, "its next launch is blocked"}, {CauseLaunchFailed, "its latest launch is unhealthy"}, {CauseRolloutFailed, "its latest deployment failed"},
	{CauseNotPromoted, "its canaries are awaiting promotion"}, {CausePaused, "its deployment is paused"}, {CauseStarting, "it is starting"}, {CauseDeploying, "its deployment is in progress"}, {CausePlanning, "it is being scheduled"},
	{CauseScaled, "it is scaled to zero"}, {CauseStopped, ""}, {CauseComplete, ""}, {CauseScheduled, ""}, {CauseNone, ""},
}

// isStartFailure reports whether what has the cause did not begin to run.
func (c CauseCode) isStartFailure() bool {
	return slices.Contains([]CauseCode{CauseImageMissing, CauseFileMissing, CauseStartFailed, CauseVolumeMissing, CausePortTaken}, c)
}

// rank is where in the order of causes the code stands.
func (c CauseCode) rank() int {
	for i := range causeSummaries {
		if causeSummaries[i].code == c {
			return i
		}
	}
	return len(causeSummaries)
}

// Diagnosis is how a job is, why, since when, and what to do.
type Diagnosis struct {
	JobID     string
	Namespace string
	Version   uint64 // the newest
	Condition Condition
	Code      CauseCode // of the first cause, or what the condition comes from
	Text      string    // how it is, in a sentence without a stop
	Since     int64     `json:",omitempty"` // unix nanoseconds; 0: nobody knows
	Wanted    int       // instances
	Running   int       // of them those that do what they should, of whatever version
	Causes    []Cause   // what keeps it from being well: the first is what to look at first
	Notes     []string  `json:",omitempty"` // what else somebody would want to know
}

// Cause is one thing that keeps instances of a job from running as they should.
type Cause struct {
	Code      CauseCode
	Text      string   // what is, in a sentence without a stop
	Details   []string `json:",omitempty"` // more of it, a line each
	Remedies  []Remedy `json:",omitempty"` // what to do, the likeliest first
	Since     int64    `json:",omitempty"` // unix nanoseconds; 0: nobody knows
	Waits     bool     `json:",omitempty"` // nothing is wrong so far: it may pass by itself
	Instances int      `json:",omitempty"` // how many are concerned
	TaskGroup string   `json:",omitempty"`
	Task      string   `json:",omitempty"` // whose log says more, if Logged
	AllocID   ID       `json:",omitzero"`  // the newest instance that it is about
	NodeID    ID       `json:",omitzero"`
	NodeName  string   `json:",omitempty"`
	Logged    bool     `json:",omitempty"` // the task ran there, and may have written why
	Log       []string `json:",omitempty"` // the end of that, where somebody has asked the node
	Checks    []string `json:",omitempty"` // what its checks were answered, likewise

	awaitsRestore bool // the task is waiting for an unfinished restore of its volume
}

// Remedy is something to do.
type Remedy struct {
	Command string `json:",omitempty"` // to type; "" if there is none
	Text    string // what it does, or what to do without one
}

// Evidence is what a diagnosis is made of: one moment of the state. Nothing of it is modified.
type Evidence struct {
	Now         time.Time
	Job         *Job                      // the newest version
	Versions    []*Job                    // the newest first
	Evals       []*Evaluation             // of the job
	Deployments []*Deployment             // likewise
	Allocs      []*Allocation             // likewise
	Nodes       []*Node                   // all of the cluster
	Node        func(ID) *Node            // finds one of them, or nil; nil: they are gone through
	Scaling     map[string][]ScalingEvent // by group, the newest first
	Summary     *JobSummary
	Launch      *Diagnosis // of the newest launch, for a job that runs nothing itself; nil: there is none

	// Volumes, Claims and Images are optional. They add recovery advice, and change no condition.
	Volumes []*Volume      // of the job's namespace
	Claims  []*VolumeClaim // of the job
	Images  []*PushedImage // of the job's namespace

	BackupHosts map[ID]BackupHost // by volume ID; optional

	nodes          map[ID]*Node
	allocs         map[ID]*Allocation
	unplacedCauses map[string]*Cause // by group, see unplaced
}

// Diagnose says how the job is.
func (e *Evidence) Diagnose() *Diagnosis {
	d := &Diagnosis{JobID: e.Job.ID, Namespace: e.Job.Namespace, Version: e.Job.Version, Condition: ConditionWell, Code: CauseNone, Causes: []Cause{}}
	switch {
	case e.Job.Stop:
		e.diagnoseStopped(d)
	case e.Job.IsTemplate():
		e.diagnoseParent(d)
	default:
		e.diagnoseAllocs(d)
		e.addHistoryNotes(d)
	}
	return d
}

// command is a command line about the job.
func (e *Evidence) command(verb string, args ...string) string {
	line := "cluster job " + verb
	if e.Job.Namespace != DefaultNamespace {
		line += " -namespace=" + ShellWord(e.Job.Namespace)
	}
	for _, word := range append([]string{e.Job.ID}, args...) {
		line += " " + ShellWord(word)
	}
	return line
}

// ShellWord is a word as a shell reads it back.
func ShellWord(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=./:,@%+"
	if word != "" && strings.Trim(word, plain) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func (e *Evidence) diagnoseStopped(d *Diagnosis) {
	d.Code, d.Since = CauseStopped, e.Job.SubmitTime
	for _, eval := range e.Evals {
		if eval.TriggeredBy == TriggerJobDeregister {
			d.Since = max(d.Since, eval.CreateTime)
		}
	}
	running := 0
	for _, a := range e.Allocs {
		if !a.ClientStatus.Terminal() {
			running++
		}
	}
	cause := Cause{Code: CauseStopped, Text: "the job was stopped by a user", Since: d.Since, Remedies: []Remedy{{e.command("start"), "starts it again, unchanged"}}}
	if running > 0 {
		d.Condition = ConditionChanging
		d.Text = fmt.Sprintf("%s is stopping: %s still running", d.JobID, pluralize(running, "allocation is", "allocations are"))
		cause.Waits = true
	} else {
		d.Text = d.JobID + " was stopped by a user"
	}
	d.Causes = []Cause{cause}
}

// diagnoseParent is for jobs that run nothing themselves.
func (e *Evidence) diagnoseParent(d *Diagnosis) {
	d.Code, d.Condition = CauseScheduled, ConditionWell
	d.Text = d.JobID + " is a parameterized job: launch it with `" + e.command("dispatch") + "`"
	if e.Job.IsPeriodic() {
		d.Text = d.JobID + " is a periodic job: it is launched on a schedule"
		if !e.Job.Periodic.Enabled {
			d.Text = d.JobID + " is not launched: its schedule is disabled (periodic { enabled = false })"
		} else if slots, err := e.Job.Periodic.Schedule(); err == nil && e.Job.ByClock() {
			if next := slots.Next(e.Now); !next.IsZero() {
				d.Text += ", next at " + next.UTC().Format(time.RFC3339)
			}
		}
	}
	if e.Summary != nil && e.Summary.HeldUp != "" {
		d.Causes = append(d.Causes, Cause{Code: CauseHeldUp, Text: "a scheduled launch is blocked: " + e.Summary.HeldUp,
			Remedies: []Remedy{{"cluster namespace status " + ShellWord(e.Job.Namespace), "shows the namespace's limits and usage"}}})
	}
	if e.Summary != nil && e.Summary.Launches != nil && e.Summary.Launches.Missed > 0 {
		d.Notes = append(d.Notes, fmt.Sprintf("%s missed while no server was available", pluralize(int(e.Summary.Launches.Missed), "scheduled launch was", "scheduled launches were")))
	}
	if last := e.Launch; last != nil {
		if last.Condition == ConditionIll {
			for _, c := range last.Causes {
				c.Text = "latest launch: " + c.Text
				d.Causes = append(d.Causes, c)
			}
			if len(last.Causes) == 0 {
				d.Causes = append(d.Causes, Cause{Code: CauseLaunchFailed, Text: last.Text, Since: last.Since})
			}
			if at := len(d.Causes) - max(len(last.Causes), 1); d.Causes[at].Code != CauseHeldUp {
				line := Remedy{strings.Replace(e.command("why"), ShellWord(e.Job.ID), ShellWord(last.JobID), 1), "diagnoses that launch"}
				d.Causes[at].Remedies = append(slices.Clip(d.Causes[at].Remedies), line)
			}
		} else {
			d.Notes = append(d.Notes, "latest launch: "+last.Text)
		}
	}
	e.conclude(d)
}

// sort has the causes in their order: what is wrong before what is only on its way.
func (d *Diagnosis) sort() {
	slices.SortStableFunc(d.Causes, func(a, b Cause) int {
		return cmp.Or(boolToInt(a.Waits)-boolToInt(b.Waits), a.Code.rank()-b.Code.rank(), b.Instances-a.Instances, strings.Compare(a.TaskGroup, b.TaskGroup))
	})
}

// conclude says what follows from the causes.
func (e *Evidence) conclude(d *Diagnosis) {
	d.sort()
	if len(d.Causes) == 0 {
		return
	}
	first := d.Causes[0]
	d.Code, d.Condition, d.Since = first.Code, ConditionIll, cmp.Or(first.Since, d.Since)
	if first.Waits {
		d.Condition = ConditionChanging
	}
	seen := first.Code
	if e.Job.IsTemplate() && seen != CauseHeldUp {
		seen = CauseLaunchFailed
	}
	if text := causeSummaries[min(seen.rank(), len(causeSummaries)-1)].text; text != "" {
		d.Text += "; " + text
	}
}

// diagnoseAllocs looks at each instance that is wanted.
func (e *Evidence) diagnoseAllocs(d *Diagnosis) {
	slots := e.allocSlots()
	all := map[string]*Cause{}
	var newest int64
	complete, old, gone := 0, 0, 0
	for i := range e.Job.TaskGroups {
		g := &e.Job.TaskGroups[i]
		for _, w := range slots[g.Name] {
			d.Wanted++
			if w.up != nil {
				d.Running++
				newest = max(newest, w.up.lastTransition())
				if w.up.ClientStatus == ClientComplete {
					complete++
				}
				if w.up.Job.Version != e.Job.Version {
					old++
				}
			}
			c := e.slotCause(g, w)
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
		if c := e.blockedUpdate(g, slots[g.Name]); c != nil {
			all["newest\x00"+g.Name] = c
		}
		if c := e.unplacedOnNodes(g, len(slots[g.Name])); c != nil {
			d.Wanted += c.Instances
			all["nodes\x00"+g.Name] = c
		}
	}
	for i := range e.Job.TaskGroups {
		if c := e.scaledToZero(&e.Job.TaskGroups[i]); c != nil && d.Wanted == 0 {
			d.Causes = append(d.Causes, *c)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		c := *all[key]
		c.Text = e.causeText(&c)
		e.explainVolumes(&c, slots[c.TaskGroup])
		d.Causes = append(d.Causes, c)
	}
	d.Since = newest
	d.Notes = append(d.Notes, e.serviceNotes(slots)...)
	d.Notes = append(d.Notes, e.drainNotes()...)
	e.explainImages(d)
	e.addDeploymentCause(d, old)
	d.sort()
	e.summarize(d, complete, old)
	if d.Wanted == 0 && len(d.Causes) > 0 && d.Causes[0].Code == CauseScaled {
		d.Code, d.Since = CauseScaled, d.Causes[0].Since
		return
	}
	e.conclude(d)
	if len(d.Causes) == 0 && complete == d.Wanted && complete > 0 {
		d.Code = CauseComplete
	}
}

// summarize says how much of the job runs.
func (e *Evidence) summarize(d *Diagnosis, complete, old int) {
	worst := ConditionWell
	for _, c := range d.Causes {
		switch {
		case !c.Waits:
			worst = ConditionIll
		case worst == ConditionWell:
			worst = ConditionChanging
		}
	}
	is := map[Condition]string{ConditionWell: "is healthy", ConditionChanging: "is deploying", ConditionIll: "is degraded"}[worst]
	if worst == ConditionIll && d.Running == 0 {
		is = "is down"
	}
	switch {
	case d.Wanted == 0 && e.Job.OnEveryNode():
		d.Text = d.JobID + " is not running: no node matches its requirements"
	case d.Wanted == 0:
		d.Text = d.JobID + " has no allocations"
	case e.Job.RunsToEnd() && complete == d.Wanted:
		d.Text = fmt.Sprintf("%s is complete: %s", d.JobID, map[bool]string{true: "its allocation finished successfully", false: fmt.Sprintf("all %d allocations finished successfully", complete)}[complete == 1])
	case e.Job.RunsToEnd():
		is = "is in progress"
		if worst == ConditionIll {
			is = "is not progressing"
		}
		d.Text = fmt.Sprintf("%s %s: %d of %s complete, %d running", d.JobID, is, complete, pluralize(d.Wanted, "allocation", "allocations"), d.Running-complete)
	case worst == ConditionIll && d.Running == d.Wanted && old == d.Running:
		d.Text = fmt.Sprintf("%s is up, but not on its latest version: %s on an older version", d.JobID, d.runningText())
	case worst == ConditionIll && d.Running == d.Wanted:
		d.Text = fmt.Sprintf("%s is up, but unhealthy: %s", d.JobID, d.runningText())
	default:
		d.Text = fmt.Sprintf("%s %s: %s", d.JobID, is, d.runningText())
	}
}

// runningText says how many of the instances that are wanted run or, where the others run too, are healthy.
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

// pluralize is a number with its noun.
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

// serviceNotes says of each service of the job how many instances are behind its name.
func (e *Evidence) serviceNotes(slots map[string][]*allocSlot) (notes []string) {
	for i := range e.Job.TaskGroups {
		g := &e.Job.TaskGroups[i]
		for _, s := range g.AllServices() {
			behind := 0
			for _, a := range e.Allocs {
				if a.TaskGroup == g.Name && e.receivesTraffic(a, s.Name) {
					behind++
				}
			}
			if !strings.Contains(s.Name, "${") && len(slots[g.Name]) > 0 {
				notes = append(notes, fmt.Sprintf("service %q routes to %s", s.Name, pluralize(behind, "allocation", "allocations")))
			}
		}
	}
	return notes
}

// receivesTraffic reports whether the name of the service leads to the allocation, be that of another version or beside another in its place.
func (e *Evidence) receivesTraffic(a *Allocation, service string) bool {
	if n := e.node(a.NodeID); a.ServerTerminal() || a.ClientStatus != ClientRunning || n == nil || n.Status == NodeStatusDown {
		return false
	}
	for number, s := range a.Group().AllServices() {
		if s.Name == service && hasServiceBit(a.Passing, number) {
			return true
		}
	}
	return false
}

// scaledToZero is for a group that is to have no instance, nil for others.
func (e *Evidence) scaledToZero(g *TaskGroup) *Cause {
	if g.Count > 0 || e.Job.OnEveryNode() {
		return nil
	}
	c := &Cause{Code: CauseScaled, Waits: true, TaskGroup: g.Name, Text: fmt.Sprintf("group %q has count = 0", g.Name), Since: e.Job.SubmitTime,
		Remedies: []Remedy{{e.command("scale", g.Name, "1"), "scales it to one allocation"}}}
	for _, event := range e.Scaling[g.Name] {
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

// noteRetention is how long after it something that is over is still told.
const noteRetention = 24 * time.Hour

// addHistoryNotes adds what happened lately and explains why the job is as it is.
func (e *Evidence) addHistoryNotes(d *Diagnosis) {
	since := e.Now.Add(-noteRetention).UnixNano()
	for _, one := range e.Deployments {
		if one.Status == DeploymentFailed && one.JobCreateIndex == e.Job.CreateIndex && one.JobVersion < e.Job.Version && one.ModifyTime > since {
			if to := one.WentBackTo(); to != nil {
				d.Notes = append(d.Notes, fmt.Sprintf("version %d failed at %s, and the job was rolled back to version %d", one.JobVersion, formatClock(one.ModifyTime), *to))
			}
		}
	}
	d.Notes = append(d.Notes, e.Job.ScalingFaults()...)
	for _, name := range slices.Sorted(maps.Keys(e.Scaling)) {
		if problem := scalingProblem(e.Scaling[name], e.Now); problem != "" && e.Job.Group(name) != nil {
			d.Notes = append(d.Notes, fmt.Sprintf("group %q may have fewer allocations than it needs: %s", name, problem))
		}
		for _, event := range e.Scaling[name] {
			if event.Count != nil && *event.Count != event.PreviousCount && event.Time > since && e.Job.Group(name) != nil {
				d.Notes = append(d.Notes, fmt.Sprintf("group %q was scaled from %d to %d at %s%s", name, event.PreviousCount, *event.Count, formatClock(event.Time), colonSuffix(event.Message)))
				break
			}
		}
	}
}

// formatClock is a moment for a note.
func formatClock(ns int64) string { return time.Unix(0, ns).UTC().Format("15:04:05 UTC") }

// This file implements formatting events as sentences.

package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// EventFormatter formats events as sentences. It remembers its last text per object, and skips
// events that would repeat it. The zero value is ready to use. It is not safe for concurrent use.
type EventFormatter struct {
	Namespace string            // objects in other namespaces get their namespace as a prefix
	lastText  map[string]string // by topic and key
	lastAlloc map[cluster.ID]reportedAlloc
	services  map[cluster.JobKey]string // the names of the projects' jobs
	tests     map[cluster.JobKey]string // the names of their backup tests
}

// reportedAlloc is what an [EventFormatter] last reported about an allocation.
type reportedAlloc struct {
	state, health string
	eventTime     int64  // of the newest task event
	container     string // its name in its project, or ""
}

// maxRemembered limits the objects that a [EventFormatter] remembers, because a stream may run for
// months. At the limit it starts over, and may repeat a text.
const maxRemembered = 100_000

// FormattedEvent is a formatted event.
type FormattedEvent struct {
	Text      string // a sentence, or "" if the event is skipped
	Subject   string // the object's name, with which Text starts; may be ""
	Condition cluster.Condition
	Notable   bool // belongs in a summary of recent events
}

func describe(subject, rest string) FormattedEvent {
	return FormattedEvent{Text: subject + rest, Subject: subject, Condition: cluster.ConditionHealthy}
}

// notable returns e marked as notable, with the given condition.
func (e FormattedEvent) notable(c cluster.Condition) FormattedEvent {
	e.Condition, e.Notable = c, true
	return e
}

// eventPayload has the payload fields that are needed for formatting.
type eventPayload struct {
	Job        *cluster.Job
	Deleted    bool
	Evaluation *cluster.Evaluation
	Allocation *eventAlloc
	Deployment *cluster.Deployment
	Node       *cluster.Node
	Service    *cluster.ServiceRegistration
	Volume     *cluster.Volume
	Stream     *Missed

	Certificate *cluster.CertificateStatus
}

type eventAlloc struct {
	AllocFields
	ContainerName string
}

// jobName returns PROJECT/SERVICE if that is known, and otherwise "job ID".
func (f *EventFormatter) jobName(namespace, id string) string {
	key := cluster.JobKey{Namespace: namespace, ID: id}
	return cmp.Or(f.services[key], f.tests[key], "job "+id)
}

// AddJob makes the formatter use the job's name in its project, which it otherwise learns only from the
// job's own events. The job needs only its IDs, namespace and meta. Add a parent before its children.
func (f *EventFormatter) AddJob(job *cluster.Job) {
	f.makeRoom()
	if job.ProjectName() != "" {
		f.services[job.Key()] = job.DisplayName()
	} else if parent := f.services[cluster.JobKey{Namespace: job.Namespace, ID: job.ParentID}]; parent != "" && job.IsBackupTest() {
		f.tests[job.Key()] = "backup test of " + parent
	}
}

// makeRoom initializes the formatter, and starts over at maxRemembered.
func (f *EventFormatter) makeRoom() {
	if f.lastText == nil || len(f.lastText)+len(f.lastAlloc)+len(f.services)+len(f.tests) > maxRemembered {
		f.lastText, f.lastAlloc = map[string]string{}, map[cluster.ID]reportedAlloc{}
		f.services, f.tests = map[cluster.JobKey]string{}, map[cluster.JobKey]string{}
	}
}

// Format formats an event.
func (f *EventFormatter) Format(e *Event) FormattedEvent {
	f.makeRoom()
	var p eventPayload
	if err := json.Unmarshal(e.Payload, &p); err != nil {
		return describe(e.Topic+" "+e.Key, ": "+e.Type) // from a newer server
	}
	var formatted FormattedEvent
	switch {
	case p.Stream != nil:
		return describe("", "some events are missing here: "+p.Stream.Reason)
	case p.Job != nil:
		f.AddJob(p.Job)
		formatted = formatJob(e, &p, f.jobName(p.Job.Namespace, p.Job.ID))
	case p.Evaluation != nil:
		formatted = f.formatEval(p.Evaluation)
	case p.Allocation != nil:
		return f.addNamespace(e, f.formatAlloc(&p.Allocation.AllocFields, p.Allocation.ContainerName))
	case p.Deployment != nil:
		formatted = formatDeployment(e, p.Deployment, f.jobName(p.Deployment.Namespace, p.Deployment.JobID))
	case p.Node != nil:
		return f.formatNode(e, p.Node)
	case p.Service != nil:
		formatted = f.formatService(e, p.Service)
	case p.Volume != nil:
		if formatted = describe("volume "+p.Volume.Name, fmt.Sprintf(" is %s", p.Volume.State)); e.Type == "HostVolumeDeleted" {
			formatted = describe("volume "+p.Volume.Name, " was deleted")
		}
	case p.Certificate != nil:
		formatted = formatCertificate(e, p.Certificate)
	default:
		formatted = formatOther(e)
	}
	if formatted.Text == "" || f.lastText[e.Topic+e.Key] == formatted.Text {
		return FormattedEvent{}
	}
	f.lastText[e.Topic+e.Key] = formatted.Text
	return f.addNamespace(e, formatted)
}

// addNamespace prefixes the text with the event's namespace, unless that is the formatter's or the
// default.
func (f *EventFormatter) addNamespace(e *Event, formatted FormattedEvent) FormattedEvent {
	if formatted.Text == "" || e.Namespace == "" || e.Namespace == f.Namespace || e.Namespace == cluster.DefaultNamespace {
		return formatted
	}
	formatted.Text, formatted.Subject = e.Namespace+": "+formatted.Text, e.Namespace+": "+formatted.Subject
	return formatted
}

func formatJob(e *Event, p *eventPayload, subject string) FormattedEvent {
	j := p.Job
	switch {
	case p.Deleted:
		return describe(subject, " was removed").notable(cluster.ConditionChanging)
	case e.Type == "JobDeregistered":
		return describe(subject, " is stopping").notable(cluster.ConditionChanging)
	case e.Type == "JobRegistered" && j.Version == 0:
		return describe(subject, " was registered").notable(cluster.ConditionChanging)
	case e.Type == "JobRegistered":
		return describe(subject, fmt.Sprintf(" was updated to version %d", j.Version)).notable(cluster.ConditionChanging)
	case j.Status == cluster.JobStatusDead && j.Stop:
		return describe(subject, " has stopped").notable(cluster.ConditionHealthy)
	case j.Status == cluster.JobStatusDead:
		return describe(subject, " has finished")
	}
	return FormattedEvent{} // allocation events cover it
}

func (f *EventFormatter) formatEval(e *cluster.Evaluation) FormattedEvent {
	if len(e.FailedTGAllocs) == 0 {
		return FormattedEvent{}
	}
	var groups []string
	for _, name := range slices.Sorted(maps.Keys(e.FailedTGAllocs)) {
		groups = append(groups, fmt.Sprintf("%s (%d)", name, max(1, e.QueuedAllocations[name])))
	}
	name := cmp.Or(f.services[cluster.JobKey{Namespace: e.Namespace, ID: e.JobID}], e.JobID)
	return describe(f.jobName(e.Namespace, e.JobID), fmt.Sprintf(": cannot place %s: see `cluster why %s`", strings.Join(groups, ", "), name)).notable(cluster.ConditionUnhealthy)
}

// formatAlloc describes what changed since the allocation's last event.
func (f *EventFormatter) formatAlloc(a *AllocFields, container string) FormattedEvent {
	name := cmp.Or(container, f.tests[cluster.JobKey{Namespace: a.Namespace, ID: a.JobID}], a.Name)
	subject := fmt.Sprintf("%s on %s", name, cmp.Or(a.NodeName, a.NodeID.Short()))
	state := a.ClientStatus.String()
	if a.DesiredStatus != cluster.DesiredRun && !a.ClientStatus.Terminal() {
		state = "to stop"
	}
	health := ""
	if h := a.DeploymentStatus; h != nil && h.Healthy != nil {
		health = map[bool]string{true: "healthy", false: "unhealthy"}[*h.Healthy]
	}
	last, task := newestTaskEvent(a)
	was, known := f.lastAlloc[a.ID]
	f.lastAlloc[a.ID] = reportedAlloc{state, health, max(was.eventTime, last.Time), container}
	var formatted FormattedEvent
	switch {
	case !known && a.CreateIndex == a.ModifyIndex:
		return describe(subject, fmt.Sprintf(" (%s) was placed", a.ID.Short()))
	case was.state != state:
		if formatted = describe(subject, " "+allocState(a, state, last)); state == "failed" {
			formatted = formatted.notable(cluster.ConditionUnhealthy)
		}
	case health != "" && was.health != health:
		formatted = describe(subject, " is "+health)
	case known && last.Time > was.eventTime && last.DisplayMessage != "":
		formatted = describe(subject, fmt.Sprintf(": task %s: %s", task, last.DisplayMessage))
	default:
		return FormattedEvent{}
	}
	if !known { // the exits before the newest event are not news
		was.eventTime = last.Time - int64(time.Second)
	}
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		for _, exit := range exitsAfter(a.TaskStates[name].Events, was.eventTime) {
			if state != "complete" && !strings.HasSuffix(formatted.Text, exit) {
				formatted.Text += fmt.Sprintf(" (task %s exited: %s)", name, exit)
			}
		}
	}
	return formatted
}

// exitsAfter returns the messages of a task's unrequested exits after a time. A node reports an exit
// together with the restart that follows, so the exit is rarely the newest event.
func exitsAfter(events []cluster.TaskEventView, after int64) (messages []string) {
	for i, e := range events {
		if e.Type == cluster.EventTerminated.String() && e.Time > after && (i == 0 || events[i-1].Type != cluster.EventKilling.String()) {
			messages = append(messages, e.DisplayMessage)
		}
	}
	return messages
}

func allocState(a *AllocFields, state string, last cluster.TaskEventView) string {
	because := func(text, why string) string {
		if why == "" {
			return text
		}
		return text + ": " + why
	}
	switch state {
	case "to stop":
		return because("is stopping", a.DesiredDescription)
	case "pending":
		return because("is starting", a.ClientDescription)
	case "running":
		return "is running"
	case "complete":
		return "has completed"
	case "failed":
		return because("has failed", cmp.Or(last.DisplayMessage, a.ClientDescription))
	}
	return because("is "+state, a.ClientDescription)
}

// newestTaskEvent returns the allocation's latest task event and the task's name.
func newestTaskEvent(a *AllocFields) (last cluster.TaskEventView, task string) {
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		if events := a.TaskStates[name].Events; len(events) > 0 && events[len(events)-1].Time > last.Time {
			last, task = events[len(events)-1], name
		}
	}
	return last, task
}

func formatDeployment(e *Event, d *cluster.Deployment, subject string) FormattedEvent {
	version := fmt.Sprintf(": version %d ", d.JobVersion)
	switch {
	case e.Type == "DeploymentPromotion":
		return describe(subject, version+"was promoted").notable(cluster.ConditionChanging)
	case d.Status == cluster.DeploymentRunning && d.CreateIndex != d.ModifyIndex:
		return FormattedEvent{}
	case d.Status == cluster.DeploymentRunning:
		return describe(subject, version+"is being deployed (deployment "+d.ID.Short()+")")
	case d.Status == cluster.DeploymentSuccessful:
		return describe(subject, version+"was deployed successfully").notable(cluster.ConditionHealthy)
	case d.Status == cluster.DeploymentFailed:
		return describe(subject, version+"failed to deploy: "+d.StatusDescription).notable(cluster.ConditionUnhealthy)
	case d.StatusDescription != "":
		return describe(subject, fmt.Sprintf("%sis %s: %s", version, d.Status, d.StatusDescription))
	}
	return describe(subject, fmt.Sprintf("%sis %s", version, d.Status))
}

// formatNode describes a node's new event or changed status.
func (f *EventFormatter) formatNode(e *Event, n *cluster.Node) FormattedEvent {
	key, subject := "node"+n.ID.String(), "node "+cmp.Or(n.Name, n.ID.Short())
	was := f.lastText[key]
	f.lastText[key] = n.Status
	condition := cluster.ConditionHealthy
	switch {
	case n.Status == cluster.NodeStatusDown, n.Status == cluster.NodeStatusDisconnected:
		condition = cluster.ConditionUnhealthy
	case e.Type == "NodeDrain", e.Type == "NodeDeregistration":
		condition = cluster.ConditionChanging
	}
	var formatted FormattedEvent
	if i := len(n.Events) - 1; i >= 0 && n.Events[i].CreateIndex == e.Index && e.Type != "NodeDeregistration" {
		formatted = describe(subject, ": "+n.Events[i].Message)
	} else {
		switch {
		case e.Type == "NodeDeregistration":
			return describe(subject, " was removed").notable(condition)
		case was != n.Status && n.StatusDescription != "":
			formatted = describe(subject, fmt.Sprintf(" is %s: %s", n.Status, n.StatusDescription))
		case was != n.Status:
			formatted = describe(subject, " is "+n.Status)
		default:
			return FormattedEvent{}
		}
	}
	if e.Type == "NodeDrain" || was != n.Status {
		return formatted.notable(condition)
	}
	return formatted
}

// formatService names the container if the service only has the name that a project derives from its job's ID.
func (f *EventFormatter) formatService(e *Event, s *cluster.ServiceRegistration) FormattedEvent {
	name := "service " + s.ServiceName
	if strings.EqualFold(s.ServiceName, strings.NewReplacer("_", "-", ".", "-").Replace(s.JobID)) {
		name = cmp.Or(f.lastAlloc[s.AllocID].container, f.services[cluster.JobKey{Namespace: s.Namespace, ID: s.JobID}], name)
	}
	at := name + " at " + s.Address
	if s.Port != 0 {
		at += fmt.Sprintf(":%d", s.Port)
	}
	switch {
	case e.Type == "ServiceDeregistration":
		return describe(at, " was deregistered")
	case s.Passing:
		return describe(at, " is healthy")
	}
	return describe(at, " is failing its health checks")
}

func formatCertificate(e *Event, c *cluster.CertificateStatus) FormattedEvent {
	subject := "certificate for " + e.Key
	until := fmt.Sprintf(" until %s", c.Ends.UTC().Format(time.DateOnly))
	switch e.Type {
	case CertificateIssued:
		return describe(subject, " was issued and is valid"+until).notable(cluster.ConditionHealthy)
	case CertificateRenewed:
		return describe(subject, " was renewed and is valid"+until).notable(cluster.ConditionHealthy)
	case CertificateFailed:
		text := " cannot be obtained: " + c.Trouble
		if !c.Ends.IsZero() {
			text = " cannot be renewed: " + c.Trouble + ": the current one is valid" + until
		}
		if !c.Next.IsZero() {
			text += c.Next.UTC().Format("; next attempt on 2006-01-02 at 15:04 UTC")
		}
		return describe(subject, text).notable(cluster.ConditionUnhealthy)
	}
	return describe(subject, ": "+e.Type) // from a newer server
}

// formatOther describes objects that are only written and deleted.
func formatOther(e *Event) FormattedEvent {
	what, ok := map[string]string{TopicNamespace: "namespace", TopicNodePool: "node pool", TopicVariable: "variable", TopicACLToken: "token", TopicACLPolicy: "policy",
		TopicACLRole: "role", TopicACLMethod: "auth method", TopicBindingRule: "binding rule"}[e.Topic]
	switch {
	case !ok:
		return describe(e.Topic+" "+e.Key, ": "+e.Type)
	case strings.HasSuffix(e.Type, "Deleted"):
		return describe(what+" "+e.Key, " was deleted")
	}
	return describe(what+" "+e.Key, " was written")
}

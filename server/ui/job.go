// This file implements the job page and its actions.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
)

// jobPage is the page of one job.
type jobPage struct {
	Address    string // URL of the page
	Job        *cluster.Job
	Name       string // such as shop/web in a project
	Project    string // "" if it belongs to none
	Why        *cluster.Diagnosis
	Notice     string // the result of the last action
	Deployment *deploymentSection
	Groups     []groupSection
	Alive      int        // live allocations of all groups
	Ended      []allocRow // the newest terminal allocations
	MoreEnded  int
	Services   []serviceEndpoints
	Versions   []versionRow
	Source     string // the job's source; "" if it was not stored, and in a project
	Launches   []api.JobCondition
	Schedule   *scheduleSection // nil unless the job is periodic
	URLs       []publicURL
	Images     []taskImage
	History    *historySection // nil for a launch, which counts for its parent
	May        jobPermissions
}

// jobPermissions decides which buttons the page shows.
type jobPermissions struct{ Change, Scale, Restart, Launch, Logs bool }

// taskImage is the container image of a task.
type taskImage struct {
	Task       string // GROUP/TASK if the job has several groups
	Repository string
	Tag        string // with its leading : or @; "" if the job names none
}

// imagesOf returns the images of a job's tasks.
func imagesOf(job *cluster.Job) (all []taskImage) {
	for _, g := range job.TaskGroups {
		for _, t := range g.Tasks {
			name, _ := t.Config["image"].(string)
			if name == "" {
				continue
			}
			image := taskImage{Task: t.Name, Repository: name}
			if len(job.TaskGroups) > 1 && g.Name != t.Name {
				image.Task = g.Name + "/" + t.Name
			}
			base := strings.LastIndexByte(name, '/') + 1 // a registry can have a port
			if at := strings.IndexAny(name[base:], ":@"); at >= 0 {
				image.Repository, image.Tag = name[:base+at], name[base+at:]
			}
			all = append(all, image)
		}
	}
	return all
}

// deploymentSection is an active or failed deployment.
type deploymentSection struct {
	*cluster.Deployment
	Title     string
	Condition cluster.Condition
	Groups    []deploymentGroupRow
}

type deploymentGroupRow struct {
	Name      string
	Healthy   usageBar
	Unhealthy int
}

// groupSection is a task group with its allocations.
type groupSection struct {
	Name   string
	Count  int
	Scales bool // it can be scaled manually
	Allocs []allocRow
	More   int
}

type allocRow struct {
	ID        cluster.ID
	Name      string
	JobID     string
	Namespace string
	Node      string
	NodeID    cluster.ID
	Version   uint64
	Since     int64
	State     string
	Condition cluster.Condition
	Restarts  int
}

// serviceEndpoints lists the addresses of one service.
type serviceEndpoints struct {
	Name      string
	Addresses []endpoint
	More      int
}

type endpoint struct {
	Text    string
	Web     string // a URL for browsers, or ""
	Passing bool
}

// nonHTTPPorts are well-known ports of other protocols.
var nonHTTPPorts = map[int]bool{21: true, 22: true, 25: true, 53: true, 69: true, 110: true, 123: true, 143: true, 161: true, 162: true, 389: true, 445: true, 465: true, 514: true,
	587: true, 636: true, 993: true, 995: true, 1194: true, 1812: true, 1813: true, 1883: true, 3306: true, 3478: true, 5060: true, 5353: true, 5432: true, 5672: true, 6379: true, 8883: true,
	9092: true, 11211: true, 19132: true, 27015: true, 27017: true, 51820: true}

// ingressProtocol returns the protocol of a service's ingress routes: route.HTTP, route.TCP,
// route.UDP, or "" if it has none.
func ingressProtocol(s *cluster.Service) (protocol string) {
	if !cluster.HasIngressTags(s.Tags) {
		return ""
	}
	part, _ := route.ParseTags(route.TaggedService{Origin: route.Origin{From: s.Name}, Tags: s.Tags})
	table, _ := route.BuildTable([]route.ServiceRoutes{part}, []string{route.AnyEntry})
	for _, r := range table.Routers {
		if protocol = r.Protocol; protocol == route.HTTP {
			break
		}
	}
	return protocol
}

// browserURL returns a link to a service instance, or "" if it is unreachable for a browser or
// probably not HTTP.
func browserURL(job *cluster.Job, r *cluster.ServiceRegistration) string {
	scheme, isHTTP := "http", false
	other := nonHTTPPorts[r.Port]
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, s := range g.AllServices() {
			if s.Name != r.ServiceName {
				continue
			}
			if s.AddressMode != "" && s.AddressMode != "auto" && s.AddressMode != "host" { // the allocation's own address, reachable only from its host
				return ""
			}
			for _, port := range g.PortRequests() {
				other = other || port.Label == s.PortLabel && nonHTTPPorts[port.To]
			}
			protocol := ingressProtocol(s)
			isHTTP = isHTTP || protocol == route.HTTP
			other = other || protocol != "" || strings.Contains(strings.ToLower(s.PortLabel), "udp")
			for _, check := range s.Checks {
				isHTTP = isHTTP || check.Type == cluster.CheckHTTP
				other = other || check.Type == cluster.CheckGRPC
				if check.Protocol == "https" {
					scheme = "https"
				}
			}
		}
	}
	if ip := net.ParseIP(r.Address); r.Address == "" || r.Port == 0 || ip != nil && (ip.IsUnspecified() || ip.IsLinkLocalUnicast()) || other && !isHTTP {
		return ""
	}
	return scheme + "://" + net.JoinHostPort(r.Address, strconv.Itoa(r.Port)) + "/"
}

func endpointsOf(job *cluster.Job, registered []cluster.ServiceRegistration) (all []serviceEndpoints) {
	lists.Sort(registered, func(a, b cluster.ServiceRegistration) int {
		return cmp.Or(strings.Compare(a.ServiceName, b.ServiceName), strings.Compare(a.Address, b.Address), a.Port-b.Port)
	})
	for _, r := range registered {
		if len(all) == 0 || all[len(all)-1].Name != r.ServiceName {
			all = append(all, serviceEndpoints{Name: r.ServiceName})
		}
		last := &all[len(all)-1]
		if len(last.Addresses) == maxJobsPerNode {
			last.More++
			continue
		}
		last.Addresses = append(last.Addresses, endpoint{Text: net.JoinHostPort(r.Address, strconv.Itoa(r.Port)), Web: browserURL(job, &r), Passing: r.Passing})
	}
	return all
}

// versionRow is a job version with its changes.
type versionRow struct {
	Number   uint64
	At       int64
	Tag      string
	Stable   bool
	Newest   bool
	Changes  []diffRow
	Back     []diffRow // what reverting to it would change
	Obstacle string    // why it cannot be reverted to, or ""
}

// diffRow is one value that differs between two versions.
type diffRow struct {
	Place    string // such as group web, task server, Env[LEVEL]
	Old, New string
}

const maxAllocs, maxStoppedAllocs, maxDiffRows = 50, 10, 60

// parseJobKey parses ID@NAMESPACE.
func parseJobKey(name string) cluster.JobKey {
	at := strings.LastIndex(name, "@")
	if at < 0 {
		return cluster.JobKey{Namespace: cluster.DefaultNamespace, ID: name}
	}
	return cluster.JobKey{Namespace: name[at+1:], ID: name[:at]}
}

func showJob(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("job"))
	q := api.Query{Stale: true, Namespace: key.Namespace}
	p := jobPage{Address: jobURL(key.Namespace, key.ID), Notice: actionNotices[v.URL.Query().Get("done")]}
	var allocs []api.AllocListStub
	var versions, back api.JobVersions // back has the diffs from the newest version
	var deployment *cluster.Deployment
	var registered []cluster.ServiceRegistration
	var meta api.Meta
	var err, whyErr error
	// Live updates start after this response's index, so nothing else may be read before it.
	p.Why, meta, whyErr = v.JobWhy(ctx, key.ID, q)
	var wg sync.WaitGroup
	wg.Go(func() { p.Job, _, err = v.Job(ctx, key.ID, q) })
	wg.Go(func() { allocs, _, _ = v.JobAllocations(ctx, key.ID, false, q) }) // these requests are optional
	wg.Go(func() { versions, _ = v.JobDiffs(ctx, key.ID, nil, q) })
	wg.Go(func() { deployment, _, _ = v.JobDeployment(ctx, key.ID, q) })
	wg.Go(func() { registered, _, _ = v.JobServices(ctx, key.ID, q) })
	wg.Go(func() { p.May.Change, _ = v.May(ctx, api.SubmitJob, key.Namespace, key.ID) })
	wg.Go(func() { p.May.Restart, _ = v.May(ctx, api.AllocLifecycle, key.Namespace, key.ID) })
	wg.Go(func() { p.May.Scale, _ = v.May(ctx, api.ScaleJob, key.Namespace, key.ID) })
	wg.Go(func() { p.May.Logs, _ = v.May(ctx, api.ReadLogs, key.Namespace, key.ID) })
	wg.Wait()
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return cluster.Errorf(cluster.CodeNotFound, "Job %q does not exist in namespace %q. It may have been purged or garbage collected.", key.ID, key.Namespace)
	}
	if err = cmp.Or(err, whyErr); err != nil {
		return err
	}
	if p.Name, p.Project = jobName(p.Job), syncjob.ProjectOf(p.Job); p.Project == "" { // otherwise the job file is generated
		if source, _, err := v.JobSubmission(ctx, key.ID, p.Job.Version, q); err == nil && source != nil {
			p.Source = source.Source
		}
	}
	if p.Job.IsTemplate() {
		launches := q
		launches.Prefix = key.ID + "/"
		p.Launches, _, _ = v.JobConditions(ctx, launches)
		p.Launches = slices.DeleteFunc(p.Launches, func(j api.JobCondition) bool { return j.ParentID != key.ID }) // other job IDs may share the prefix
		sort.Slice(p.Launches, func(i, j int) bool { return p.Launches[i].SubmitTime > p.Launches[j].SubmitTime })
		p.Launches = p.Launches[:min(len(p.Launches), maxAllocs)]
	}
	if p.Job.IsPeriodic() {
		v.addSchedule(ctx, &p, q)
	}
	if p.May.Change && len(versions.Versions) > 1 {
		back, _ = v.JobDiffs(ctx, key.ID, p.Job, q)
	}
	if done := v.URL.Query().Get("done"); p.Why.Condition == cluster.ConditionUnhealthy && (done == "submitted" || done == "started") {
		p.Notice = "" // the diagnosis is more informative
	}
	p.Services = endpointsOf(p.Job, registered)
	p.URLs, p.Images = v.publicURLs(ctx, p.Job), imagesOf(p.Job)
	if p.Job.ParentID == "" {
		p.History = v.embeddedHistory(ctx, v.jobSubject(key))
	}
	p.addAllocs(allocs)
	p.addVersions(versions, back)
	if deployment != nil && deployment.JobVersion == p.Job.Version {
		p.Deployment = newDeploymentSection(deployment)
	}
	topics := []string{api.TopicJob + ":" + key.ID, api.TopicAllocation + ":" + key.ID, api.TopicDeployment + ":" + key.ID, api.TopicEvaluation + ":" + key.ID}
	if p.Job.IsTemplate() { // its children have other IDs
		topics = []string{api.TopicJob, api.TopicAllocation}
	}
	return v.render("job", pageInfo{title: p.Name, section: sectionOf(p.Job), topics: topics, namespace: key.Namespace, index: meta.Index}, p)
}

// jobName returns the name under which people see a job. A launch keeps its ID, which tells it from the others.
func jobName(job *cluster.Job) string {
	if job.ParentID != "" && job.ProjectName() != "" {
		return job.DisplayName() + strings.TrimPrefix(job.ID, job.ParentID)
	}
	return job.DisplayName()
}

// jobName returns the ID of a job that cannot be read.
func (pr *pageRequest) jobName(ctx context.Context, key cluster.JobKey) string {
	job, _, err := pr.Job(ctx, key.ID, api.Query{Stale: true, Namespace: key.Namespace})
	if err != nil {
		return key.ID
	}
	return jobName(job)
}

// LaunchName is like jobName for one of the job's launches.
func (p jobPage) LaunchName(id string) string { return p.Name + strings.TrimPrefix(id, p.Job.ID) }

// sectionOf returns the navigation entry for the pages of a job and its allocations.
func sectionOf(job *cluster.Job) string {
	if job.ProjectName() != "" {
		return "applications"
	}
	return "jobs"
}

func newAllocRow(a *api.AllocListStub) allocRow {
	i := allocRow{ID: a.ID, Name: a.Container(""), JobID: a.JobID, Namespace: a.Namespace, Node: a.NodeName, NodeID: a.NodeID, Version: a.JobVersion, Since: a.CreateTime, Condition: cluster.ConditionHealthy}
	for _, t := range a.TaskStates {
		i.Restarts += int(t.Restarts)
		if !t.StartedAt.IsZero() {
			i.Since = max(i.Since, t.StartedAt.UnixNano())
		}
	}
	stops := a.DesiredStatus != cluster.DesiredRun
	switch a.ClientStatus {
	case cluster.ClientPending:
		i.State, i.Condition = "starting", cluster.ConditionChanging
	case cluster.ClientRunning:
		i.State = "running"
		if h := a.DeploymentStatus; h != nil && h.Healthy != nil && !*h.Healthy {
			i.State, i.Condition = "running, unhealthy", cluster.ConditionUnhealthy
		} else if h == nil && !a.DeploymentID.IsZero() {
			i.State, i.Condition = "running, not yet healthy", cluster.ConditionChanging
		}
		if awaitsRestart(a.TaskStates) {
			i.State = "waiting to restart"
			if i.Condition == cluster.ConditionHealthy {
				i.Condition = cluster.ConditionChanging
			}
		}
		if h := a.DeploymentStatus; h != nil && h.Canary {
			i.State += ", canary"
		}
		if stops {
			i.State, i.Condition = "stopping", cluster.ConditionChanging
		}
	case cluster.ClientComplete:
		i.State = "complete"
		if stops {
			i.State = "stopped"
		}
	case cluster.ClientFailed:
		i.State, i.Condition = "failed", cluster.ConditionUnhealthy
	case cluster.ClientLost:
		i.State, i.Condition = "lost", cluster.ConditionUnhealthy
	case cluster.ClientUnknown:
		i.State, i.Condition = "unknown (node disconnected)", cluster.ConditionUnhealthy
	}
	return i
}

// awaitsRestart reports whether no task is running and one is waiting to restart.
func awaitsRestart(tasks map[string]cluster.TaskStateView) (waits bool) {
	for _, t := range tasks {
		if t.State == cluster.TaskRunning {
			return false
		}
		waits = waits || t.State == cluster.TaskPending && t.Restarts > 0
	}
	return waits
}

func (p *jobPage) addAllocs(allocs []api.AllocListStub) {
	lists.Sort(allocs, func(a, b api.AllocListStub) int {
		return cmp.Or(len(a.Name)-len(b.Name), strings.Compare(a.Name, b.Name), cmp.Compare(b.CreateIndex, a.CreateIndex))
	})
	for _, g := range p.Job.TaskGroups {
		part := groupSection{Name: g.Name, Count: g.Count, Scales: p.Job.Type == cluster.JobTypeService || p.Job.Type == cluster.JobTypeBatch}
		for i := range allocs {
			if a := &allocs[i]; a.TaskGroup == g.Name && !a.ClientStatus.Terminal() {
				part.Allocs = append(part.Allocs, newAllocRow(a))
			}
		}
		p.Alive += len(part.Allocs)
		if n := len(part.Allocs); n > maxAllocs {
			part.Allocs, part.More = part.Allocs[:maxAllocs], n-maxAllocs
		}
		p.Groups = append(p.Groups, part)
	}
	for i := range allocs {
		if allocs[i].ClientStatus.Terminal() {
			p.Ended = append(p.Ended, newAllocRow(&allocs[i]))
		}
	}
	sort.SliceStable(p.Ended, func(i, j int) bool { return p.Ended[i].Since > p.Ended[j].Since })
	if n := len(p.Ended); n > maxStoppedAllocs {
		p.Ended, p.MoreEnded = p.Ended[:maxStoppedAllocs], n-maxStoppedAllocs
	}
}

func (p *jobPage) addVersions(known, back api.JobVersions) {
	for i, j := range known.Versions {
		one := versionRow{Number: j.Version, At: j.SubmitTime, Stable: j.Stable, Newest: i == 0, Obstacle: known.Obstacles[j.Version]}
		if j.VersionTag != nil {
			one.Tag = j.VersionTag.Name
		}
		if i < len(known.Diffs) && known.Diffs[i] != nil {
			one.Changes = diffRows(known.Diffs[i])
		}
		if i < len(back.Versions) && i < len(back.Diffs) && back.Versions[i].Version == j.Version && back.Diffs[i] != nil {
			one.Back = diffRows(back.Diffs[i])
		}
		p.Versions = append(p.Versions, one)
	}
}

// diffRows flattens a job diff.
func diffRows(d *cluster.JobDiff) []diffRow {
	var all []diffRow
	var fields func(place []string, list []cluster.FieldDiff, objects []cluster.ObjectDiff)
	fields = func(place []string, list []cluster.FieldDiff, objects []cluster.ObjectDiff) {
		for _, f := range list {
			value := f.Old + f.New
			if f.Type == cluster.DiffNone || f.Type != cluster.DiffEdited && (value == "" || value == "0" || value == "false" || value == "0s") { // equivalent to unset
				continue
			}
			if len(all) < maxDiffRows {
				all = append(all, diffRow{Place: strings.Join(append(slices.Clone(place), f.Name), " › "), Old: f.Old, New: f.New})
			}
		}
		for _, o := range objects {
			fields(append(slices.Clone(place), o.Name), o.Fields, o.Objects)
		}
	}
	fields(nil, d.Fields, d.Objects)
	for _, g := range d.TaskGroups {
		fields([]string{g.Name}, g.Fields, g.Objects)
		for _, t := range g.Tasks {
			fields([]string{g.Name, t.Name}, t.Fields, t.Objects)
		}
	}
	return all
}

func newDeploymentSection(d *cluster.Deployment) *deploymentSection {
	r := &deploymentSection{Deployment: d, Condition: cluster.ConditionChanging}
	switch {
	case d.Status == cluster.DeploymentFailed:
		r.Title, r.Condition = fmt.Sprintf("Deployment of version %d failed", d.JobVersion), cluster.ConditionUnhealthy
	case d.AwaitsPromotion():
		r.Title = fmt.Sprintf("Version %d is awaiting promotion", d.JobVersion)
	case d.Status == cluster.DeploymentPaused:
		r.Title = fmt.Sprintf("Deployment of version %d is paused", d.JobVersion)
	case d.Active():
		r.Title = fmt.Sprintf("Deploying version %d", d.JobVersion)
	default:
		return nil
	}
	for name, g := range d.TaskGroups {
		part := deploymentGroupRow{Name: name, Healthy: newUsageBar(g.HealthyAllocs, g.DesiredTotal, fmt.Sprintf("%d of %d healthy", g.HealthyAllocs, g.DesiredTotal)), Unhealthy: g.UnhealthyAllocs}
		r.Groups = append(r.Groups, part)
	}
	sort.Slice(r.Groups, func(i, j int) bool { return r.Groups[i].Name < r.Groups[j].Name })
	return r
}

// actionNotices maps the done parameter to the notice shown after an action.
var actionNotices = map[string]string{
	"scaled": "Scaling the group.", "stopped": "Stopping the job.", "started": "Starting the job.",
	"reverted": "Reverting to the earlier version.", "promoted": "The canaries were promoted.", "failed": "The deployment was marked as failed.",
	"submitted": "The job was submitted.", "restarted": "Restarting the tasks.", "replaced": "Rescheduling it.", "signalled": "The signal was sent.",
	"launched": "The job was launched.", "removed": "The job was purged.", "drained": "Draining the node.", "kept": "The drain was canceled.",
	"eligible": "The node is eligible for scheduling.", "ineligible": "The node is ineligible for scheduling.",
}

// changeJob handles the page's actions.
func changeJob(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("job"))
	q := api.Query{Namespace: key.Namespace}
	done, err := "", error(nil)
	switch act := v.PathValue("action"); act {
	case "scale":
		done, err = "scaled", v.scaleJob(ctx, key, q)
	case "stop":
		done = "stopped"
		_, err = v.DeregisterJob(ctx, key.ID, false, q)
	case "remove":
		if err = v.purgeJob(ctx, key, q); err == nil {
			return v.redirect("/ui/jobs?done=removed")
		}
	case "start":
		done, err = "started", v.startJob(ctx, key, q)
	case "revert":
		return v.revertJob(ctx, key, q)
	case "promote", "fail":
		var id cluster.ID
		if id, err = cluster.ParseID(v.PostFormValue("deployment")); err != nil {
			break
		}
		if done = "promoted"; act == "promote" {
			_, err = v.PromoteDeployment(ctx, id, nil, q)
		} else {
			done = "failed"
			_, err = v.FailDeployment(ctx, id, q)
		}
	default:
		err = errUnknownAction
	}
	if err != nil {
		return err
	}
	return v.redirect(jobURL(key.Namespace, key.ID) + "?done=" + done)
}

// formNumber parses a form field as a non-negative integer.
func (pr *pageRequest) formNumber(name string) (uint64, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(pr.PostFormValue(name)), 10, 63)
	if err != nil {
		return 0, cluster.Errorf(cluster.CodeInvalid, "%q is not a valid number. Enter a whole number such as 3.", pr.PostFormValue(name))
	}
	return n, nil
}

// revertJob shows the warnings of a revert, such as what a Kubernetes workload does not get back.
func (pr *pageRequest) revertJob(ctx context.Context, key cluster.JobKey, q api.Query) error {
	to, invalidVersion := pr.formNumber("version")
	newest, invalidNewest := pr.formNumber("newest")
	if err := cmp.Or(invalidVersion, invalidNewest); err != nil {
		return err
	}
	response, err := pr.RevertJob(ctx, api.JobRevertRequest{JobID: key.ID, JobVersion: to, EnforcePriorVersion: &newest}, q)
	if err != nil {
		return err
	}
	next := jobURL(key.Namespace, key.ID)
	if response.Warnings == "" {
		return pr.redirect(next + "?done=reverted")
	}
	return pr.renderResult("jobs", resultPage{Title: key.ID, Text: "The revert has warnings.", Warnings: strings.Split(response.Warnings, "\n"),
		Next: pageLink{"Back to the job", next}})
}

func (pr *pageRequest) scaleJob(ctx context.Context, key cluster.JobKey, q api.Query) error {
	n, err := pr.formNumber("count")
	if err != nil {
		return err
	}
	count := int64(n)
	_, err = pr.ScaleJob(ctx, key.ID, api.JobScaleRequest{Count: &count, Target: map[string]string{"Group": pr.PostFormValue("group")}, Message: "manual change in the web UI"}, q)
	return err
}

// purgeJob purges a stopped job. It fails if the job has been started again since the page was
// rendered.
func (pr *pageRequest) purgeJob(ctx context.Context, key cluster.JobKey, q api.Query) error {
	job, _, err := pr.Job(ctx, key.ID, q)
	if err != nil {
		return err
	}
	if !job.Stop {
		return cluster.Errorf(cluster.CodeConflict, "Cannot purge job %q because it is not stopped. Another user may have started it again. Stop it first.", key.ID)
	}
	_, err = pr.PurgeJob(ctx, key.ID, job.JobModifyIndex, q)
	return err
}

// startJob starts a stopped job unchanged.
func (pr *pageRequest) startJob(ctx context.Context, key cluster.JobKey, q api.Query) error {
	job, _, err := pr.Job(ctx, key.ID, q)
	if err != nil {
		return err
	}
	if !job.Stop {
		return cluster.Errorf(cluster.CodeConflict, "Job %q is not stopped.", key.ID)
	}
	source, _, err := pr.JobSubmission(ctx, key.ID, job.Version, q)
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	next := *job
	next.Stop = false
	_, err = pr.RegisterJob(ctx, &next, api.RegisterOptions{Submission: source, CheckIndex: &job.JobModifyIndex})
	return err
}

func (h *handler) jobRoutes() {
	h.pages.Handle("GET /ui/jobs/{job}", h.sharedPageHandler(showJob))
	h.pages.Handle("GET /ui/jobs/{job}/curves", h.pageHandler(showJobHistory))
	h.pages.Handle("POST /ui/jobs/{job}/{action}", h.pageHandler(changeJob))
	h.pages.Handle("POST /ui/jobs/{job}/restart", h.pageHandler(restartJob))
	h.pages.Handle("POST /ui/jobs/{job}/launch", h.pageHandler(launchJob))
	h.pages.Handle("GET /ui/jobs/{job}/{tab}", http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) { // Nomad's UI paths
		key := parseJobKey(hr.PathValue("job"))
		http.Redirect(w, hr, jobURL(key.Namespace, key.ID), http.StatusSeeOther)
	}))
}

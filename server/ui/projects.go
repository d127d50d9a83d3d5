// This file implements the project list and the project page.

package ui

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

const (
	projectsPerPage = 100
	maxRevisions    = 20
)

var projectsLink = pageLink{"Projects", "/ui/projects"}

func (h *handler) projectRoutes() {
	h.pages.Handle("GET /ui/projects", h.sharedPageHandler(showProjects))
	h.pages.Handle("GET /ui/projects/deploy", h.pageHandler(showEditor))
	h.pages.Handle("POST /ui/projects/deploy", h.pageHandler(planUpload))
	h.handleForm("/ui/projects/add", addProject)
	h.pages.Handle("GET /ui/projects/{project}", h.sharedPageHandler(showProject))
	h.pages.Handle("POST /ui/projects/{project}/{action}", h.pageHandler(changeProject))
	h.pages.Handle("GET /ui/projects/{project}/curves", h.pageHandler(showProjectHistory))
	h.pages.Handle("GET /ui/projects/{project}/usage", h.sharedPageHandler(showProjectUsage))
	h.pages.Handle("GET /ui/projects/{project}/edit", h.pageHandler(showStoredSource))
	h.pages.Handle("GET /ui/projects/{project}/rollback", h.pageHandler(showRollback))
	h.handleForm("/ui/projects/{project}/settings", editProject)
	h.pages.Handle("GET /ui/projects/{project}/runs/{run}", h.pageHandler(showProjectRun))
	h.pages.Handle("POST /ui/projects/{project}/runs/{run}", h.pageHandler(changeProjectRun))
}

// projectKey identifies a project.
type projectKey struct{ Name, Namespace string }

// project returns the project in the request's path.
func (pr *pageRequest) project() projectKey {
	key := parseJobKey(pr.PathValue("project"))
	return projectKey{key.ID, key.Namespace}
}

// Address returns the URL of the project's page.
func (k projectKey) Address() string { return api.ProjectPage(k.Namespace, k.Name) }

func (k projectKey) link() pageLink { return pageLink{k.Name, k.Address()} }

func (k projectKey) query() api.Query { return api.Query{Namespace: k.Namespace} }

func (k projectKey) runURL(id string) string { return k.Address() + "/runs/" + url.PathEscape(id) }

// stateStyle is how a page shows a project's health, its sync state or a run's state.
type stateStyle struct {
	Text  string
	Class string // of CSS
	Icon  cluster.Condition
}

// styleOf takes an api.ProjectHealth, an api.ProjectSyncState or an api.ProjectRunState.
func styleOf(state any) stateStyle {
	s := stateStyle{Text: capitalize(strings.ReplaceAll(fmt.Sprint(state), "-", " ")), Icon: cluster.ConditionChanging}
	switch state {
	case api.ProjectHealthy, api.ProjectCompleted, api.SyncInSync, api.RunSucceeded:
		s.Icon = cluster.ConditionHealthy
	case api.ProjectUnhealthy, api.SyncFailed, api.RunRejected, api.RunRolledBack, api.RunFailed, api.RunInterrupted:
		s.Icon = cluster.ConditionUnhealthy
	case api.ProjectEmpty:
		s.Text, s.Class = "Not deployed", "dim"
	case api.ProjectStopped, api.RunCanceled:
		s.Class = "dim"
	case api.SyncWaiting, api.RunWaiting:
		s.Text = "Needs confirmation"
	}
	if state == api.SyncFailed {
		s.Text = "Sync failed"
	}
	s.Class = cmp.Or(s.Class, statusClass(s.Icon))
	return s
}

type projectListPage struct {
	Projects   []api.ProjectSummary
	All        int // before filtering
	Find       string
	Prev, Next string // URLs of the neighboring pages, or ""
	MayDeploy  bool
	Notice     string
}

// projectTopics change a project's services. Its settings, polls and runs cause no events, so its pages
// also poll.
var projectTopics = []string{api.TopicJob, api.TopicAllocation, api.TopicDeployment}

func showProjects(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	all, meta, err := v.Projects(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return cluster.Errorf(cluster.CodeNotFound, "A server runs a version that has no projects. Upgrade it with `cluster upgrade`.")
	}
	if err != nil {
		return err
	}
	p := projectListPage{All: len(all), Find: v.filterText(), Notice: projectNotices[v.URL.Query().Get("done")]}
	p.MayDeploy, _ = v.May(ctx, api.SubmitJob, cluster.AllNamespaces, "")
	all = slices.DeleteFunc(all, func(s api.ProjectSummary) bool { return !hasText(p.Find, s.Name+"@"+s.Namespace, s.Location) })
	rank := func(s api.ProjectSummary) int {
		if s.Health == api.ProjectUnhealthy || s.Sync == api.SyncFailed || s.Sync == api.SyncWaiting {
			return 0
		}
		return 1
	}
	lists.Sort(all, func(a, b api.ProjectSummary) int {
		return cmp.Or(rank(a)-rank(b), strings.Compare(a.Name, b.Name), strings.Compare(a.Namespace, b.Namespace))
	})
	p.Projects, p.Prev, p.Next = paginate(all, projectsPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	return v.render("projects", pageInfo{title: "Projects", section: "projects", topics: projectTopics, index: meta.Index}, p)
}

// projectPage is the page of one project.
type projectPage struct {
	*api.Project
	Address       string
	Notice        string
	Issues        []issue
	Active        *api.ProjectRun // a run that has not ended, or nil
	Latest        *api.ProjectRun // the newest run that is not only a plan, or nil
	IsWaiting     bool            // Latest needs confirmations
	Revisions     []api.ProjectRevision
	MoreRevisions int
	Copy          []formField // the deploy key and the webhook's URL
	Can           projectActions
	MayReadLogs   bool
	MayReadFiles  bool
	Names         serviceNames
	History       *historySection
	Table         *serviceTable        // nil without services
	Deployed      *api.ProjectRevision // the last deployment, if it was with the CLI
}

// projectActions are the actions that the user may take and that would change something.
type projectActions struct{ Change, Sync, Check, Stop, Start, Update, Restore bool }

func actionsOf(p *api.Project) projectActions {
	can := projectActions{Change: true, Sync: p.Source != api.SourceCLI}
	can.Check = p.Settings != nil && (p.Settings.Git != nil || p.Settings.Images.Mode != "")
	can.Update = slices.ContainsFunc(p.Updates, func(u api.ImageUpdate) bool { return u.NewDigest != "" })
	for _, s := range p.Services {
		can.Start = can.Start || s.Health == api.ProjectStopped && s.Drift != api.DriftRemoved
		can.Stop = can.Stop || s.Health != api.ProjectStopped && s.Health != api.ProjectCompleted && s.Drift != api.DriftRemoved
		can.Restore = can.Restore || s.Drift == api.DriftEdited // rolling back to the newest revision undoes it
	}
	return can
}

func showProject(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := v.project()
	project, meta, err := v.Project(ctx, key.Name, key.query())
	if cluster.CodeOf(err) == cluster.CodeUnavailable { // there is no leader
		project, meta, err = v.Project(ctx, key.Name, api.Query{Stale: true, Namespace: key.Namespace})
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return cluster.Errorf(cluster.CodeNotFound, "Project %q does not exist in namespace %q. It was removed, or has not been deployed yet.", key.Name, key.Namespace)
	}
	if err != nil {
		return err
	}
	p := projectPage{Project: project, Names: newServiceNames(project), Address: key.Address(), Notice: projectNotices[v.URL.Query().Get("done")]}
	p.Revisions, _, _ = v.ProjectRevisions(ctx, key.Name, api.Query{Stale: true, Namespace: key.Namespace}) // optional
	p.Deployed = lastCLIDeployment(p.Revisions)
	p.Revisions, p.MoreRevisions = truncate(p.Revisions, maxRevisions)
	p.MayReadLogs, _ = v.May(ctx, api.ReadLogs, key.Namespace, "")
	p.MayReadFiles, _ = v.May(ctx, api.ReadFS, key.Namespace, "")
	if may, _ := v.May(ctx, api.SubmitJob, key.Namespace, ""); may {
		p.Can = actionsOf(project)
	}
	if at := slices.IndexFunc(project.Runs, func(r api.ProjectRun) bool { return !r.State.Done() }); at >= 0 {
		p.Active = &project.Runs[at]
	}
	if at := slices.IndexFunc(project.Runs, func(r api.ProjectRun) bool { return r.Kind != api.RunDiff && !r.Unchanged }); at >= 0 {
		p.Latest, p.IsWaiting = &project.Runs[at], project.Runs[at].State == api.RunWaiting
	}
	for _, problem := range project.Problems {
		if problem.Code == api.ProblemSyncWaiting && p.IsWaiting || problem.Code == api.ProblemImageUpdate { // they have their own sections
			continue
		}
		one := newIssue(problem, nil)
		if one.Link == p.Address {
			one.Link = ""
		}
		p.Issues = append(p.Issues, one)
	}
	var wg sync.WaitGroup
	wg.Go(func() { p.History = v.embeddedHistory(ctx, v.projectSubject(key)) })
	wg.Go(func() { p.Table = v.serviceTable(ctx, key, project.Services, false) })
	wg.Wait()
	p.Copy = v.repositoryFields(key, project.DeployKey, project.HasWebhook)
	return v.render("project", pageInfo{title: key.Name, section: "applications", topics: projectTopics, namespace: key.Namespace, index: meta.Index}, p)
}

// repositoryFields returns the values that a user enters at the Git host.
func (pr *pageRequest) repositoryFields(key projectKey, deployKey string, hasWebhook bool) (all []formField) {
	if deployKey != "" {
		all = append(all, formField{Name: "deploy-key", Label: "Deploy key", Value: deployKey, Hint: "Add it to the repository, with read access."})
	}
	if hasWebhook {
		origin := "http://" + pr.Host
		if pr.TLS != nil {
			origin = "https://" + pr.Host
		}
		all = append(all, formField{Name: "webhook-url", Label: "Webhook URL", Value: origin + api.ProjectWebhookPath(key.Namespace, key.Name),
			Hint: "For push events of GitHub, GitLab, Bitbucket or Gitea. The Git host must be able to reach this address."})
	}
	return all
}

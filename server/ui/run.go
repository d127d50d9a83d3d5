// This file implements the page that plans and runs a job file.

package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

// runPage is the form that plans and runs a job file.
type runPage struct {
	Source    string
	Variables string
	Namespace string       // of the edited job, used if the source names none
	JSON      bool         // the source is API JSON instead of HCL
	Error     []string     // why it cannot be run
	Conflict  bool         // the job has changed since it was planned
	Plan      *planSection // nil until a plan is requested
}

// planSection shows what running the job would do.
type planSection struct {
	ID, Namespace string
	New           bool
	Index         uint64 // the modify index of the job that was compared
	Refused       bool
	Warnings      []string
	Groups        []plannedGroup
	Changes       []diffRow
}

type plannedGroup struct {
	Name    string
	Actions []string // the planned changes
	Nodes   []string // where allocations would be placed
	Error   string   // why some cannot be placed
}

// The formats of job sources.
const (
	formatHCL  = "hcl2"
	formatJSON = "json"
)

const exampleJob = `job "web" {
  group "web" {
    count = 2

    network {
      port "http" {
        to = 80
      }
    }

    service {
      name = "web"
      port = "http"
    }

    task "web" {
      driver = "docker"

      config {
        image = "nginx:alpine"
        ports = ["http"]
      }
    }
  }
}
`

func showRun(v *pageRequest) error {
	p := runPage{Source: exampleJob}
	if from := v.URL.Query().Get("from"); from != "" {
		ctx, cancel := v.withTimeout()
		defer cancel()
		key := parseJobKey(from)
		q := api.Query{Namespace: key.Namespace, Stale: true}
		job, _, err := v.Job(ctx, key.ID, q)
		if err != nil {
			return err
		}
		if project := job.ProjectName(); project != "" { // its job file is generated
			return v.redirect(api.ProjectPage(key.Namespace, project) + "/edit")
		}
		source, _, err := v.JobSubmission(ctx, key.ID, job.Version, q)
		if err != nil {
			return err
		}
		p.Source, p.Variables, p.Namespace, p.JSON = source.Source, variableFile(source), key.Namespace, source.Format == formatJSON
	}
	return v.render("run", pageInfo{title: "Run a job", section: "jobs"}, p)
}

// variableFile returns a submission's variables as a variable file. Flags come last, because they
// take precedence.
func variableFile(s *api.JobSubmission) string {
	text := s.Variables
	for _, name := range slices.Sorted(maps.Keys(s.VariableFlags)) {
		value := s.VariableFlags[name]
		if !unquotedValue().MatchString(value) {
			value = hclblock.String(value)
		}
		text = strings.TrimSuffix(text, "\n")
		if text != "" {
			text += "\n"
		}
		text += name + " = " + value + "\n"
	}
	return text
}

// unquotedValue matches values that need no quotes in a variable file. bareAssignment matches a
// line whose value may be missing them.
var (
	unquotedValue  = lazy.Regexp(`^([\[{]|(-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?|true|false|null)$)`)
	bareAssignment = lazy.Regexp(`^\s*([\pL_][\pL\pN_-]*)\s*=\s*([^\s"(].*?)\s*$`)
)

// quoteBareValues quotes single-line values that are not expressions.
func quoteBareValues(variables string) string {
	if strings.Contains(variables, "<<") {
		return variables
	}
	lines := strings.Split(variables, "\n")
	for i, line := range lines {
		if found := bareAssignment().FindStringSubmatch(line); found != nil && !unquotedValue().MatchString(found[2]) {
			lines[i] = found[1] + " = " + hclblock.String(found[2])
		}
	}
	return strings.Join(lines, "\n")
}

// parseJobSource parses the job. It uses the page's namespace, unless the source names one.
func (pr *pageRequest) parseJobSource(ctx context.Context, p *runPage) (job *cluster.Job, err error) {
	if p.JSON {
		job, err = parseJSON(p.Source)
	} else {
		job, err = pr.parseHCL(ctx, p)
	}
	if err == nil && p.Namespace != "" && job.Namespace == cluster.DefaultNamespace && !pr.namesNamespace(ctx, p) {
		job.Namespace = p.Namespace
	}
	return job, err
}

// namesNamespace reports whether the source, which must be valid, sets a namespace.
func (pr *pageRequest) namesNamespace(ctx context.Context, p *runPage) bool {
	if p.JSON {
		var written struct {
			Namespace string
			Job       struct{ Namespace string }
		}
		_ = json.Unmarshal([]byte(p.Source), &written) // already parsed once
		return written.Namespace+written.Job.Namespace != ""
	}
	written, err := pr.ParseJob(ctx, api.JobParseRequest{JobHCL: p.Source, Variables: p.Variables})
	return err == nil && written.Namespace != ""
}

// parseJSON parses a job, optionally wrapped in {"Job": …}.
func parseJSON(text string) (*cluster.Job, error) {
	var wrapper struct{ Job json.RawMessage }
	if err := json.Unmarshal([]byte(text), &wrapper); err == nil && len(wrapper.Job) > 0 {
		text = string(wrapper.Job)
	}
	return cluster.DecodeDraft([]byte(text))
}

// parseHCL parses the job on the server. As on a command line, variable values may omit their
// quotes, which are then added.
func (pr *pageRequest) parseHCL(ctx context.Context, p *runPage) (*cluster.Job, error) {
	job, err := pr.ParseJob(ctx, api.JobParseRequest{JobHCL: p.Source, Variables: p.Variables, Canonicalize: true})
	text := quoteBareValues(p.Variables)
	if err == nil || text == p.Variables {
		return job, err
	}
	again, still := pr.ParseJob(ctx, api.JobParseRequest{JobHCL: p.Source, Variables: text, Canonicalize: true})
	if still != nil {
		return nil, err
	}
	p.Variables = text
	return again, nil
}

// planOrRun plans or runs the submitted job, depending on the button.
func planOrRun(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p := runPage{Source: unixNewlines.Replace(v.PostFormValue("source")), Variables: unixNewlines.Replace(v.PostFormValue("variables")), Namespace: v.PostFormValue("namespace"),
		JSON: v.PostFormValue("format") == formatJSON}
	if format := pastedFormat(p.Source); format == api.FormatCompose || format == api.FormatKubernetes {
		return v.renderEditor(ctx, editorPage{projectKey: projectKey{Namespace: p.Namespace}, Files: []sourceFile{{Text: p.Source}}, env: p.Variables,
			Notice: "Compose files and manifests are deployed as a project. Enter its name, and plan it."})
	}
	job, err := v.parseJobSource(ctx, &p)
	switch {
	case err == nil && v.PostFormValue("do") == "run":
		err = v.runJob(ctx, job, &p)
		if err == nil {
			return v.redirect(jobURL(job.Namespace, job.ID) + "?done=submitted")
		}
		if cluster.CodeOf(err) != cluster.CodeConflict {
			break
		}
		if response, failed := v.PlanJob(ctx, job, true); failed == nil && strconv.FormatUint(response.JobModifyIndex, 10) != v.PostFormValue("index") {
			p.Plan, p.Conflict, err = newPlanSection(job, response), true, nil
		}
	case err == nil:
		var response *api.JobPlanResponse
		if response, err = v.PlanJob(ctx, job, true); err == nil {
			p.Plan = newPlanSection(job, response)
		}
	}
	if code := cluster.CodeOf(err); err != nil && (code == cluster.CodeUnavailable || code == cluster.CodeInternal) {
		return err
	}
	if err != nil {
		p.Error = strings.Split(strings.TrimSpace(err.Error()), "\n")
	}
	return v.render("run", pageInfo{title: "Run a job", section: "jobs"}, p)
}

// runJob registers the job, unless it has changed since it was planned.
func (pr *pageRequest) runJob(ctx context.Context, job *cluster.Job, p *runPage) error {
	index, err := strconv.ParseUint(pr.PostFormValue("index"), 10, 64)
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "Plan the job before you run it.")
	}
	source := &api.JobSubmission{Source: p.Source, Format: formatHCL, Variables: p.Variables}
	if p.JSON {
		source.Format = formatJSON
	}
	_, err = pr.RegisterJob(ctx, job, api.RegisterOptions{CheckIndex: &index, Submission: source})
	return err
}

func newPlanSection(job *cluster.Job, response *api.JobPlanResponse) *planSection {
	p := &planSection{ID: job.ID, Namespace: job.Namespace, New: response.JobModifyIndex == 0, Index: response.JobModifyIndex, Refused: response.Refused > 0}
	for _, line := range strings.Split(response.Warnings, "\n") {
		if line = strings.TrimSpace(line); line != "" {
			p.Warnings = append(p.Warnings, line)
		}
	}
	for _, u := range response.Variables {
		switch {
		case u.Missing:
			p.Warnings = append(p.Warnings, fmt.Sprintf("task %q will not start until variable %q exists", u.Task, u.Path))
		case u.Refused:
			p.Warnings = append(p.Warnings, fmt.Sprintf("task %q does not have permission to read variable %q", u.Task, u.Path))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(response.Annotations.DesiredTGUpdates)) {
		g := plannedGroup{Name: name, Actions: describeUpdates(response.Annotations.DesiredTGUpdates[name])}
		nodes := map[string]int{}
		for _, placed := range response.Placements {
			if placed.TaskGroup == name {
				nodes[placed.NodeName]++
			}
		}
		for _, node := range slices.Sorted(maps.Keys(nodes)) {
			g.Nodes = append(g.Nodes, fmt.Sprintf("%d on %s", nodes[node], node))
		}
		if metric, failed := response.FailedTGAllocs[name]; failed {
			g.Error = placementFailure(&metric)
		}
		p.Groups = append(p.Groups, g)
	}
	if response.Diff != nil && !p.New {
		p.Changes = diffRows(response.Diff)
	}
	return p
}

// describeUpdates describes the planned changes to a group's allocations.
func describeUpdates(u cluster.DesiredUpdates) (does []string) {
	for _, one := range []struct {
		n      uint64
		action string
	}{
		{u.Place, "to create"}, {u.Canary, "to create as canary"}, {u.DestructiveUpdate + u.AfterPromotion, "to replace"},
		{u.InPlaceUpdate, "to update in place"}, {u.Migrate, "to migrate"}, {u.Stop, "to stop"}, {u.Ignore - u.AfterPromotion, "unchanged"},
	} {
		if one.n > 0 {
			does = append(does, pluralize(int(one.n), "allocation", "allocations")+" "+one.action)
		}
	}
	if len(does) == 0 {
		does = []string{"no changes"}
	}
	return does
}

// placementFailure explains why allocations cannot be placed.
func placementFailure(m *cluster.AllocMetric) string {
	var reasons []string
	for _, r := range m.Exhausted() {
		reasons = append(reasons, fmt.Sprintf("%s exhausted on %s", r.Text(), pluralize(r.Nodes, "node", "nodes")))
	}
	for _, r := range m.Filtered() {
		reasons = append(reasons, fmt.Sprintf("constraint %q excluded %s", r.Text(), pluralize(r.Nodes, "node", "nodes")))
	}
	slices.Sort(reasons)
	return "Some allocations cannot be placed: " + cmp.Or(strings.Join(reasons, "; "), "no eligible nodes")
}

// This file translates a Compose project for a command, and reports its problems with file and line.

package composecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/jobspec/compose"
)

// input returns the project as the input of a translation.
func (p *composeProject) input() compose.Input {
	p.record.Home = cmp.Or(p.record.Home, p.files.Home)
	if p.IsSet("use-ingress") {
		p.record.UseIngress = p.Bool("use-ingress")
	}
	in := compose.Input{Project: p.source.Project, Literals: p.source.Literals, Files: p.files, Record: p.record,
		Offline: p.client == nil, PathsAsVolumes: p.Bool("paths-as-volumes"), UseIngress: p.record.UseIngress}
	if p.namespace != cluster.DefaultNamespace {
		in.Namespace = p.namespace
	}
	return in
}

// parseComposeJob parses and validates a translated job. It returns a nil job if a problem is fatal.
func (p *composeProject) parseComposeJob(j *compose.Job) (*cluster.Job, []compose.Problem) {
	raw, err := jobspec.ParseRaw(jobspec.Config{File: jobspec.File{Name: j.ID + composeJobSuffix, Text: j.HCL}})
	var job *cluster.Job
	if err == nil {
		job, err = cluster.DecodeDraft(raw)
	}
	if err == nil {
		err = job.Validate().Err()
	}
	invalid, located := errors.AsType[cluster.Problems](err)
	if err != nil && !located {
		return nil, []compose.Problem{j.Problem("", err.Error(), true)}
	}
	var warnings cluster.Problems
	if err == nil {
		refused, ignored := job.CheckSupported()
		tasks := agent.CheckTasks(job, p.App.Drivers)
		invalid, warnings = slices.Concat(refused, tasks.Wrong, tasks.Later), slices.Concat(ignored, job.Warnings(), tasks.Odd)
	}
	size := 0
	for key, item := range j.Items {
		size += len(key) + len(item.Value)
	}
	if size > cluster.MaxVariableSize {
		invalid = append(invalid, cluster.Problem{Text: fmt.Sprintf("its secrets and interpolated values total %s, and the limit is %s: mount large files with :ro instead",
			termfmt.Bytes(int64(size)), termfmt.Bytes(cluster.MaxVariableSize))})
	}
	var problems []compose.Problem
	for i, problem := range slices.Concat(invalid, warnings) {
		problems = append(problems, j.Problem(problem.Path, problem.Text, i < len(invalid)))
	}
	if len(invalid) > 0 {
		return nil, problems
	}
	return job, problems
}

// checkTranslation prints the warnings about the jobs and the project, and returns the parsed jobs, or
// an error that lists the fatal problems.
func (p *composeProject) checkTranslation(result *compose.Result, jobs []*compose.Job) (map[string]*cluster.Job, error) {
	problems := slices.DeleteFunc(slices.Concat(p.source.Problems, result.Problems), func(problem compose.Problem) bool {
		j := result.Job(problem.Service())
		return j != nil && !slices.ContainsFunc(jobs, func(selected *compose.Job) bool { return slices.Contains(selected.Services, problem.Service()) })
	})
	if err := p.report(problems); err != nil {
		return nil, err
	}
	parsed := map[string]*cluster.Job{}
	problems = nil
	for _, j := range jobs {
		job, more := p.parseComposeJob(j)
		parsed[j.ID], problems = job, append(problems, more...)
	}
	return parsed, p.report(problems)
}

// report prints the warnings among the problems, and returns the fatal ones as an error.
func (p *composeProject) report(problems []compose.Problem) error {
	var fatal []string
	for _, problem := range problems {
		if text := p.describe(problem); !problem.Fatal {
			p.warnOnce(text)
		} else if !slices.Contains(fatal, text) {
			fatal = append(fatal, text)
		}
	}
	if len(fatal) == 0 {
		return nil
	}
	return cluster.Errorf(cluster.CodeInvalid, "project %q has %s, so nothing was changed:\n%s", p.name, termfmt.Plural(len(fatal), "problem"), termfmt.Indent(strings.Join(fatal, "\n"), "  "))
}

// describe formats a problem as "FILE:LINE: KEY: TEXT".
func (p *composeProject) describe(problem compose.Problem) string {
	key := problem.Key
	if i := slices.IndexFunc(key, func(name string) bool { return strings.ContainsAny(name, "/: =") }); i >= 0 { // the text of a list item
		key = key[:i]
	}
	return fmt.Sprintf("%s: %s: %s", p.source.Locate(problem.Key), strings.Join(key, "."), problem.Text)
}

// displayPath returns the source of a bind mount as users write it.
func displayPath(source string) string {
	if strings.HasPrefix(source, "/") || strings.HasPrefix(source, "~") || source == "." || source == ".." || strings.HasPrefix(source, "../") {
		return source
	}
	return "./" + source
}

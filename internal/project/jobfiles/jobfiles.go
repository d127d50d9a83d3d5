// Package jobfiles makes a set of job files a project for the deployment engine.
//
// The files are parsed once. A translation only adds what the engine manages: the project's name, the
// pinned images, and references in place of the project's values, which are secret.
package jobfiles

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/internal/text/sops"
	"github.com/cluster/cluster/jobspec"
)

// IsVariableFile reports whether a file's name says that it has values for variables, and no job.
func IsVariableFile(name string) bool {
	return slices.ContainsFunc([]string{".vars", ".vars.hcl", ".vars.json"}, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// Options select a project.
type Options struct {
	Name, Namespace string
	// Root is the directory that Files are relative to. The function file looks in the job file's
	// directory, then in Dir, then in Root.
	Root, Dir string
	// Files has job files and variable files. The latter apply to all jobs, and later ones take precedence.
	Files []string
	// Values set the variables that a job file declares, and override the variable files.
	Values map[string]string
}

// Project implements project.Source.
type Project struct {
	options  Options
	jobs     []*jobFile
	problems []project.Problem
}

// jobFile is a parsed job file.
type jobFile struct {
	*jobspec.Result
	name   string
	text   string
	values map[string]string // those of Options.Values that it declares
}

// Load parses the files. Their mistakes become the problems of each translation.
func Load(o Options) (*Project, error) {
	var jobs, variables []jobspec.File
	for _, name := range o.Files {
		text, err := projectdir.ReadFile(filepath.Join(o.Root, name))
		if err != nil {
			return nil, fmt.Errorf("read job file: %w", err)
		}
		if file := (jobspec.File{Name: name, Text: text}); IsVariableFile(name) {
			variables = append(variables, file)
		} else {
			jobs = append(jobs, file)
		}
	}
	p := &Project{options: o}
	for _, file := range jobs {
		p.parse(file, variables)
	}
	return p, nil
}

// parse has no source of randomness, so the functions fail whose result would differ in each deployment.
func (p *Project) parse(file jobspec.File, variables []jobspec.File) {
	if sops.IsFile(file.Text) {
		p.fail(file.Name, "this file is still encrypted with SOPS: %s", sops.Remedy)
		return
	}
	f := &jobFile{name: file.Name, text: string(file.Text), values: map[string]string{}}
	config := jobspec.Config{File: file, VariableFiles: variables, Variables: f.values, Lenient: true,
		Dirs: []string{filepath.Join(p.options.Root, filepath.Dir(file.Name)), p.options.Dir, p.options.Root}}
	for _, name := range jobspec.Declared(file) {
		if value, set := p.options.Values[name]; set {
			f.values[name] = value
			config.Environ = append(config.Environ, "CLUSTER_VAR_"+name+"="+value) // diagnostics mask these
		}
	}
	var err error
	f.Result, err = jobspec.Parse(config)
	if diagnostics, located := errors.AsType[jobspec.Diagnostics](err); located {
		for _, d := range diagnostics {
			p.problems = append(p.problems,
				project.Problem{Position: position(d.File, d.Line, file.Name), Text: d.Text, Fatal: true, Unreadable: project.UnreadablePath(d.Cause)})
		}
	} else if err != nil {
		p.fail(file.Name, "%v", err)
	} else if p.check(f) {
		p.jobs = append(p.jobs, f)
	}
}

// position returns FILE:LINE, or the job file for a diagnostic about a value.
func position(file string, line int, jobFile string) string {
	if file == "" || line == 0 || strings.HasPrefix(file, "value of ") {
		return jobFile
	}
	return file + ":" + strconv.Itoa(line)
}

func (p *Project) fail(position, format string, args ...any) {
	p.problems = append(p.problems, project.Problem{Position: position, Text: fmt.Sprintf(format, args...), Fatal: true})
}

// check reports whether a job can be a part of the project.
func (p *Project) check(f *jobFile) bool {
	job, before := f.Job, len(p.problems)
	if f.Placed && job.Namespace != p.options.Namespace {
		p.fail(f.locate("namespace"), "the job is in namespace %q, but the project is in %q: remove the attribute", job.Namespace, p.options.Namespace)
	}
	if other := p.file(job.ID); other != nil {
		p.fail(f.name, "%s also defines job %q: rename one of them", other.name, job.ID)
	}
	for _, key := range []string{project.MetaProject, project.MetaRevision, project.MetaOneOff, project.MetaHookOf, cluster.MetaKubeObject} {
		if value, set := job.Meta[key]; set && (key != project.MetaProject || value != p.options.Name) {
			p.fail(f.locate("meta"), "the meta key %s is set by deployments: remove it", key)
		}
	}
	for _, t := range project.Tasks(job) {
		isEncrypted := func(template cluster.Template) bool { return sops.IsFile([]byte(template.EmbeddedTmpl)) }
		if slices.ContainsFunc(project.Texts([]any{t.Env, t.Config}), sops.InValue) || slices.ContainsFunc(t.Templates, isEncrypted) {
			p.fail(f.name, "a value or template of task %q is still encrypted with SOPS: %s", t.Name, sops.Remedy)
		}
	}
	return len(p.problems) == before
}

func (p *Project) file(jobID string) *jobFile {
	if i := slices.IndexFunc(p.jobs, func(f *jobFile) bool { return f.Job.ID == jobID }); i >= 0 {
		return p.jobs[i]
	}
	return nil
}

// locate returns FILE:LINE for a part of the job.
func (f *jobFile) locate(at cluster.Path) string {
	rest, found := strings.CutPrefix(f.Where(at), f.name+":")
	if !found {
		return f.name
	}
	line, _, _ := strings.Cut(rest, ",")
	return f.name + ":" + line
}

// Translate implements project.Source.
func (p *Project) Translate(record project.Record) *project.Bundle {
	b := &project.Bundle{Volumes: map[string]*project.Volume{}, Record: record.Clone(), Problems: slices.Clone(p.problems)}
	for _, f := range p.jobs {
		b.Jobs, b.Declared = append(b.Jobs, p.translate(f, b)), append(b.Declared, f.Job.ID)
	}
	return b
}

func (p *Project) translate(f *jobFile, b *project.Bundle) *project.Job {
	job := project.WithOwnTasks(f.Job)
	j := &project.Job{ID: job.ID, Services: []string{job.ID}, IsJSON: true, Pods: project.PodsReady,
		Variable: project.VariablePath(job.ID), Items: map[string]project.Item{}}
	if job.IsBatch() {
		j.Pods = project.PodsCompleted
	}
	job.Namespace, job.Meta = p.options.Namespace, with(job.Meta, project.MetaProject, p.options.Name)
	if revision := b.Record.Revisions[job.ID]; revision > 0 {
		job.Meta[project.MetaRevision] = strconv.Itoa(revision)
	}
	for _, t := range project.Tasks(job) {
		pinImage(t, j, b.Record)
		protector{f, j, b.Record.SecretVersions[job.ID]}.protect(t)
	}
	for i := range job.TaskGroups { // the project creates no volume
		g := &job.TaskGroups[i]
		for _, v := range g.Volumes {
			name := v.SourceFor(max(g.Count-1, 0))
			b.Volumes[name] = &project.Volume{Name: name, External: true}
		}
	}
	var err error
	if j.HCL, err = json.Marshal(job); err != nil {
		b.Problems = append(b.Problems, p.Explain(j.Fatal("%v", err)))
	}
	for _, name := range f.exposedValues(j.HCL) {
		b.Problems = append(b.Problems, project.Problem{Service: job.ID, Position: f.name,
			Text: fmt.Sprintf("the value of %s is stored in the job, where all readers of the job can see it: "+
				"if it is a secret, use it only in env, args, auth or a template", name)})
	}
	return j
}

// pinImage leaves an image alone if only its task can look it up.
func pinImage(t *cluster.Task, j *project.Job, record project.Record) {
	name := project.TaskImage(t).Reference
	if name == "" || strings.Contains(name, "${") || t.Config["load"] != nil {
		return
	}
	auth := project.TaskAuth(j.ID, t, nil)
	if t.Config["auth"] != nil && (auth == nil || t.Config["force_pull"] == true) {
		return
	}
	j.Images = append(j.Images, project.ImageSource{Name: name, Service: j.ID, CanPull: true, Auth: auth})
	if pin, pinned := record.Images[name]; pinned {
		if t.Config = with(t.Config, "image", any(pin.Reference)); pin.Content != "" {
			t.Meta = with(t.Meta, project.MetaImage, pin.Content)
		}
	}
}

// with returns a copy of the map with another entry.
func with[V any](m map[string]V, key string, value V) map[string]V {
	next := make(map[string]V, len(m)+1)
	maps.Copy(next, m)
	next[key] = value
	return next
}

// Explain implements project.Source.
func (p *Project) Explain(problem project.Problem) project.Problem {
	if f := p.file(problem.Service); f != nil {
		problem.Position, problem.Key = f.locate(problem.Path), fmt.Sprintf("job %q", f.Job.ID)
	}
	return problem
}

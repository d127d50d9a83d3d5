// This file implements the editor that deploys a pasted Compose file or manifests.

package ui

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

// editorPage is the editor. Its first group of fields precedes the files.
type editorPage struct {
	formPage
	projectKey
	Files    []sourceFile // by name
	Format   api.ProjectFormat
	Problems []sourceProblem
	Notice   string

	env   string
	prune bool
	allow []string
}

type sourceFile struct{ Name, Text string } // a pasted file has no name yet

// pastedNames has the name of a pasted file of each format.
var pastedNames = map[api.ProjectFormat]string{api.FormatCompose: "compose.yaml", api.FormatKubernetes: "manifests.yaml", api.FormatJobs: "job.nomad.hcl"}

// pastedFormat returns the format of a pasted file, or "" if it is not recognized.
func pastedFormat(text string) api.ProjectFormat {
	return map[string]api.ProjectFormat{jobspec.KindCompose: api.FormatCompose, jobspec.KindKubernetes: api.FormatKubernetes, jobspec.KindJob: api.FormatJobs}[jobspec.Kind([]byte(text))]
}

// addEditorFields binds the editor's fields.
func (pr *pageRequest) addEditorFields(ctx context.Context, p *editorPage) {
	p.Title = cmp.Or(p.Title, "Deploy a project")
	p.Groups = []fieldGroup{{Fields: pr.projectKeyFields(ctx, &p.projectKey)}, {Fields: []formField{
		{Name: "env", Label: "Environment values", Example: "KEY=VALUE", Multiline: true, to: &p.env,
			Hint: "One KEY=VALUE per line, for ${KEY} and secrets. They are stored encrypted, with the source."},
		pruneField(&p.prune)}}}
	if pr.isOperator(ctx) {
		p.Groups = append(p.Groups, optInGroup(&p.allow))
	} else if len(p.allow) > 0 {
		p.Note = optInsLost(p.allow)
	}
}

// renderEditor shows the editor with its bound values.
func (pr *pageRequest) renderEditor(ctx context.Context, p editorPage) error {
	if err := pr.require(ctx, api.SubmitJob, cmp.Or(p.Namespace, cluster.AllNamespaces)); err != nil {
		return err
	}
	pr.addEditorFields(ctx, &p)
	_ = p.bind(nil) // only submitted values can be invalid
	return pr.render("editor", pageInfo{title: p.Title, section: "applications"}, p)
}

func showEditor(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	return v.renderEditor(ctx, editorPage{Files: []sourceFile{{}}})
}

// showStoredSource opens the editor with the source of ?run, with ?upload, or else with the deployed one.
// If that is not stored, it says where it is.
func showStoredSource(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p, uploadID := editorPage{projectKey: v.project()}, v.URL.Query().Get("upload")
	var problems []api.SourceProblem
	if id := v.URL.Query().Get("run"); id != "" {
		run, err := v.readRun(ctx, p.projectKey, id)
		if err != nil {
			return err
		}
		if uploadID, p.prune, p.allow = run.UploadID, run.Prune, convertStrings[string](run.Allow); run.Detail != nil {
			problems = run.Detail.Problems
		}
	} else {
		project, _, err := v.Project(ctx, p.Name, p.query())
		if err != nil {
			return err
		}
		if uploadID == "" && project.Source != api.SourceUpload {
			return v.renderSourceLocation(ctx, p.projectKey, project)
		}
		if r := v.readLastCLIDeployment(ctx, p.projectKey); r != nil && uploadID == "" {
			p.Notice = "This is the stored source. What runs now was deployed by " + r.By + " from " + cmp.Or(r.Location, "the CLI") + "."
		}
		if project.Settings != nil {
			p.prune, p.allow = project.Settings.Prune, convertStrings[string](project.Settings.Allow)
		}
	}
	upload, err := v.ProjectUpload(ctx, p.Name, uploadID, p.query())
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return cluster.Errorf(cluster.CodeForbidden, "The stored source can contain secrets, so opening it requires permission to read the variable %s "+
			"and the variables of the project’s jobs. You can still paste a new source with Deploy a project.", api.ProjectVariablePath(p.Name))
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(upload.Files)) {
		p.Files = append(p.Files, sourceFile{name, upload.Files[name]})
	}
	p.Title, p.Format, p.env, p.Problems = "Edit "+p.Name, upload.Format, formatEnv(upload.Env), locateProblems(problems, upload.Files)
	return v.renderEditor(ctx, p)
}

// planUpload stores the submitted source and plans it. After an error the editor keeps its input.
func planUpload(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.ParseForm(); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "Cannot read the form. A source is limited to %s.", formatSize(api.MaxUploadBytes))
	}
	p := editorPage{Format: api.ProjectFormat(v.PostFormValue("format"))}
	names, texts := v.PostForm["file"], v.PostForm["source"]
	for i := range min(len(names), len(texts)) {
		p.Files = append(p.Files, sourceFile{names[i], unixNewlines.Replace(texts[i])})
	}
	v.addEditorFields(ctx, &p)
	request, err := p.request(v.PostForm)
	if err == nil {
		if err = v.startRun(ctx, p.projectKey, request); err == nil {
			return nil
		}
	}
	p.Error = capitalize(err.Error())
	return v.render("editor", pageInfo{title: p.Title, section: "applications", status: statusOf(err)}, p)
}

// request returns the run that plans the submitted source.
func (p *editorPage) request(submitted url.Values) (r api.ProjectRunRequest, err error) {
	if err := p.bind(submitted); err != nil {
		return r, err
	}
	upload := &api.ProjectUpload{Format: p.Format, Files: map[string]string{}}
	if upload.Env, err = parseEnv(unixNewlines.Replace(submitted.Get("env"))); err != nil {
		return r, cluster.Errorf(cluster.CodeInvalid, "Environment values: %v", err)
	}
	for _, f := range p.Files {
		if len(p.Files) == 1 && (f.Name == "" || f.Name == pastedNames[p.Format]) {
			upload.Format = cmp.Or(pastedFormat(f.Text), p.Format, api.FormatCompose)
			f.Name = pastedNames[upload.Format]
		}
		upload.Files[f.Name] = f.Text
	}
	return api.ProjectRunRequest{Kind: api.RunDiff, Upload: upload, Prune: p.prune, Allow: convertStrings[api.ProjectOptIn](p.allow)}, nil
}

// parseEnv parses KEY=VALUE lines. As in a .env file, lines can be comments, and values can be quoted.
func parseEnv(text string) (map[string]string, error) {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if lines[i] = strings.TrimPrefix(strings.TrimSpace(line), "export "); strings.HasPrefix(lines[i], "#") {
			lines[i] = ""
		}
	}
	if strings.Join(lines, "") == "" {
		return nil, nil
	}
	env, err := parseItems(strings.Join(lines, "\n"))
	for key, value := range env {
		env[key] = unquoteEnv(value)
	}
	return env, err
}

func unquoteEnv(value string) string {
	if len(value) < 2 || value[0] != value[len(value)-1] || value[0] != '"' && value[0] != '\'' {
		return value
	}
	if plain, err := strconv.Unquote(value); err == nil && value[0] == '"' {
		return plain
	}
	return value[1 : len(value)-1]
}

// formatEnv is the inverse of parseEnv.
func formatEnv(env map[string]string) string {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(env)) {
		value := env[key]
		if value != unquoteEnv(strings.TrimSpace(value)) || strings.ContainsFunc(value, unicode.IsControl) {
			value = strconv.Quote(value)
		}
		text.WriteString(key + "=" + value + "\n")
	}
	return text.String()
}

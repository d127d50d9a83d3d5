package kube

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/jobspec"
)

// obj returns a document with an object of a supported kind. fields are YAML in flow style.
func obj(kind Kind, name, fields string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, %s}\n", kinds[kind].apiVersion, kind, name, fields)
}

// workloadWith returns a workload whose pods have the label app=NAME and the container "main". The other
// arguments are further fields, each list with a final comma.
func workloadWith(kind Kind, name, spec, pod, container string) string {
	return obj(kind, name, fmt.Sprintf("spec: {%s template: {metadata: {labels: {app: %s}}, spec: {%s containers: [{name: main, image: 'app:1', %s}]}}}",
		spec, name, pod, container))
}

// web returns the Deployment "web".
func web(pod, container string) string { return workloadWith(Deployment, "web", "", pod, container) }

var webService = obj(Service, "web", "spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}")

func read(t testing.TB, text string) []manifest.Document {
	t.Helper()
	var r manifest.Reader
	if err := r.Add("f", []byte(text)); err != nil {
		t.Fatal(err)
	}
	return r.Documents
}

func load(t testing.TB, text string) ([]*Object, []Problem) {
	t.Helper()
	objects, problems := Load(read(t, text), "default", false)
	return objects["default"], problems
}

func parseSyntax(j *project.Job) ([]byte, error) {
	return jobspec.ParseRaw(jobspec.Config{File: jobspec.File{Name: j.ID + project.JobFileSuffix, Text: j.HCL}})
}

func parseJob(j *project.Job) (*cluster.Job, error) {
	raw, err := parseSyntax(j)
	if err != nil {
		return nil, err
	}
	return cluster.DecodeJob(raw)
}

var severities = map[Severity]string{Warning: "warning", Unprotected: "unprotected", Missing: "missing", Invalid: "invalid"}

// scenario is manifests, and patterns for the description of their translation. A pattern is literal text,
// in which "…" stands for anything. With "!" in front, it must not match.
type scenario struct {
	name, manifests string
	want            []string
	cluster         Cluster
	accept, offline bool
}

// check also requires valid jobs, no problem unless a pattern names its severity, and no secret value, all of
// which start with "hunter", in a job or a problem.
func (s scenario) check(t *testing.T) {
	objects, problems := load(t, s.manifests)
	merged := Merge(nil, objects, MergeOptions{Project: "shop", Accept: s.accept})
	result := (&Source{Namespace: "default", Objects: merged.Objects, Cluster: s.cluster, Offline: s.offline}).Run(project.Record{})
	bundle, text := result.Bundle(), ""
	for _, p := range append(problems, result.Problems...) {
		line := severities[p.Severity] + " " + p.ForEngine(true, false).String()
		if text += line + "\n"; !slices.ContainsFunc(s.want, func(pattern string) bool { return strings.HasPrefix(pattern, severities[p.Severity]) }) {
			t.Errorf("unexpected %s", line)
		}
	}
	valid := !strings.Contains(text, "invalid ")
	for _, j := range bundle.Jobs {
		job, err := parseJob(j)
		if err == nil {
			err = job.Validate().Err()
		}
		if text += strings.Join(strings.Fields(string(j.HCL)), " ") + "\n"; err != nil && valid {
			t.Errorf("%v\n%s", err, j.HCL)
		}
	}
	if strings.Contains(text, "hunter") || strings.Contains(text, "aHVudGVy") {
		t.Error("a job or a problem has a secret value")
	}
	for _, j := range bundle.Jobs {
		for _, key := range slices.Sorted(maps.Keys(j.Items)) {
			text += fmt.Sprintf("item %s=%s live=%t\n", key, j.Items[key].Value, j.Items[key].Live)
		}
		text += fmt.Sprintf("%s: bound %v, per replica %v, host paths %v\n", j.ID, j.BoundVolumes(), j.ReplicaVolumes, j.HostPaths)
	}
	for _, name := range slices.Sorted(maps.Keys(bundle.Volumes)) {
		v := bundle.Volumes[name]
		text += fmt.Sprintf("volume %s %v external=%t size=%d backup=%v\n", name, v.StorageArgs(), v.External, v.Size>>20, v.Backup)
	}
	for _, pattern := range s.want {
		wanted, negated := strings.CutPrefix(pattern, "!")
		if regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(wanted), "…", ".*")).MatchString(text) == negated {
			t.Errorf("want %s", pattern)
		}
	}
	if t.Failed() {
		t.Log(text)
	}
}

func play(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, s.check)
	}
}

func want(patterns ...string) []string { return patterns }

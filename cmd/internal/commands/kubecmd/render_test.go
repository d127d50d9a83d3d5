//go:build unix

package kubecmd

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// installRenderers makes the programs the only ones in PATH. Each prints its command line and its input to
// standard error, and fails if a word of the former is that of a flag --set=refuse=WORD.
func installRenderers(t *testing.T, programs ...string) {
	const script = `#!/bin/sh
read -r input
echo "ran ${0##*/} $* <$input" >&2
for word; do case " $* " in *" --set=refuse=$word "*) exit 3;; esac; done
echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: default}}'
`
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for _, name := range programs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

func TestChartsAndKustomizationsAreRendered(t *testing.T) {
	s := sessionWithVolume(t, func() string { return "data" })
	s.Stdin = "a: b\n"
	s.Fake.Handlers[api.JobFeaturesRead] = func(string, url.Values, []byte) (any, error) { return api.JobFeatures{ServerLevel: 2}, nil }
	stored := cluster.Variable{Path: "kube/deployment/web", Items: map[string]string{"format": "1", "state": `{"Project": "old", "JobID": "web"}`, "object": `{"metadata": {"name": "web"}}`}}
	s.Fake.Handlers[api.VariablesList] = func(string, url.Values, []byte) (any, error) { return []cluster.Variable{stored}, nil }
	s.Fake.Handlers[api.VariableRead] = func(string, url.Values, []byte) (any, error) { return stored, nil }
	const created = "configmap/a created"
	template := "ran helm template --api-versions=" + strings.Join(kube.APIVersions(), ",")
	for _, c := range []struct {
		programs, args string
		want           []string
	}{
		{"kustomize kubectl", "diff -k prod", []string{"ran kustomize build -- prod <\n", created}},
		{"kubectl", "diff -k prod", []string{"ran kubectl kustomize -- prod <\n", created}},
		{"kustomize", "delete -k prod", []string{"ran kustomize build", "none of the selected objects exists"}},
		{"helm", "diff -k prod", []string{"neither kustomize nor kubectl is in PATH"}},
		{"kubectl", "diff -p new --chart c", []string{"helm is not in PATH"}},
		{"helm", "diff -p new -n shop --chart c --set a=1,b=2 --values x --values y --version 1 --repo u",
			[]string{template + " --namespace=shop --repo=u --version=1 --values=x --values=y --set=a=1,b=2 -- new c <\n", created}},
		{"helm", "diff -p old --chart c", []string{template + " --namespace=default --is-upgrade -- old c <\n", created}},
		{"helm", "convert -p old --chart c", []string{template + " --namespace=default -- old c <\n"}},
		{"helm", "diff -p old --chart c --values - --set refuse=--is-upgrade", []string{"=--is-upgrade -- old c <a: b\n", "does not render as an upgrade", created}},
		{"helm", "diff -p old --chart c --set refuse=template", []string{"run `helm template`: exit status 3"}},
		{"helm", "diff --chart c", []string{"specify it with -p"}},
		{"helm", "diff -p new --chart c -f values.yaml", []string{"pass the chart's values with --values"}},
		{"helm", "diff -k prod -f a.yaml", []string{"only one of"}},
		{"helm", "diff -k prod -R", []string{"-R reads"}},
		{"helm", "delete -p old --set a=b", []string{"--set needs a Helm chart"}},
	} {
		installRenderers(t, strings.Fields(c.programs)...)
		out, _ := s.Run(strings.Fields("kube " + c.args)...)
		for _, want := range c.want {
			if !strings.Contains(out, want) {
				t.Errorf("%s: want %q in\n%s", c.args, want, out)
			}
		}
	}
}

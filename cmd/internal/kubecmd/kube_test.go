package kubecmd

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/manifest"
)

func TestParseTargets(t *testing.T) {
	for args, want := range map[string]string{
		"po":                      "[Pod] [] <nil>",
		"deploy,ingresses":        "[Deployment Ingress] [] <nil>",
		"sts a b":                 "[] [statefulset/a statefulset/b] <nil>",
		"deployment.apps/a svc/b": "[] [deployment/a service/b] <nil>",
		"nodes":                   "unknown kind",
		"deploy/a b":              "use either",
		"deploy svc/b":            "use either",
	} {
		kinds, refs, err := parseTargets(strings.Fields(args))
		if got := fmt.Sprint(kinds, refs, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestDefaultProject(t *testing.T) {
	for dir, want := range map[string]string{"/src/My Shop/deploy/k8s": "my-shop", "/src/blog": "blog", "/k8s": "default", "": "default"} {
		if got := defaultProject(filepath.FromSlash(dir), nil); got != want {
			t.Errorf("%q: got %q, want %q", dir, got, want)
		}
	}
	chart := manifest.Document{FromChart: true, Root: nodeOf(map[string]any{"metadata": map[string]any{"labels": map[string]string{"app.kubernetes.io/instance": "wiki"}}})}
	if got := defaultProject("/tmp", []manifest.Document{chart}); got != "wiki" {
		t.Errorf("got %q for a chart, want its release", got)
	}
}

package projectfiles

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	composeText  = "services:\n  web: {image: nginx}\n"
	manifestText = "apiVersion: v1\nkind: Pod\n"
	jobText      = "job \"web\" {}\n"
)

func TestFind(t *testing.T) {
	for _, c := range []struct {
		files          map[string]string // below the directory shop
		workdir, paths string
		want           string // the format, the files and the project's name; or a part of the error
	}{
		{map[string]string{"compose.yaml": composeText, "rules.yaml": manifestText, "x.nomad": jobText}, ".", "", "compose [] shop"},
		{map[string]string{"compose.yaml": "name: other\n" + composeText, "src/main.go": ""}, "src", "", "compose [] other"},
		{map[string]string{"compose.yaml": "services: ["}, ".", "", "compose [] shop"},
		{map[string]string{"compose.yaml": composeText, "k8s/web.yaml": manifestText}, "k8s", "", "kubernetes [.] shop"},
		{map[string]string{"stack.yml": "\ufeff" + composeText}, ".", "", "compose [stack.yml] shop"},
		{map[string]string{"app/compose.yaml": composeText}, ".", "app", "compose [] app"},
		{map[string]string{"compose.yaml": composeText, "compose.prod.yaml": "volumes: {}\n"}, ".", "compose.yaml compose.prod.yaml", "compose [compose.yaml compose.prod.yaml] shop"},
		{map[string]string{"k8s/web.yaml": "\ufeff" + manifestText}, ".", "k8s", "kubernetes [k8s] shop"},
		{map[string]string{"Chart.yaml": "", "values.yaml": "services: {}\n"}, ".", "", "kubernetes [.] shop chart"},
		{map[string]string{"prod/kustomization.yaml": ""}, ".", "prod/kustomization.yaml", "kubernetes [prod] prod kustomization"},
		{map[string]string{"web.hcl": jobText, "agent.hcl": "server {}\n", "prod.vars.hcl": ""}, ".", "", "jobs [web.hcl prod.vars.hcl] shop"},

		{map[string]string{"README.md": ""}, ".", "", "this directory has no Compose file"},
		{map[string]string{"a.yml": composeText, "b.yml": composeText}, ".", "", "several Compose files"},
		{map[string]string{"web.yaml": manifestText, "web.nomad": jobText}, ".", "", "both manifests and job files"},
		{map[string]string{"web.yaml": manifestText, "web.nomad": jobText}, ".", "web.yaml web.nomad", "different formats"},
		{map[string]string{"compose.yaml": composeText, "more.yaml": composeText}, ".", ". more.yaml", "cannot be combined"},
		{map[string]string{"notes.txt": ""}, ".", "notes.txt", "cannot tell the format"},
		{map[string]string{"notes.txt": ""}, ".", "-", "stream"},
	} {
		t.Run("", func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "shop")
			for name, text := range c.files {
				name = filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			t.Chdir(filepath.Join(dir, c.workdir))
			found, err := Find(strings.Fields(c.paths), func(string) string { return "" })
			if err != nil {
				if !strings.Contains(err.Error(), c.want) {
					t.Errorf("%v, %q: %v; want %s", c.files, c.paths, err, c.want)
				}
				return
			}
			name, _ := found.Identify(t.Context())
			got := fmt.Sprint(found.Format, " ", found.Files, " ", name, map[bool]string{true: " chart"}[found.Chart], map[bool]string{true: " kustomization"}[found.Kustomization])
			if got != c.want {
				t.Errorf("%v, %q: got %s, want %s", c.files, c.paths, got, c.want)
			}
		})
	}
}

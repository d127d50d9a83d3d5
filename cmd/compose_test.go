package cmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// writeProject writes files into a directory named shop, and returns the path of compose.yaml there.
func writeProject(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "compose.yaml")
}

func TestConvertWritesNoSecretAndKeepsEditedFiles(t *testing.T) {
	file := writeProject(t, map[string]string{".env": "PASSWORD=hunter2", "key": "hunter2", "app.ini": "x", "site.conf": "y", "compose.yaml": `
services:
  web:
    image: web
    environment: {PASSWORD: $PASSWORD}
    secrets: [key]
    volumes: ["./app.ini:/app.ini", "./site.conf:/site.conf:ro", "/srv:/srv"]
    depends_on: [z]
  z: {image: db}
secrets: {key: {file: key}}
`})
	s, dir := newSession(t), t.TempDir()
	job := filepath.Join(dir, "shop-web.nomad.hcl")
	out, status := s.Run("compose", "-f", file, "convert", "-o", dir)
	text, err := os.ReadFile(job)
	if status != 0 || err != nil || strings.Contains(out+string(text), "hunter2") {
		t.Fatalf("status %d, %v; want 0 and no secret:\n%s\n%s", status, err, out, text)
	}
	rest := out
	for _, want := range []string{"node meta apply", "volume create", "volume copy", "image push -file", "PASSWORD=@-", "secrets.key=@", "shop-z.nomad.hcl", "shop-web.nomad.hcl"} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing, or out of order:\n%s", want, out)
		}
	}
	commands := s.App(nil, nil).Commands()
	for line := range strings.Lines(out) {
		command, _, _ := strings.Cut(line, " #")
		if words := strings.Fields(command); words[0] == "cluster" {
			if parsed, err := cli.ParseCommandLine(commands, words[1:]); err != nil || parsed.Help {
				t.Errorf("%s: %v", line, err)
			}
		}
	}

	if err := os.WriteFile(job, []byte("edited"), 0o644); err != nil {
		t.Fatal(err)
	}
	out, status = s.Run("compose", "-f", file, "convert", "-o", dir)
	if text, _ := os.ReadFile(job); status == 0 || string(text) != "edited" || !strings.Contains(out, "--force") {
		t.Errorf("status %d, file %q; want a failure that mentions --force and keeps the file:\n%s", status, text, out)
	}
}

func TestComposeProblemsHaveFileAndLine(t *testing.T) {
	file := writeProject(t, map[string]string{"compose.yaml": "services:\n  web:\n    image: web\n    cpuset: '0'\n    sysctls: {vm.max_map_count: 1}\n"})
	for _, args := range [][]string{{"job", "validate", file}, {"compose", "-f", file, "config"}} {
		out, status := newSession(t).Run(args...)
		for _, want := range []string{"compose.yaml:4: services.web.cpuset: has no effect", "compose.yaml:5: services.web.sysctls: ", "not namespaced"} {
			if status != 1 || !strings.Contains(out, want) {
				t.Errorf("%v: status %d, want %q in:\n%s", args, status, want, out)
			}
		}
	}
}

func TestComposeConfigPrintsTheResolvedProject(t *testing.T) {
	file := writeProject(t, map[string]string{".env": "TAG=2", "compose.yaml": "services: {web: {image: 'web:${TAG}', command: ['$$x'], volumes: ['./data:/data']}}"})
	out, status := newSession(t).Run("compose", "-f", file, "config")
	for _, want := range []string{"image: web:2", "$$x", "source: " + filepath.Join(filepath.Dir(file), "data")} {
		if status != 0 || !strings.Contains(out, want) {
			t.Errorf("status %d, want %q in:\n%s", status, want, out)
		}
	}
}

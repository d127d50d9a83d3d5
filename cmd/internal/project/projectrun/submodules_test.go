package projectrun

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestOnlyUsedSubmodulesAreBlamed(t *testing.T) {
	denied := func(path string) error { return &fs.PathError{Op: "stat", Path: path, Err: syscall.EACCES} }
	for _, c := range []struct {
		path      string
		err       error
		want      string
		transient bool
	}{
		{"app", denied("/source/shared/rules"), "fetched: shared is private. ", false},
		{"app", denied("/source/docs/theme"), "fetched: theme is down. ", true},
		{"app", denied("link"), "fetched: shared is private; theme is down. ", false},
		{"shared", errors.New("not a directory"), "fetched: shared is private. ", false},
		{"app", errors.New(`invalid value "shared: permission denied"`), "", false},
		{"app", denied("/source/unshared/../docs/theme/a"), "fetched: theme is down. ", true},
		{"shared-app", errors.New("unknown key"), "", false},
		{"app", cluster.Errorf(cluster.CodeForbidden, "Permission denied: variable shared"), "", false},
	} {
		err := blameSubmodules(api.ProjectRunSpec{Settings: api.ProjectSettings{Git: &api.GitSource{Path: c.path}}, MissingSubmodules: []api.MissingSubmodule{
			{Path: "shared", Error: "shared is private"}, {Path: "docs/theme", Error: "theme is down", Temporary: true}}}, c.err)
		if (err == c.err) != (c.want == "") || !strings.Contains(err.Error(), c.want) || isTransient(err) != c.transient {
			t.Errorf("%v in %s: got %q, transient %t; want %q", c.err, c.path, err, isTransient(err), c.want)
		}
	}
}

func TestEachUseOfASubmoduleIsBlamed(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root can read a directory without permissions")
	}
	for _, c := range [][2]string{
		{"compose.yaml", web + "    volumes: ['./shared/a:/a:ro']"},
		{"compose.yaml", web + "    volumes: ['./shared:/a:ro']"},
		{"compose.yaml", web + "    env_file: shared/a"},
		{"compose.yaml", web + "    label_file: shared/a"},
		{"compose.yaml", web + "    security_opt: ['seccomp=shared/a']"},
		{"compose.yaml", web + "    secrets: [a]\nsecrets: {a: {file: shared/a}}"},
		{"compose.yaml", web + "    build: shared"},
		{"compose.yaml", web + "    build: {context: ., dockerfile_inline: FROM scratch}"},
		{"compose.yaml", web + "    extends: {file: shared/a, service: a}"},
		{"compose.yaml", web + "include: [shared/a]"},
		{"compose.yaml", web + "include: [shared/$TAG]"},
		{"web.nomad", `job "web" { meta = {a = file(abspath("shared/a"))} }`},
	} {
		root := writeSource(t, c[0], c[1])
		if err := os.Mkdir("shared", 0); err != nil {
			t.Fatal(err)
		}
		r := newTestRun(t, root, api.ProjectRunSpec{Kind: api.RunSync, Settings: api.ProjectSettings{Git: new(api.GitSource)},
			MissingSubmodules: []api.MissingSubmodule{{Path: "shared", Error: "shared is private"}}})
		r.execute(t.Context())
		if got := r.reporter.snapshot().Message; !strings.Contains(got, "shared is private") {
			t.Errorf("%s\ngot %q, want the submodule", c[1], got)
		}
	}
}

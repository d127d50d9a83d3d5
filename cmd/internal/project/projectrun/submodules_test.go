package projectrun

import (
	"errors"
	"io/fs"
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

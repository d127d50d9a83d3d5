package cmd

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
)

// The command exits with the permission error and prints it once.
func TestRestartStopsOnPermissionDenied(t *testing.T) {
	s := newSession(t)
	if out, status := s.run("job", "run", "testdata/jobs/web.hcl"); status != exitcode.OK {
		t.Fatal(out)
	}
	s.fake.handler[api.AllocRestart] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	}
	out, status := s.run("job", "restart", "-batch-size", "100%", "web")
	if status != exitcode.Error || strings.Count(out, "Permission denied") != 1 || !strings.HasSuffix(out, ": Permission denied\n") {
		t.Errorf("%d\n%s", status, out)
	}
}

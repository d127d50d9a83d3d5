package cmd

import (
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
)

func TestInitOverwritesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	s := newSession(t)
	if out, status := s.Run("job", "init"); status != exitcode.OK || !strings.Contains(out, "cluster job run example.nomad.hcl") {
		t.Fatalf("got %d %s, want 0 and a hint to run the job", status, out)
	}
	if text, err := os.ReadFile(specfile.ExampleFile); err != nil || string(text) != specfile.ExampleJob {
		t.Errorf("the file has %d bytes, %v; want the example job", len(text), err)
	}
	if out, status := s.Run("job", "init", "-short"); status != exitcode.Error || !strings.Contains(out, "example.nomad.hcl already exists") {
		t.Errorf("second init: got %d %s, want \"already exists\"", status, out)
	}
	if out, status := s.Run("init", "-short", "other.hcl"); status != exitcode.OK {
		t.Errorf("under another name: %d %s, want status 0", status, out)
	}
	if out, status := s.Run("job", "init", "-docker", "-short", "web.hcl"); status != exitcode.OK || strings.Contains(out, "raw_exec") {
		t.Errorf("a container: %d %s, want status 0 and no raw_exec", status, out)
	}
	if out, status := s.Run("job", "init", "no/such/place.hcl"); status != exitcode.Error || !strings.Contains(out, "no such") {
		t.Errorf("missing directory: got %d %s, want a \"no such\" error", status, out)
	}
}

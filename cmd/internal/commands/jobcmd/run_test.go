package jobcmd

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
)

func TestJobFileFromURL(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wrong.hcl" {
			w.Write([]byte("job {"))
			return
		}
		if r.URL.Path != "/example.hcl" {
			http.NotFound(w, r)
			return
		}
		w.Write([]byte(specfile.ShortJob))
	}))
	t.Cleanup(web.Close)
	s := newSession(t)
	if out, status := s.Run("job", "run", "-output", web.URL+"/example.hcl"); status != exitcode.OK || !strings.Contains(out, `"ID": "example"`) {
		t.Errorf("status %d, %s; want 0 and the example job", status, out)
	}
	secret := strings.Replace(web.URL, "http://", "http://me:hush@", 1)
	for _, name := range []string{"/none.hcl", "/wrong.hcl"} {
		if out, status := s.Run("job", "run", "-output", secret+name); status != exitcode.Error || strings.Contains(out, "hush") || !strings.Contains(out, "http://me:xxxxx@") {
			t.Errorf("%s with a password: status %d, %s; want an error with the password masked", name, status, out)
		}
	}
	if out, status := s.Run("job", "run", "-output", web.URL+"/none.hcl"); status != exitcode.Error || !strings.Contains(out, `unexpected response "404 Not Found"`) {
		t.Errorf("status %d, %s; want a 404 error", status, out)
	}
}

// A JSON job is re-encoded before it is sent, so the CLI itself must warn about unknown keys.
func TestUnknownJSONKeysProduceWarning(t *testing.T) {
	s := newSession(t)
	file := filepath.Join(t.TempDir(), "web.json")
	job := `{"Job": {"ID": "web", "TaskGroups": [{"Name": "app", "Tasks": [{"Name": "main", "Driver": "raw_exec", "Resources": {"Memory": 512}}]}]}}`
	if err := os.WriteFile(file, []byte(job), 0o600); err != nil {
		t.Fatal(err)
	}
	const want = `group "app" > task "main" > resources: unknown key "Memory" has no effect; did you mean "MemoryMB"?`
	for _, verb := range []string{"validate", "plan", "run"} {
		if out, _ := s.Run("job", verb, "-json", file); strings.Count(out, want) != 1 {
			t.Errorf("%s: %s, want %q once", verb, out, want)
		}
	}
}

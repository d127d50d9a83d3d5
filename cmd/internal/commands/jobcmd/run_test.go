package jobcmd

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/server/api"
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

func TestUnchangedJobIsJudgedByItsCurrentHealth(t *testing.T) {
	for _, kind := range []string{"service", "system"} {
		s, file := newSession(t), filepath.Join(t.TempDir(), "web.json")
		job := `{"Job": {"ID": "web", "Type": "` + kind + `", "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "web",
			"Driver": "raw_exec", "Config": {"command": "web"}, "ReadinessProbe": {"Type": "exec", "Command": "true"}}]}]}}`
		_, err := s.Fake.Handlers[api.JobsRegister]("", nil, []byte(job))
		if err := errors.Join(err, os.WriteFile(file, []byte(job), 0o600)); err != nil {
			t.Fatal(err)
		}
		s.Fake.Apply("settle")
		eval := &cluster.Evaluation{ID: cluster.ID{9}, JobID: "web", TriggeredBy: cluster.TriggerJobRegister,
			Status: cluster.EvalComplete, CreateIndex: s.Fake.Index + 1}
		s.Fake.Handlers[api.JobsRegister] = func(string, url.Values, []byte) (any, error) {
			return api.JobRegisterResponse{EvalID: eval.ID}, nil
		}
		s.Fake.Handlers[api.JobEvalsList] = func(string, url.Values, []byte) (any, error) {
			return []*cluster.Evaluation{eval}, nil
		}
		for failing, want := range map[bool]int{false: exitcode.OK, true: exitcode.Failed} {
			s.Fake.Mu.Lock()
			for _, a := range s.Fake.Allocs {
				a.TaskStates[0].StartedAt, a.TaskStates[0].NotReady = 1, failing
			}
			s.Fake.Mu.Unlock()
			out, status := s.Run("job", "run", "-json", file)
			if status != want || strings.Contains(out, "its health checks are failing") != failing {
				t.Errorf("%s job, failing = %v: status %d, want %d:\n%s", kind, failing, status, want, out)
			}
		}
	}
}

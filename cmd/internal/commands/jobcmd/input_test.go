package jobcmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func TestHistoryJSONListsVersions(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "../../../testdata/jobs/web.hcl")
	s.Run("run", "-detach", "../../../testdata/jobs/changed.hcl")
	out, status := s.Run("job", "history", "-json", "web")
	var list []cluster.Job
	if err := json.Unmarshal([]byte(out), &list); err != nil || status != exitcode.OK || len(list) != 2 || list[0].Version != 1 {
		t.Errorf("all: status %d, %v, %.200s; want 2 versions, newest first", status, err, out)
	}
	if out, status := s.Run("job", "history", "-t", "{{range .}}{{.Version}} {{end}}", "web"); status != exitcode.OK || out != "1 0 \n" {
		t.Errorf("with -t: status %d, %q; want 0 and versions 1 0", status, out)
	}
	out, status = s.Run("job", "history", "-json", "-version", "0", "web")
	var one cluster.Job
	if err := json.Unmarshal([]byte(out), &one); err != nil || status != exitcode.OK || one.ID != "web" || one.Version != 0 {
		t.Errorf("one: status %d, %v, %.200s; want version 0 of web", status, err, out)
	}
}

func TestFilterVersion(t *testing.T) {
	all := api.JobVersions{Versions: []*cluster.Job{{Version: 7}, {Version: 3}, {Version: 2}}, Diffs: []*cluster.JobDiff{{ID: "3 to 7"}, {ID: "2 to 3"}}}
	for version, want := range map[uint64]string{7: "3 to 7", 3: "2 to 3", 2: "", 5: ""} {
		got := filterVersion(all, &cluster.Job{Version: version})
		ids := ""
		for _, d := range got.Diffs {
			ids += d.ID
		}
		if ids != want || len(got.Versions) > 1 || len(got.Versions) == 1 && got.Versions[0].Version != version || len(got.Versions) == 0 && version != 5 {
			t.Errorf("version %d: %+v, %q; want only that version and %q", version, got.Versions, ids, want)
		}
	}
	if got := filterVersion(all, nil); len(got.Versions) != 3 || len(got.Diffs) != 2 {
		t.Errorf("all: %+v, want 3 versions and 2 diffs", got)
	}
}

// A payload comes from a file or standard input. A URL is not downloaded.
func TestPayloadsAreNotFetched(t *testing.T) {
	var asked atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
	t.Cleanup(web.Close)
	s := newSession(t)
	s.Run("run", "../../../testdata/jobs/encode.hcl")
	for _, args := range [][]string{{web.URL + "/x"}, {"-payload", web.URL + "/x"}} {
		out, status := s.Run(append([]string{"job", "dispatch", "-detach", "-meta", "input=a", "encode"}, args...)...)
		if status != exitcode.Error || asked.Load() > 0 || !strings.Contains(out, "no such file") {
			t.Errorf("%v: status %d, %d HTTP requests, %s; want \"no such file\" and no requests", args, status, asked.Load(), out)
		}
	}
}

func TestValidateReportsEachProblemOnce(t *testing.T) {
	s := newSession(t)
	s.Fake.ValidationError = "the group is too large"
	if out, status := s.Run("job", "validate", "../../../testdata/jobs/web.hcl"); status != exitcode.Error || strings.Count(out, "too large") != 1 {
		t.Errorf("status %d, %s; want an error with \"too large\" once", status, out)
	}
}

func TestVarFileSizeIsLimited(t *testing.T) {
	s := newSession(t)
	if out, status := s.Run("job", "run", "-output", "-var-file", "/dev/zero", "../../../testdata/jobs/web.hcl"); status != exitcode.Error || !strings.Contains(out, "exceeds the limit") {
		t.Errorf("status %d, %.300s; want \"exceeds the limit\"", status, out)
	}
	s.Stdin = "nothing = 1"
	if out, status := s.Run("job", "run", "-output", "-var-file", "-", "../../../testdata/jobs/web.hcl"); status != exitcode.Error || !strings.Contains(out, "<stdin>:1") {
		t.Errorf("from stdin: status %d, %.300s; want an error at <stdin>:1", status, out)
	}
}

// A job file is untrusted: files and pipes get its exact bytes, but a terminal gets no control
// characters.
func TestUntrustedTextIsSanitizedOnTerminal(t *testing.T) {
	const evil = "# \x1b]0;owned\x07\u009b2J\u202e\r\n\tjob"
	s := newSession(t)
	s.Run("run", "-detach", "../../../testdata/jobs/web.hcl")
	s.Fake.Submissions["web"] = &api.JobSubmission{Source: evil + "\n", Format: "hcl2"}
	for size, want := range map[cli.TerminalSize]string{{}: evil + "\n", {Width: 80, Height: 24}: "# ]0;owned2J\n\tjob\n"} {
		s.Size = size
		if out, status := s.Run("job", "inspect", "-hcl", "web"); status != exitcode.OK || out != want {
			t.Errorf("terminal %v: status %d, %q; want 0, %q", size, status, out, want)
		}
		s.Fake.Jobs[cluster.JobKey{Namespace: "default", ID: "web"}][0].Meta = map[string]string{"note": evil}
		if out, status := s.Run("job", "inspect", "-t", "{{.Meta.note}}", "web"); status != exitcode.OK || out != want {
			t.Errorf("with -t, terminal %v: status %d, %q; want 0, %q", size, status, out, want)
		}
	}
}

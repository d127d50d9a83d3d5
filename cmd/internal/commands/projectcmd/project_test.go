package projectcmd

import (
	"encoding/json"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func newSession(t *testing.T, p api.Project) *clitest.Session {
	s := clitest.NewSession(t, func(app *cli.App) *cli.Command { return Command(app, &cli.Command{Name: "run-task", Hidden: true}) })
	p.Name, p.Namespace, p.Owner = "shop", "default", &api.ProjectOwner{Name: "user root"}
	s.Fake.Handlers[api.ProjectRead] = func(string, url.Values, []byte) (any, error) { return p, nil }
	return s
}

// record makes a route append its requests to a list, and respond with what respond returns.
func record[T any](s *clitest.Session, route api.Route, respond func() any) *[]T {
	requests := new([]T)
	s.Fake.Handlers[route] = func(_ string, _ url.Values, body []byte) (any, error) {
		var request T
		err := json.Unmarshal(body, &request)
		*requests = append(*requests, request)
		return respond(), err
	}
	return requests
}

func TestUpdateChangesOnlyWhatItsFlagsName(t *testing.T) {
	stored := api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/shop.git", Ref: "main", Path: "deploy"}, Prune: true,
		Allow: []api.ProjectOptIn{api.OptInRawExec}, Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify, Versions: map[string]string{"web": "< 2"}}}
	s := newSession(t, api.Project{Settings: &stored, SettingsIndex: 7})
	requests := record[api.ProjectWriteRequest](s, api.ProjectWrite, func() any { return api.ProjectWriteResponse{} })
	out, status := s.Run("project", "update", "shop", "-detach", "-ref", "v2", "-prune=false", "-allow", "host_paths,devices", "-disallow", "raw_exec",
		"-image-versions", "db=>= 16, < 17", "-image-versions", "web=", "-password", "hunter2")
	want := api.ProjectWriteRequest{CheckIndex: 7, Credentials: &api.GitCredentials{Password: "hunter2"}, Settings: api.ProjectSettings{
		Git: &api.GitSource{URL: stored.Git.URL, Ref: "v2", Path: "deploy"}, Allow: []api.ProjectOptIn{api.OptInHostPaths, api.OptInDevices},
		Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify, Versions: map[string]string{"db": ">= 16, < 17"}}}}
	if status != 0 || len(*requests) != 1 || !reflect.DeepEqual((*requests)[0], want) {
		t.Errorf("status %d, output %q, requests %+v; want %+v", status, out, *requests, want)
	}
}

// runs makes the server end the queued runs with these results, in order.
func runs(s *clitest.Session, results ...api.ProjectRunResult) *[]api.ProjectRunRequest {
	requests := record[api.ProjectRunRequest](s, api.ProjectRunCreate, func() any { return api.ProjectRun{ID: "1"} })
	s.Fake.Handlers[api.ProjectRunRead] = func(string, url.Values, []byte) (any, error) {
		last := len(*requests) - 1
		return api.ProjectRun{ID: "1", Kind: (*requests)[last].Kind, Options: (*requests)[last].ProjectRunOptions, ProjectRunResult: results[last]}, nil
	}
	return requests
}

func TestExitStatusFollowsTheRun(t *testing.T) {
	for _, c := range []struct {
		verb   string
		result api.ProjectRunResult
		want   int
	}{
		{"sync", api.ProjectRunResult{State: api.RunSucceeded, Changes: true}, 0},
		{"sync", api.ProjectRunResult{State: api.RunRejected}, 1},
		{"sync", api.ProjectRunResult{State: api.RunInterrupted}, 1},
		{"sync", api.ProjectRunResult{State: api.RunRolledBack}, 2},
		{"sync", api.ProjectRunResult{State: api.RunFailed}, 2},
		{"diff", api.ProjectRunResult{State: api.RunSucceeded}, 0},
		{"diff", api.ProjectRunResult{State: api.RunSucceeded, Changes: true}, 1},
		{"diff", api.ProjectRunResult{State: api.RunRejected}, 2},
	} {
		s := newSession(t, api.Project{})
		runs(s, c.result)
		if out, status := s.Run("project", c.verb, "shop"); status != c.want {
			t.Errorf("%s with %+v: status %d, want %d\n%s", c.verb, c.result, status, c.want, out)
		}
	}
}

func TestSyncConfirmsOnlyWithConsentAndOnlyForItsCommit(t *testing.T) {
	waiting := api.ProjectRunResult{State: api.RunWaiting, Commit: &api.GitCommit{Hash: "c1"}, Confirmations: []api.ProjectConfirmation{{Question: "Overwrite?"}}}
	s := newSession(t, api.Project{})
	requests := runs(s, waiting)
	if out, status := s.Run("project", "sync", "shop"); status != 1 || len(*requests) != 1 || !strings.Contains(out, "Overwrite?") {
		t.Errorf("without -yes: status %d after %d runs\n%s", status, len(*requests), out)
	}
	requests = runs(s, waiting, api.ProjectRunResult{State: api.RunSucceeded})
	out, status := s.Run("project", "sync", "-yes", "-reseed", "shop")
	want := api.ProjectRunOptions{Confirmed: waiting.Confirmations, ConfirmedCommit: "c1", Reseed: true}
	if status != 0 || len(*requests) != 2 || !reflect.DeepEqual((*requests)[1].ProjectRunOptions, want) {
		t.Errorf("with -yes: status %d, requests %+v\n%s", status, *requests, out)
	}
}

func TestRollbackOfAStatefulServiceAsksFirst(t *testing.T) {
	s := newSession(t, api.Project{})
	requests := record[api.ProjectRollbackRequest](s, api.ProjectRollback, func() any {
		return api.ProjectChange{Revision: 3, Jobs: []string{"shop-db"}, Stateful: []string{"shop-db"}}
	})
	if out, status := s.Run("project", "rollback", "shop"); status != 1 || len(*requests) != 1 || !strings.Contains(out, "does not restore data") {
		t.Errorf("status %d, requests %+v\n%s", status, *requests, out)
	}
	if out, status := s.Run("project", "rollback", "-yes", "-detach", "shop"); status != 0 || (*requests)[2] != (api.ProjectRollbackRequest{Revision: 3}) {
		t.Errorf("with -yes: status %d, requests %+v\n%s", status, *requests, out)
	}
}

func TestCommitTextCannotForgeOutput(t *testing.T) {
	commit := &api.GitCommit{Hash: "0123456789", Subject: "fix\x1b[2J\nHealth = forged", Time: time.Unix(1, 0)}
	s := newSession(t, api.Project{ProjectSummary: api.ProjectSummary{Commit: commit}})
	s.Fake.Handlers[api.ProjectRevisionsList] = func(string, url.Values, []byte) (any, error) {
		return []api.ProjectRevision{{Number: 1, Commit: commit}}, nil
	}
	for _, verb := range []string{"status", "history"} {
		if out, status := s.Run("project", verb, "shop"); status != 0 || !strings.Contains(out, "01234567 fix") || strings.Contains(out, "\x1b") || strings.Contains(out, "\nHealth = forged") {
			t.Errorf("%s: status %d\n%s", verb, status, out)
		}
	}
}

func TestProjectWithoutServicesIsNotShownAsCurrent(t *testing.T) {
	s := newSession(t, api.Project{Settings: &api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}}, ImagesCheckedAt: time.Unix(1, 0)})
	if out, status := s.Run("project", "updates", "shop"); status != 0 || !strings.Contains(out, "no deployed services") {
		t.Errorf("status %d\n%s", status, out)
	}
}

func TestUncheckedImageIsNotShownAsCurrent(t *testing.T) {
	for wantStatus, failed := range []bool{false, true} {
		s := newSession(t, api.Project{Settings: &api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}}, ImagesCheckedAt: time.Unix(1, 0),
			UncheckedImages: []api.UncheckedImage{{Image: "app:4e2c1ea", Reason: "the reason", Failed: failed}}})
		if out, status := s.Run("project", "updates", "shop"); status != wantStatus || !strings.Contains(out, "the reason") || strings.Contains(out, "No image updates") {
			t.Errorf("updates: status %d, want %d\n%s", status, wantStatus, out)
		}
		if out, _ := s.Run("project", "status", "shop"); !strings.Contains(out, "the reason") {
			t.Errorf("status lacks the image:\n%s", out)
		}
	}
}

package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

func TestProjectProblems(t *testing.T) {
	const hostile = "<b>@channel</b> [x](https://example.org)"
	ended := func(kind api.ProjectRunKind, state api.ProjectRunState) func(*projects.Edit) {
		return func(e *projects.Edit) {
			e.Runs = []projects.Run{{StartTime: e.Now, ProjectRun: api.ProjectRun{Kind: kind, EndTime: e.Now, ProjectRunResult: api.ProjectRunResult{
				State: state, Message: "why", Commit: &api.GitCommit{Hash: "0123456789", Subject: hostile, Author: hostile}}}}}
		}
	}
	changed := func(state api.ProjectRunState, lasted time.Duration, change func(*projects.Run)) func(*projects.Edit) {
		return func(e *projects.Edit) {
			ended(api.RunSync, state)(e)
			e.Runs[0].Since = e.Now.Add(-lasted)
			change(&e.Runs[0])
		}
	}
	failingFor := func(d time.Duration) func(*projects.Edit) {
		return func(e *projects.Edit) {
			e.LastSuccess, e.Fetch = e.Now.Add(-24*time.Hour), projects.FetchStatus{Error: "refused", FailingSince: e.Now.Add(-d)}
		}
	}
	for name, c := range map[string]struct {
		edit func(*projects.Edit)
		want string
	}{
		"success":              {ended(api.RunSync, api.RunSucceeded), ""},
		"failed diff":          {ended(api.RunDiff, api.RunRejected), ""},
		"rejected":             {ended(api.RunSync, api.RunRejected), "warning sync-failed: Sync of project shop to commit 01234567 was rejected; nothing has changed: why"},
		"rolled back":          {ended(api.RunSync, api.RunRolledBack), "warning sync-failed: Sync of project shop to commit 01234567 has failed: why"},
		"stateful":             {ended(api.RunSync, api.RunFailed), "critical sync-failed: Sync of project shop to commit 01234567 has failed, and was not fully rolled back: why"},
		"waiting":              {ended(api.RunSync, api.RunWaiting), "warning sync-waiting: Sync of project shop to commit 01234567 is waiting: why"},
		"image is being built": {changed(api.RunRejected, imageWait-time.Second, func(r *projects.Run) { r.Awaits = api.CauseImage }), ""},
		"image stays missing": {changed(api.RunRejected, imageWait, func(r *projects.Run) { r.Awaits = api.CauseImage }),
			"warning sync-failed: Sync of project shop to commit 01234567 was rejected; nothing has changed: why"},
		"newly undeployed": {changed(api.RunSucceeded, time.Minute, func(r *projects.Run) { r.Undeployed = []string{"./Caddyfile"} }), ""},
		"undeployed": {changed(api.RunSucceeded, staleAfter, func(r *projects.Run) { r.Undeployed = []string{"./Caddyfile"} }),
			"warning sync-incomplete: Project shop has changes that are not deployed: Its services still use the earlier ./Caddyfile"},
		"short outage":  {failingFor(time.Minute), ""},
		"long outage":   {failingFor(staleAfter), "warning sync-stale: Project shop cannot sync; its last sync was at 2030-01-09 12:00 UTC: refused"},
		"paused outage": {func(e *projects.Edit) { failingFor(time.Hour)(e); e.Paused = true }, ""},
		"interruptions": {func(e *projects.Edit) {
			ended(api.RunSync, api.RunInterrupted)(e)
			e.Interruptions, e.InterruptedSince = 5, e.Now.Add(-staleAfter)
		}, "warning sync-stale: Project shop cannot sync; it has never synced: why"},
		"owner has left": {func(e *projects.Edit) { e.Owner = api.ProjectOwner{Name: "Ada", Token: "gone"} },
			"warning sync-stale: Project shop cannot sync; it has never synced: its owner, Ada, has expired or was deleted: become the owner with `cluster project update shop`"},
		"new tag": {func(e *projects.Edit) {
			e.Updates = []api.ImageUpdate{{Image: "db:1", Services: []string{"db"}, NewTag: "2", NewDigest: "sha256:a", Attempted: true}}
		}, "warning image-update: Project shop can update db:1 to 2: It is used by db"},
		"incomplete tags": {func(e *projects.Edit) {
			e.UncheckedImages = []api.UncheckedImage{{Image: "app:main", Reason: "stopped"}, {Image: "db:1", Reason: "cut", Failed: true}}
		}, "warning image-check-failed: Project shop cannot check for image updates: db:1: cut"},
		"one failed check": {func(e *projects.Edit) {
			e.Updates, e.ImagesFailingSince = []api.ImageUpdate{{Image: "db:1", Error: "timeout"}}, e.Now.Add(-time.Minute)
		}, ""},
		"registry outage": {func(e *projects.Edit) { e.Updates = []api.ImageUpdate{{Image: "db:1", Error: "timeout"}} },
			"warning image-check-failed: Project shop cannot check for image updates: db:1: timeout"},
	} {
		tc := newTestCluster(t)
		e := projects.NewEdit(tc.Snapshot, projects.Key{Namespace: cluster.DefaultNamespace, Name: "shop"}, tc.Now)
		e.Settings = &api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/shop.git"}}
		c.edit(e)
		tc.apply(&state.SwapMeta{Swaps: e.Swaps()})
		var got []string
		for _, p := range Find(tc.Input) { // notifications are made of these, and so have no text of a commit
			got = append(got, string(p.Severity)+" "+string(p.Code)+": "+p.Title+": "+p.Detail)
		}
		if strings.Join(got, "\n") != c.want {
			t.Errorf("%s: problems = %q, want %q", name, got, c.want)
		}
	}
}

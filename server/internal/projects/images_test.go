package projects

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

const postgres = "docker.io/library/postgres:16.1"

func (w *world) setImage(result api.ImageCheck) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.images[postgres] = result
}

// submitPinned deploys a service whose digest the cluster has chosen.
func (w *world) submitPinned(key Key, name string) {
	w.submit(key, "db", name+"@sha256:old")
	w.putVariable(project.RecordPath(key.Name), recordItems(project.Record{Images: map[string]project.Image{name: {Reference: name + "@sha256:old"}}}))
}

func (w *world) watchImages(key Key, policy api.ImageUpdatePolicy) {
	w.submitPinned(key, "postgres:16.1")
	w.configure(key, api.ProjectSettings{Images: policy})
}

func TestUpdatesAreOnlyReportedByDefault(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new", Tags: []string{"16.4", "17.0"}})
		w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesNotify, Versions: map[string]string{"db": "~> 16.0"}})
		index := w.store.Snapshot().Index()
		w.pass(48 * time.Hour)
		u := w.project().Updates
		if len(u) != 1 || u[0].NewDigest != "sha256:new" || u[0].NewTag != "16.4" || w.runs() != "" || w.store.Snapshot().Index() != index {
			t.Errorf("updates = %+v, runs = %q, %d more writes", u, w.runs(), w.store.Snapshot().Index()-index)
		}
	})
}

func TestDigestIsAppliedOnceItIsOldEnoughAndInTheWindow(t *testing.T) {
	inWorld(t, func(w *world) { // the clock starts at midnight
		w.setImage(api.ImageCheck{Digest: "sha256:recalled"})
		w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesApply, MinAge: 24 * time.Hour, Window: "02:00-05:00"})
		w.pass(11 * time.Hour)
		w.setImage(api.ImageCheck{Digest: "sha256:new"})
		w.pass(39*time.Hour - time.Minute)
		w.expectRuns("")
		w.pass(time.Minute)
		if got := w.running().Options.Images; len(got) != 1 || got["postgres:16.1"] != "sha256:new" {
			t.Fatalf("the run applies %v", got)
		}
		w.report(api.ProjectRunResult{State: api.RunRejected, Message: "the backup has failed"})
		w.pass(24*time.Hour - time.Minute)
		w.expectRuns("images rejected")
		w.pass(time.Minute)
		w.report(rolledBack)
		w.elect()
		w.pass(7 * 24 * time.Hour)
		w.expectRuns("images rejected, images rolled-back")
		w.request(api.ProjectRunRequest{Kind: api.RunImages}) // a user can try again
		w.running()
	})
}

func TestRejectedUpdateIsRetriedAfterASync(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new"})
		w.submitPinned(shop, "postgres:16.1")
		settings := gitSettings("https://git.example.org/shop.git")
		settings.Images = api.ImageUpdatePolicy{Mode: api.ImagesApply, MinAge: time.Minute} // so that the sync comes first
		w.configure(shop, settings)
		w.report(succeeded)
		w.pass(2 * time.Minute)
		w.report(api.ProjectRunResult{State: api.RunRejected, Message: "the volume has no backup destination"})
		w.pass(time.Hour)
		w.push("adds-a-destination")
		w.report(succeeded)
		w.expectRuns("c1 succeeded, images rejected, adds-a-destination succeeded, images running")
	})
}

func TestNoDigestIsAppliedOnTopOfAFailedSync(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new"})
		w.submitPinned(shop, "postgres:16.1")
		settings := gitSettings("https://git.example.org/shop.git")
		settings.Images = api.ImageUpdatePolicy{Mode: api.ImagesApply, MinAge: time.Minute}
		w.configure(shop, settings)
		w.report(api.ProjectRunResult{State: api.RunFailed})
		if w.pass(24 * time.Hour); w.runs() != "c1 failed" {
			t.Fatalf("runs = %s", w.runs())
		}
		w.push("fix")
		if w.report(succeeded); w.running().Kind != api.RunImages {
			t.Errorf("runs = %s", w.runs())
		}
	})
}

func TestImageIsCheckedOncePerNamespace(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:old"})
		for _, name := range []string{"shop", "blog", "wiki"} {
			w.watchImages(Key{"default", name}, api.ImageUpdatePolicy{Mode: api.ImagesNotify})
		}
		if w.pass(23 * time.Hour); w.countImageChecks() != 4 {
			t.Errorf("%d checks in a day, want 4", w.countImageChecks())
		}
	})
}

func TestFailedImageCheckIsNotCurrentAndHonorsRetryAfter(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new"})
		w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesApply, MinAge: 7 * time.Hour})
		checked := w.checks.LastSuccess(shop, CheckImages)
		w.setImage(api.ImageCheck{Error: "too many requests", RetryAfter: 5 * time.Hour})
		w.pass(defaultImageInterval)
		w.checks.Request(shop, CheckImages)
		w.pass(4 * time.Hour)
		failed := slices.ContainsFunc(w.project().Updates, func(u api.ImageUpdate) bool { return u.Error != "" && u.NewDigest == "sha256:new" })
		if !failed || w.countImageChecks() != 2 || !w.checks.LastSuccess(shop, CheckImages).Equal(checked) || w.runs() != "" {
			t.Errorf("updates = %+v after %d requests; runs = %q", w.project().Updates, w.countImageChecks(), w.runs())
		}
	})
}

func TestFailedImageCheckIsRepeatedBeforeItIsAProblem(t *testing.T) {
	for _, failed := range []api.ImageCheck{{Error: "timeout"}, {Digest: "sha256:old", TagsError: "timeout"}} {
		inWorld(t, func(w *world) {
			expect := func(step string, wantShown, wantProblem bool) {
				if text, lasts := w.project().ImageCheckFailure(time.Now()); (text != "") != wantShown || lasts != wantProblem {
					t.Errorf("%+v, %s: the failure is %q, and is a problem: %t", failed, step, text, lasts)
				}
			}
			w.setImage(failed)
			w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesNotify})
			w.setImage(api.ImageCheck{Digest: "sha256:old"})
			expect("after one failure", true, false)
			w.pass(failingImageInterval)
			expect("after the retry", false, false)

			w.setImage(failed)
			w.pass(defaultImageInterval + imageCheckGrace - time.Minute)
			expect("in a later outage", true, false)
			w.elect()
			w.pass(2 * time.Minute)
			expect("once it lasts", true, true)
		})
	}
}

func TestOnlyDigestsThatTheClusterHasPinnedAreCompared(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new", Tags: []string{"16.4"}})
		w.images["docker.io/library/redis:latest"], w.images["docker.io/library/nginx:latest"] = w.images[postgres], w.images[postgres]
		w.submitPinned(shop, "redis")
		w.submit(shop, "named", "postgres:16.1@sha256:old")
		w.submit(shop, "untagged", "nginx@sha256:old")
		w.configure(shop, api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}})
		var got []string
		for _, u := range w.project().Updates {
			got = append(got, u.Image+" "+u.NewDigest+u.NewTag)
		}
		if want := []string{"postgres:16.1 16.4", "redis sha256:new"}; !slices.Equal(got, want) {
			t.Errorf("updates = %q, want %q", got, want)
		}
	})
}

func TestImagesThatCannotBeComparedAreListed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:old"})
		w.images["docker.io/library/redis:latest"] = w.images[postgres]
		w.submitPinned(shop, "redis")
		for service, image := range map[string]string{"named": "postgres:16.1@sha256:old", "untagged": "nginx@sha256:old",
			"unpinned": "caddy:latest", "resolved": "app:${meta.tag}"} {
			w.submit(shop, service, image)
		}
		w.configure(shop, api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}})
		got, want := w.project().UncheckedImages, []string{"only the node resolves", "not a version", "a digest and no tag", "new digests are not checked"}
		if !slices.EqualFunc(got, want, func(u api.UncheckedImage, text string) bool { return strings.Contains(u.Reason, text) && !u.Failed }) {
			t.Errorf("unchecked = %+v, want %q", got, want)
		}
	})
	for tag, listed := range map[string]bool{"sha-4e2c1ea": true, "stable": false, "1.2": false} {
		if reason := uncheckedReason(&deployedImage{ImageUpdate: api.ImageUpdate{Digest: "sha256:old"}, tag: tag}, api.ImageCheck{}); (reason != "") != listed {
			t.Errorf("the pinned tag %s has the reason %q", tag, reason)
		}
	}
}

func TestIncompleteTagsKeepTheKnownTagAndDoNotBlockDigests(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:old", Tags: []string{"16.4"}})
		w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesApply})
		w.setImage(api.ImageCheck{Digest: "sha256:new", Tags: []string{"16.2"}, TagsError: "refused"})
		w.pass(defaultImageInterval)
		if p := w.project(); p.Updates[0].NewTag != "16.4" || len(p.UncheckedImages) != 1 || !p.UncheckedImages[0].Failed {
			t.Errorf("updates = %+v, unchecked = %+v", p.Updates, p.UncheckedImages)
		}
		w.expectRuns("images running")
	})
}

func TestUpdateThatReachesNoJobIsNotASuccess(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setImage(api.ImageCheck{Digest: "sha256:new"})
		w.watchImages(shop, api.ImageUpdatePolicy{Mode: api.ImagesApply})
		w.report(succeeded)
		w.pass(defaultImageInterval)
		w.submit(shop, "db", "postgres:16.1@sha256:new")
		w.report(succeeded)
		w.expectRuns("images rejected, images succeeded")
	})
}

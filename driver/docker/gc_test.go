//go:build linux

package docker

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

func randomID() (id cluster.ID) {
	rand.Read(id[:])
	return id
}

// runGCUntil runs the driver's garbage collection until the condition holds.
func runGCUntil(t *testing.T, d *Driver, known func(cluster.ID) bool, what string, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		d.Run(ctx, known)
	}()
	defer func() {
		cancel()
		<-done
	}()
	drivertest.Await(t, what, holds)
}

func TestDanglingContainersAreRemoved(t *testing.T) {
	mine, other := randomID(), randomID()
	o := testOptions(sharedEngine(t))
	o.GC.Dangling = danglingOptions{Enabled: true, Period: "20ms", CreationGrace: "1s"}
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir(), NodeID: mine})
	if !d.Fingerprint(t.Context()).Healthy {
		t.Fatal("the engine is not healthy")
	}
	tasks := map[string]driver.Task{}
	for name, node := range map[string]cluster.ID{"known": mine, "lost": mine, "foreign": other} {
		task := probeTask(t, d, "serve")
		task.NodeID = node
		mustStart(t, d, task)
		tasks[name] = task
	}
	known := func(id cluster.ID) bool { return id == tasks["known"].AllocID }
	exists := func(name string) bool {
		_, err := d.findContainer(t.Context(), tasks[name].ID)
		if err != nil && !errors.Is(err, driver.ErrUnknown) {
			t.Fatal(err)
		}
		return err == nil
	}
	dry := newTestDriver(t, Config{Options: o, Dir: t.TempDir(), NodeID: mine})
	dry.config.Options.GC.Dangling.DryRun = true
	dry.config.Options.GC.Dangling.CreationGrace = "1ns"
	if err := dry.removeDangling(t.Context(), known); err != nil || !exists("lost") {
		t.Errorf("with dry_run: container exists = %v, %v; want true", exists("lost"), err)
	}
	d.config.Options.GC.Dangling.CreationGrace = "1h"
	if err := d.removeDangling(t.Context(), known); err != nil || !exists("lost") {
		t.Errorf("recent container exists = %v, %v; want true", exists("lost"), err)
	}
	d.config.Options.GC.Dangling.CreationGrace = "1s"
	runGCUntil(t, d, known, "the lost container is gone", func() bool { return !exists("lost") })
	if !exists("known") || !exists("foreign") {
		t.Errorf("known container exists = %v, another node's = %v; want both", exists("known"), exists("foreign"))
	}
}

// TestCorruptPulledImagesFileIsIgnored simulates a power loss that empties the list of pulled
// images. The driver starts with an empty list.
func TestCorruptPulledImagesFileIsIgnored(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "images"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	d := newTestDriver(t, Config{Options: DefaultOptions(), Dir: dir})
	if err := d.pulled.set("sha256:1", "web", time.Now()); err != nil {
		t.Fatal(err)
	}
	again := newTestDriver(t, Config{Options: DefaultOptions(), Dir: dir})
	if got := again.pulled.unused(time.Now()); len(got) != 1 || got["sha256:1"] != "web" {
		t.Errorf("pulled images = %v, want only web", got)
	}
}

func TestUnusedImagesAreRemoved(t *testing.T) {
	o := testOptions(sharedEngine(t))
	o.GC.ImageDelay = "100ms"
	dir := t.TempDir()
	d := newTestDriver(t, Config{Options: o, Dir: dir})
	if !d.Fingerprint(t.Context()).Healthy {
		t.Fatal("the engine is not healthy")
	}
	r := newImageServer(t)
	task := pulledTask(t, d, r, "1")
	image := r.host() + "/team/app:1"
	exists := func(name string) bool {
		_, err := d.engine.api().ImageInspect(t.Context(), name)
		if err != nil && !isNotFound(err) {
			t.Fatal(err)
		}
		return err == nil
	}
	runTask(t, d, task, nil)
	if err := d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute); err != nil || !exists(image) {
		t.Fatalf("image in use exists = %v, %v; want true", exists(image), err)
	}
	if err := d.Destroy(t.Context(), task.ID); err != nil {
		t.Fatal(err)
	}
	if err := d.removeImages(t.Context(), time.Now(), time.Hour); err != nil || !exists(image) {
		t.Fatalf("before the delay: image exists = %v, %v; want true", exists(image), err)
	}
	again := newTestDriver(t, Config{Options: o, Dir: dir}) // simulate an agent restart
	again.Fingerprint(t.Context())
	runGCUntil(t, again, nil, "the image is gone", func() bool {
		return !exists(image) && len(again.pulled.unused(time.Now().Add(time.Hour))) == 0
	})
	if !exists(probeImage) {
		t.Error("an image that the driver did not pull was removed")
	}

	// An image that the driver did not pull is kept.
	given := newImageServer(t)
	foreign := pulledTask(t, d, given, "1")
	stream, err := d.engine.api().ImagePull(t.Context(), given.host()+"/team/app:1", client.ImagePullOptions{})
	if err == nil {
		err = stream.Wait(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	foreign.Config["force_pull"] = true
	runTask(t, d, foreign, nil)
	if err := d.Destroy(t.Context(), foreign.ID); err != nil {
		t.Fatal(err)
	}
	if err := d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute); err != nil || !exists(given.host()+"/team/app:1") {
		t.Errorf("preexisting image exists = %v, %v; want true", exists(given.host()+"/team/app:1"), err)
	}
}

//go:build linux

package docker

import (
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

// TestImagesFromArchives loads plain and compressed `docker save` archives, and checks that the
// images are garbage collected.
func TestImagesFromArchives(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	const image = "cluster.test/loaded:1"
	api := d.engine.api()
	// Use a distinct image, because the tasks of other tests would keep the probe image in use.
	source, err := api.ContainerCreate(t.Context(), client.ContainerCreateOptions{Config: &container.Config{Image: probeImage, Cmd: []string{"none"}}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = api.ContainerCommit(t.Context(), source.ID, client.ContainerCommitOptions{Reference: image, Comment: t.Name()})
	if _, gone := api.ContainerRemove(t.Context(), source.ID, client.ContainerRemoveOptions{}); err != nil || gone != nil {
		t.Fatal(err, gone)
	}
	saved, err := api.ImageSave(t.Context(), []string{image})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := io.ReadAll(saved)
	saved.Close()
	if err == nil {
		_, err = api.ImageRemove(t.Context(), image, client.ImageRemoveOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	task := func(file string, write func(io.Writer) error) driver.Task {
		task := probeTask(t, d, "exit", "7")
		task.Config["image"], task.Config["load"] = image, filepath.Base(file)
		to, err := os.Create(filepath.Join(filepath.Dir(task.LocalDir), file))
		if err == nil {
			err = errors.Join(write(to), to.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		return task
	}
	plain := func(w io.Writer) error {
		_, err := w.Write(archive)
		return err
	}
	for file, write := range map[string]func(io.Writer) error{
		"local/app.tar": plain,
		"app.tar.gz": func(w io.Writer) error {
			z := gzip.NewWriter(w)
			return errors.Join(plain(z), z.Close())
		},
	} {
		task := task(file, write)
		if err := errors.Join(d.Prepare(t.Context(), task, nil), d.Start(t.Context(), task, nil)); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if exit, err := d.Wait(t.Context(), task.ID); err != nil || exit.Code != 7 {
			t.Errorf("%s: exit = %+v, %v; want code 7", file, exit, err)
		}
		if err := d.Destroy(t.Context(), task.ID); err != nil {
			t.Error(err)
		}
		if err := errors.Join(d.pulled.releaseUnknown(func(cluster.ID) bool { return false }), d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute)); err != nil {
			t.Error(err)
		}
		drivertest.Await(t, "the image is removed", func() bool {
			_, err := api.ImageInspect(t.Context(), image)
			return isNotFound(err)
		})
	}
	for want, task := range map[string]driver.Task{
		"is not a `docker save` archive": task("bad.tar", func(w io.Writer) error { _, err := io.WriteString(w, "no tar"); return err }),
		`image "cluster.test/loaded:2" not found in other.tar`: func() driver.Task {
			task := task("other.tar", plain)
			task.Config["image"] = "cluster.test/loaded:2"
			return task
		}(),
		`file "none.tar" not found in the task directory: fetch it with an artifact block that has options { archive = "false" }`: func() driver.Task {
			task := probeTask(t, d)
			task.Config["load"] = "none.tar"
			return task
		}(),
	} {
		if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
	}
}

//go:build linux

package docker

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
)

// pushedImagePeer is a node that stores a pushed image.
type pushedImagePeer struct {
	fakePeer
	from *image.Source
}

func (p *pushedImagePeer) Pushed(context.Context, string, string) (*cluster.PushedImage, error) {
	return &p.from.Image, nil
}

func (p *pushedImagePeer) Part(_ context.Context, of *cluster.PushedImage, part cluster.ImagePart) (io.ReadCloser, error) {
	return p.from.Open(slices.Index(of.Parts, part))
}

// TestPushedImageIsLoaded checks that a pushed image is loaded from its node under a private name.
func TestPushedImageIsLoaded(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	saved, err := d.engine.api().ImageSave(t.Context(), []string{probeImage})
	if err != nil {
		t.Fatal(err)
	}
	defer saved.Close()
	file, err := os.Create(filepath.Join(t.TempDir(), "app.tar"))
	if err == nil {
		_, err = io.Copy(file, saved)
	}
	if err != nil {
		t.Fatal(err)
	}
	file.Close()
	from, err := image.OpenSource(file.Name(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	d.config.Neighbours = &pushedImagePeer{from: from}
	task := probeTask(t, d, "exit", "7")
	task.Config["image"] = "nowhere.test/app:1"
	mustStart(t, d, task)
	if exit, err := d.Wait(t.Context(), task.ID); err != nil || exit.Code != 7 {
		t.Errorf("exit = %+v, %v; want code 7", exit, err)
	}
	ref, err := image.Parse("nowhere.test/app:1")
	if err != nil {
		t.Fatal(err)
	}
	name := d.pulled.newestWithPrefix(pushedNamePrefix(task.Namespace, ref))
	if found, err := d.engine.api().ImageInspect(t.Context(), name); err != nil || found.ID != from.Image.ID {
		t.Errorf("got %q is %s, %v; want %s", name, found.ID, err, from.Image.ID)
	}
	if err := d.Destroy(t.Context(), task.ID); err != nil {
		t.Error(err)
	}
	if _, err := d.engine.api().ImageRemove(t.Context(), name, client.ImageRemoveOptions{}); err != nil {
		t.Error(err)
	}
}

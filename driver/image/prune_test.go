//go:build linux

package image

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func TestPruneRemovesOnlyUnneededBlobs(t *testing.T) {
	first, second := []byte("configuration"), []byte("layer")
	img := cluster.PushedImage{Namespace: "default", ID: partOf(first).Digest, Parts: []cluster.ImagePart{partOf(first), partOf(second)}}
	images := []cluster.PushedImage{img}
	push := func(d *BlobStore) { d.Lease("default", img.Parts...).ReleaseOnRegistration(img.ID) }
	register := func(d *BlobStore) { d.SetRegistered(images); d.Usage() }
	pull := func(d *BlobStore) {
		register(d)
		d.LeaseForReading("default", img.ID).Release()
		d.SetRegistered(nil)
	}
	for name, tc := range map[string]struct {
		before, during func(*BlobStore)
		listed         []cluster.PushedImage
		listErr        error
		kept           bool
	}{
		"unreferenced":                    {},
		"registered":                      {listed: images, kept: true},
		"registered in another namespace": {listed: []cluster.PushedImage{{Namespace: "other", Parts: img.Parts}}},
		"no server":                       {listErr: errors.New("no leader"), kept: true},
		"being pushed":                    {before: push, kept: true},
		"abandoned push":                  {before: func(d *BlobStore) { push(d); time.Sleep(registrationTimeout) }},
		"pushed and replaced":             {before: func(d *BlobStore) { push(d); register(d) }},
		"registered after the query":      {before: push, during: register, kept: true},
		"between two blobs of a pull":     {before: pull, kept: true},
		"after a pull":                    {before: func(d *BlobStore) { pull(d); time.Sleep(nextReadTimeout) }},
		"slow pull":                       {before: func(d *BlobStore) { pull(d); d.LeaseForReading("default", img.ID); time.Sleep(time.Hour) }, kept: true},
		"slow push": {kept: true, before: func(d *BlobStore) {
			push(d)
			for range 3 {
				time.Sleep(registrationTimeout / 2)
				d.Add(context.Background(), "default", img.Parts[0], 0, nil)
			}
		}},
	} {
		d := newBlobStore(t, t.TempDir())
		for _, content := range [][]byte{first, second} {
			if err := d.Take(t.Context(), "default", partOf(content), bytes.NewReader(content)); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Test(t, func(t *testing.T) {
			if tc.before != nil {
				tc.before(d)
			}
			freed, err := d.Prune(func() ([]cluster.PushedImage, error) {
				if tc.during != nil {
					tc.during(d)
				}
				return tc.listed, tc.listErr
			})
			if left, _ := d.Usage(); err != tc.listErr || (freed == 0) != tc.kept || (left > 0) != tc.kept {
				t.Errorf("%s: freed %d bytes and left %d: %v, want kept = %v", name, freed, left, err, tc.kept)
			}
		})
	}
}

func TestPruneKeepsHeldAndRecentImages(t *testing.T) {
	s, r := openStore(t, t.TempDir(), Settings{}), newTestRegistry(t)
	pull := func(name, by string, age time.Duration) string {
		img, err := s.Pull(t.Context(), Request{Ref: r.push(t, name, imageOf(t, layerOf(t, fileEntry("a", name+by+age.String())))), Fresh: true, Use: Use{By: by}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		s.refs.Used[img.ID] = time.Now().Add(-age)
		return img.ID
	}
	pull("app:1", "task", time.Hour)
	pull("app:1", "", 0)
	for i, id := range []string{pull("app:1", "", 2*time.Hour), pull("app:1", "", time.Hour)} { // without and with its name
		before := s.Usage()
		freed, err := s.Prune(i == 1)
		if _, kept := s.lookup(id); err != nil || kept || len(s.images) != 3-i || freed == 0 || s.Usage() != before-freed {
			t.Errorf("prune %d left %d images, and freed %d of %d bytes: %v; want %d images", i, len(s.images), freed, before, err, 3-i)
		}
	}
}

// garbagePeers removes a file when space is needed.
type garbagePeers struct {
	Peers
	file string
}

func (garbagePeers) Look(context.Context, string, []digest.Digest) PeerImages { return PeerImages{} }

func (p garbagePeers) ReclaimSpace(_ context.Context, need int64) {
	if CheckDiskSpace(p.file, need) != nil {
		os.Remove(p.file)
	}
}

func TestPullReclaimsSpace(t *testing.T) {
	testhost.NeedsOverlay(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	peers := garbagePeers{file: filepath.Join(dir, "garbage")}
	writeFile(t, peers.file, make([]byte, 7<<20))
	mustPull(t, openStore(t, dir, Settings{Neighbours: peers}), newTestRegistry(t).push(t, "app:1", imageOf(t, layerOf(t, fileEntry("a", randomString(2<<20))))))
}

func TestRemovedPredecessorIsNotRemovedAgain(t *testing.T) {
	var r refCounts
	r.init()
	now := time.Now()
	run := func(id string) {
		r.hold(Use{By: "task", Slot: "web"}, id, now)
		r.release("task", now)
	}
	run("old")
	run("new")
	r.prune(func(id string) bool { return id == "new" })
	run("new")
	if got := r.unused(now); len(got) != 1 || got[0] != "new" {
		t.Errorf("unused = %q, want only the image that exists", got)
	}
}

package web

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestUploadEndsWhenItsLockIsLost(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	addVolumeNode(t, w)
	created, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data"})
	if err != nil {
		t.Fatal(err)
	}
	held, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	// upload returns what the node has read. It calls meanwhile after the first byte.
	upload := func(meanwhile func() error) (string, error) {
		var received strings.Builder
		w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			io.CopyN(&received, r.Body, 1)
			if err := meanwhile(); err != nil {
				t.Error(err)
			}
			if _, err := io.Copy(&received, r.Body); err != nil {
				WriteError(rw, err)
			}
		})
		q := api.Query{Params: api.HeldLock{Path: held.Path, Index: held.ModifyIndex}.Params()}
		_, err := w.client.Put(ctx, api.VolumeFilesWrite.URL(created.Volume.ID.String()), q, strings.NewReader("archive"), nil)
		return received.String(), err
	}
	if got, err := upload(func() error { return w.client.RenewVariableLock(ctx, held) }); got != "archive" || err != nil {
		t.Errorf("with the lock, the node has read %q: %v", got, err)
	}
	for _, want := range []string{"a", ""} { // lost during the upload, and then before it
		got, err := upload(func() error { return w.client.UnlockVariable(ctx, held) })
		if got != want || err == nil || !strings.Contains(err.Error(), "has expired") {
			t.Errorf("without the lock, the node has read %q: %v; want %q and an error", got, err, want)
		}
	}
}

package work

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
)

// leasedStore is a replica that has at most one user.
type leasedStore struct {
	nodevolumes.Replicas
	store  *volume.Manager
	revoke context.CancelCauseFunc // nil unless it is in use
}

func (s *leasedStore) Use(_ cluster.ID, _ bool, cancel context.CancelCauseFunc) (*volume.Manager, func(), error) {
	s.revoke = cancel
	return s.store, func() { s.revoke = nil }, nil
}

// stalledResponse accepts data only after resume is closed.
type stalledResponse struct {
	*httptest.ResponseRecorder
	resume chan struct{}
}

func (w stalledResponse) Write(p []byte) (int, error) {
	<-w.resume
	return w.ResponseRecorder.Write(p)
}

func TestStalledDownloadOfVolumeFile(t *testing.T) {
	const size = 1 << 20
	for _, event := range []string{"nothing", "unmount", "truncate"} {
		t.Run(event, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, _, err := volume.Open(t.TempDir())
				if err != nil {
					t.Fatal(err)
				}
				v, err := store.Create(cluster.Volume{ID: cluster.ID{1}, Name: "data", Namespace: "default"})
				file := filepath.Join(v.HostPath, "rows")
				if err != nil || os.WriteFile(file, make([]byte, size), 0o600) != nil {
					t.Fatalf("cannot create %s: %v", file, err)
				}
				replica := &leasedStore{store: store}
				n := &Node{volumes: nodevolumes.New(nodevolumes.Config{Store: store, Replicas: replica})}
				w := stalledResponse{httptest.NewRecorder(), make(chan struct{})}
				var aborted any
				go func() {
					defer func() { aborted = recover() }()
					err = n.serveVolumeFile(v, w, httptest.NewRequest("GET", "/?path=rows", nil))
				}()
				synctest.Wait()
				switch event {
				case "unmount":
					replica.revoke(errors.New("the volume fails over"))
					if synctest.Wait(); replica.revoke != nil {
						t.Error("the download still uses the volume")
					}
				case "truncate":
					if err := os.Truncate(file, size/2); err != nil {
						t.Error(err)
					}
				}
				close(w.resume)
				synctest.Wait()
				if complete := event == "nothing"; err != nil || replica.revoke != nil || (w.Body.Len() == size) != complete || (aborted == http.ErrAbortHandler) == complete {
					t.Errorf("sent %d bytes, error %v, panic %v, in use = %v", w.Body.Len(), err, aborted, replica.revoke != nil)
				}
			})
		})
	}
}

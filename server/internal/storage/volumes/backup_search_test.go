package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// storedArchives is an ArchiveClient for a destination that selects backups by their volume's ID.
type storedArchives struct {
	ArchiveClient
	all      []api.StoredBackup
	oldNodes map[cluster.ID]bool // they lack the routes after 0.4.0
	readErr  error               // occurs after all data
	copied   *string
}

var errNoRoute = cluster.ErrorUnknownRoute.Errorf(cluster.CodeNotFound, "404 page not found")

func (a storedArchives) List(_ context.Context, node cluster.ID, req api.ArchiveRequest) (found []api.StoredBackup, _ error) {
	if req.ByName && a.oldNodes[node] {
		return nil, errNoRoute
	}
	for _, b := range a.all {
		if req.ByName && req.Operator || b.Volume == req.Volume.ID.Short() {
			found = append(found, b)
		}
	}
	return found, nil
}

func (a storedArchives) Open(_ context.Context, node cluster.ID, _ api.Route, req api.ArchiveRequest) (io.ReadCloser, error) {
	if a.oldNodes[node] {
		return nil, errNoRoute
	}
	w := httptest.NewRecorder()
	backupstream.Send(w, func(to io.Writer, _ func(int64)) (string, error) {
		fmt.Fprintf(to, "%s of %s%s", req.Path, req.Backup, strings.Repeat(" ", 1<<17))
		return "", a.readErr
	})
	return io.NopCloser(w.Body), nil
}

func (a storedArchives) CopyIn(_ context.Context, _ *cluster.Volume, from io.Reader) (string, error) {
	data, err := io.ReadAll(from)
	if err != nil {
		return "", errors.New("the archive is truncated")
	}
	*a.copied = strings.TrimSpace(string(data))
	return "", nil
}

// addBackedUp adds the volume "data", whose backups the nodes a and c can read.
func (c *testCluster) addBackedUp() *cluster.Volume {
	c.addBackupBlock(nodeA)
	c.addBackupBlock(nodeC)
	v := *c.addData()
	v.BackupHistory = &cluster.BackupHistory{Locations: []string{"s3://backups"}}
	c.mustApply(&state.UpsertVolume{Volume: &v, Seen: v.ModifyIndex})
	return c.Snapshot().Volume(v.ID)
}

func TestDeletedVolumeKeepsTheBackupsOfItsLifetimeAndNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		v := c.addBackedUp()
		if _, err := c.manager.Delete(t.Context(), v, true, "", "shop"); err != nil {
			t.Fatal(err)
		}
		client := storedArchives{all: []api.StoredBackup{{Name: "later", Volume: v.ID.Short(), At: time.Now().Add(time.Hour)},
			{Name: "own", Volume: v.ID.Short(), At: time.Now()}, {Name: "unrecorded", Volume: "00000001"}}}
		for _, test := range []struct {
			namespace string
			operator  bool
			want      string
		}{{"default", false, "own:deleted "}, {"default", true, "own:deleted unrecorded:unconfirmed "},
			{"other", false, ""}, {"other", true, "unrecorded:unconfirmed "}} {
			got := ""
			for _, b := range (Search{test.namespace, "data", test.operator, client}).Deleted(t.Context(), c.Snapshot()).Backups {
				got += b.Name + ":" + string(b.Origin) + " "
			}
			if got != test.want {
				t.Errorf("%+v: got %q", test, got)
			}
		}
		client.oldNodes = map[cluster.ID]bool{nodeA: true}
		if got := (Search{"default", "data", true, client}).Deleted(t.Context(), c.Snapshot()).Warnings; !strings.Contains(fmt.Sprint(got), "node a: its version") {
			t.Errorf("warnings = %q, want one about the old node", got)
		}
		if got := BackupVolumes(c.Snapshot(), nil, "default"); len(got) != 1 || got[0].Deleted.IsZero() || fmt.Sprint(got[0].Projects) != "[shop]" {
			t.Errorf("volumes = %+v, want the deleted one in project shop", got)
		}
	})
}

func TestPathIsRestoredThroughANewNodeFromAnIntactBackup(t *testing.T) {
	for name, test := range map[string]struct {
		client        storedArchives
		wantErr, want string
	}{
		"old holder": {storedArchives{oldNodes: map[cluster.ID]bool{nodeA: true}}, "", "logo.png of nightly"},
		"all old":    {storedArchives{oldNodes: map[cluster.ID]bool{nodeA: true, nodeC: true}}, "upgrade it", ""},
		"damaged":    {storedArchives{readErr: errors.New("checksum mismatch")}, "checksum mismatch", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, copied := newTestCluster(t), ""
			v := c.addBackedUp()
			test.client.all, test.client.copied = []api.StoredBackup{{Name: "nightly", Volume: v.ID.Short()}}, &copied
			req := RecoverRequest{Volume: v, Client: test.client}
			req.Backup, req.Path = "nightly", "logo.png"
			_, err := c.manager.Recover(t.Context(), req)
			if checkError(t, err, test.wantErr); copied != test.want {
				t.Errorf("%s: copied %q, want %q", name, copied, test.want)
			}
		})
	}
}

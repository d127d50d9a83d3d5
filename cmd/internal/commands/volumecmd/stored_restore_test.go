package volumecmd

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// newReplacement returns a cluster whose volume "db" replaces a lost one, and has the backup "nightly".
func newReplacement(t *testing.T, restore func() error) (*volumeFixture, *cluster.Volume) {
	c, v, _, _ := newLostVolume(t)
	v.MarkRestoreTarget()
	c.session.Fake.Handlers[api.VolumeBackupsList] = func(string, url.Values, []byte) (any, error) {
		return api.StoredBackups{Destination: "/nas", Backups: []api.StoredBackup{{Name: "nightly", Location: "/nas"}}}, nil
	}
	c.session.Fake.Handlers[api.VolumeRecover] = func(string, url.Values, []byte) (any, error) {
		return api.VolumeOperation{Finished: time.Now()}, restore()
	}
	return c, v
}

func TestStoredRestoreFinishesPendingVolume(t *testing.T) {
	c, v := newReplacement(t, func() error { return nil })
	v.State = cluster.VolumePending
	c.session.Fake.Handlers[api.VolumeCreate] = func(string, url.Values, []byte) (any, error) {
		v.State = cluster.VolumeReady
		return api.VolumeResponse{Volume: v}, nil
	}
	c.want(exitcode.OK, "Restored volume", "volume", "restore", "-lost", "-stored", "db")
	if v.State != cluster.VolumeReady {
		t.Errorf("state = %s, want ready", v.State)
	}
}

func TestRepeatedStoredRestoreMentionsTheEarlierOne(t *testing.T) {
	c, _ := newReplacement(t, func() error { return cluster.Errorf(cluster.CodeRejected, "it is not empty") })
	c.want(exitcode.Error, "an earlier restore has replaced", "volume", "restore", "-lost", "-stored", "db")
}

func TestInterruptedStoredRestoreSaysThatItContinues(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	c, _ := newReplacement(t, func() error {
		interrupt()
		panic(http.ErrAbortHandler) // a response could arrive before the client notices the interrupt
	})
	var out bytes.Buffer
	c.session.App(&out, &out).Run(ctx, []string{"volume", "restore", "-stored", "db"})
	if want := "in the background"; !strings.Contains(out.String(), want) {
		t.Errorf("output = %q, want %q in it", &out, want)
	}
}

func TestStoredRestoreDoesNotFallBackToAnOlderBackup(t *testing.T) {
	c, v := newReplacement(t, func() error { return nil })
	v.BackupHistory = &cluster.BackupHistory{Newest: &cluster.VolumeBackup{At: 1e18, Place: "/nas/hourly"}}
	c.want(exitcode.Error, "no node finds its newest backup", "volume", "restore", "-stored", "db")
	c.want(exitcode.OK, "Restored volume", "volume", "restore", "-stored", "db", "nightly")
}

func TestStoredRestoreIsNotMisledByABackupFromTheFuture(t *testing.T) {
	c, v := newReplacement(t, func() error { return nil })
	c.session.Fake.Handlers[api.VolumeBackupsList] = func(string, url.Values, []byte) (any, error) {
		return api.StoredBackups{Destination: "/nas", Backups: []api.StoredBackup{
			{Name: "future", Location: "/nas", At: clitest.Now.AddDate(5, 0, 0)}, {Name: "nightly", Location: "/nas", At: clitest.Now}}}, nil
	}
	var request string
	c.session.Fake.Handlers[api.VolumeRecover] = func(_ string, _ url.Values, body []byte) (any, error) {
		request = string(body)
		return api.VolumeOperation{Finished: time.Now()}, nil
	}
	c.want(exitcode.Error, "backup future is dated in the future", "volume", "restore", "-stored", "db")
	v.BackupHistory = &cluster.BackupHistory{Newest: &cluster.VolumeBackup{At: clitest.Now.UnixNano(), Place: "/nas/nightly"}}
	if c.want(exitcode.OK, "Restored volume", "volume", "restore", "-stored", "db"); !strings.Contains(request, "nightly") {
		t.Errorf("request = %s, want the backup that was written last", request)
	}
}

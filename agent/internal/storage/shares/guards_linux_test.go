package shares

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// These tests cover the guards before the calls that destroy data.

// pathShare is a node without running controllers, and a share that is a temporary directory. The
// directory "v" of the share has the volume's marker, and a table with the content "stored".
type pathShare struct {
	*Manager
	t     *testing.T
	share *cluster.Share
}

func newPathShare(t *testing.T) *pathShare {
	// The share must not be on the root file system.
	s := &pathShare{t: t, share: &cluster.Share{Type: cluster.SharePath, Path: testhost.MemoryDir(t)}}
	local, _, err := volume.Open(testhost.MemoryDir(t))
	noError(t, errors.Join(err, os.MkdirAll(s.data(), 0o700),
		os.WriteFile(filepath.Join(s.share.Path, "v", markerFile), []byte(volumeID.String()), 0o600),
		os.WriteFile(filepath.Join(s.data(), "table"), []byte("stored"), 0o600)))
	s.Manager = New(Config{Self: self, Logger: slog.New(slog.DiscardHandler)})
	s.local, s.perform, s.mountDir = local, perform, t.TempDir()
	return s
}

func (s *pathShare) data() string { return filepath.Join(s.share.Path, "v", dataDir) }

// addLocal creates the volume on the node, with the content "local". It returns its directory.
func (s *pathShare) addLocal(move *cluster.VolumeMove) string {
	v, err := s.local.Create(cluster.Volume{ID: volumeID, Namespace: "default", Name: "data", Move: move})
	noError(s.t, err)
	noError(s.t, os.WriteFile(filepath.Join(v.HostPath, "table"), []byte("local"), 0o600))
	return v.HostPath
}

func expectError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("error = %v, want %q", err, want)
	}
}

func TestDirectoryIsRemovedOnlyWhenNothingNeedsIt(t *testing.T) {
	const invalid = "does not support"
	type operation = api.ShareOperation
	for name, test := range map[string]struct {
		prepare func(*pathShare, *operation)
		wantErr string
	}{
		"deleted volume":     {func(*pathShare, *operation) {}, ""},
		"moved to this node": {func(s *pathShare, op *operation) { op.Volume.Share = nil; s.addLocal(nil) }, ""},
		"local copy is incomplete": {func(s *pathShare, op *operation) {
			op.Volume.Share = nil
			s.addLocal(&cluster.VolumeMove{To: self})
		}, "being moved here"},
		"copy runs": {func(s *pathShare, _ *operation) {
			s.controllers[volumeID] = &controller{mover: new(mover)}
		}, "still stopping its copy"},
		"whole share":          {func(_ *pathShare, op *operation) { op.Share.Path += "/v"; op.Directory = "" }, invalid},
		"dot":                  {func(_ *pathShare, op *operation) { op.Share.Path += "/v"; op.Directory = "." }, invalid},
		"path":                 {func(_ *pathShare, op *operation) { op.Directory = "v/../v" }, invalid},
		"class has no marker":  {func(_ *pathShare, op *operation) { op.Marker = "class" }, "class's storage"},
		"directory is missing": {func(_ *pathShare, op *operation) { op.Directory, op.MustExist = "w", true }, "is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newPathShare(t)
			synctest.Test(t, func(t *testing.T) {
				s.operations = make(chan struct{}, 1) // of this bubble
				op := operation{Action: api.ShareDelete, Volume: &cluster.Volume{ID: volumeID, Share: s.share},
					Share: new(*s.share), Directory: "v"}
				test.prepare(s, &op)
				_, err := s.Operate(t.Context(), op)
				expectError(t, err, test.wantErr)
			})
			checkTable(t, s.data(), map[bool]string{true: "stored"}[test.wantErr != ""])
		})
	}
}

func TestRepeatedCreateKeepsTheData(t *testing.T) {
	s := newPathShare(t)
	r := request{Action: actionCreate, Share: s.share, VolumeID: volumeID, Directory: "v"}
	noError(t, perform(t.Context(), r).err())
	checkTable(t, s.data(), "stored")
}

// classMove is the servers and the host of a node that moves a local volume to a pathShare.
type classMove struct {
	Servers
	work.ShareHost
	*pathShare
	mover    *mover
	source   string
	record   cluster.Volume
	reported []cluster.ClassMovePhase // as done
	onReport func(api.ClassMoveReport) error
	onLock   func() error
}

func (m *classMove) SelfShare(_ context.Context, _ cluster.ID, req api.SelfShareRequest) (api.SelfShareResponse, error) {
	if err := m.onReport(*req.Move); err != nil {
		return api.SelfShareResponse{}, err
	}
	if req.Move.Done != "" {
		m.reported = append(m.reported, req.Move.Done)
	}
	v := m.record
	v.ClassMove = new(*v.ClassMove)
	return api.SelfShareResponse{Volume: &v}, nil
}

func (m *classMove) GiveAway(cluster.ID) (func(), error) { return func() {}, m.onLock() }

// An attempt empties the target. Its final report makes the servers give up the source.
func TestMoveReplacesDataOnlyWhileItIsCurrent(t *testing.T) {
	live := []cluster.ClassMovePhase{cluster.MoveCopying}
	for name, test := range map[string]struct {
		prepare  func(*classMove)
		target   string
		reported []cluster.ClassMovePhase
	}{
		"complete": {func(*classMove) {}, "local", append(live, cluster.MoveFinal)},
		"servers do not store the attempt": {func(m *classMove) {
			m.onReport = func(report api.ClassMoveReport) error {
				return map[bool]error{true: errors.New("no leader")}[report.Restart]
			}
		}, "stored", nil},
		"move has ended":       {func(m *classMove) { m.record.ClassMove.Phase = cluster.MoveCleanup }, "stored", nil},
		"another move":         {func(m *classMove) { m.record.ClassMove.ID = other }, "stored", nil},
		"earlier copy is hung": {func(m *classMove) { m.mover.copying.Store(true) }, "stored", nil},
		"source is missing":    {func(m *classMove) { noError(m.t, os.RemoveAll(m.source)) }, "stored", nil},
		"canceled during the copy": {func(m *classMove) {
			m.onReport = func(report api.ClassMoveReport) error {
				if report.Done != "" {
					m.record.ClassMove.Phase = cluster.MoveCleanup
				}
				return nil
			}
		}, "local", live},
		"task writes until it stops": {func(m *classMove) {
			m.onLock = func() error {
				m.onLock = func() error { return os.WriteFile(filepath.Join(m.source, "table"), []byte("last"), 0o600) }
				return errors.New("it is in use")
			}
		}, "last", append(live, cluster.MoveFinal)},
		"final copy fails": {func(m *classMove) {
			m.onLock = func() error { return os.RemoveAll(m.source) }
		}, "local", live},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &classMove{pathShare: newPathShare(t), onLock: func() error { return nil },
				onReport: func(api.ClassMoveReport) error { return nil }}
			m.source, m.Config.Servers, m.host = m.addLocal(nil), m, m
			m.record = cluster.Volume{ID: volumeID, NodeID: self,
				ClassMove: &cluster.ClassMove{ID: self, Phase: cluster.MoveCopying, Share: m.share, Directory: "v"}}
			m.mover = &mover{controller: m.newController(volumeID), moveID: self, slot: m.newSlot()}
			test.prepare(m)
			err := m.mover.attempt(t.Context())
			checkTable(t, m.data(), test.target)
			if !slices.Equal(m.reported, test.reported) {
				t.Errorf("reported %q (error: %v), want %q", m.reported, err, test.reported)
			}
		})
	}
}

func TestFinalCopyWaitsForTheTasksOfTheNode(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		v := &w.manager.Volumes()[0]
		m := &mover{controller: w.manager.track(v)}
		_, err := m.tryLockSource(w.t.Context(), v)
		expectError(w.t, err, "have not exited")
	})
}

func TestOperationCannotWriteToAReadOnlyShare(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.change(func() { w.record.Share.Options = []string{"ro"} })
		w.mustStart(1, reader)
		_, _, err := w.manager.Use(w.t.Context(), volumeID, work.ShareUse{Claim: cluster.ClaimMaintenance})
		expectError(w.t, err, "read-only")
	})
}

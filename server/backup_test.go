package server

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Tests that make a backup with a passphrase are not parallel: scrypt needs much memory and CPU
// time, which would starve the Raft timers of the tests beside them.

// putVariable stores a variable, as the API does.
func (s *testServer) putVariable(path, value string) {
	s.t.Helper()
	keys := vars.Keys{Safe: s}
	sn, now := s.Snapshot(), time.Now().UnixNano()
	record := &vars.Record{Namespace: cluster.DefaultNamespace, Path: path, CreateTime: now, ModifyTime: now}
	swaps, err := keys.Seal(sn, record, map[string]string{"value": value}, now)
	s.must(err)
	put, err := vars.Put(sn, record)
	s.must(err)
	_, err = s.Apply(context.Background(), &state.SwapMeta{At: now, Swaps: append(swaps, put)})
	s.must(err)
}

func TestBackupContainsStateAndCAKey(t *testing.T) {
	s := startServer(t, t.TempDir())
	s.registerNode(otherID, 1000)
	s.register(newJob("web", 1, 100))
	s.putVariable("shop/db", "hunter2")
	sn := s.Snapshot()
	file, err := s.Backup(sn, "9.8.7", "correct horse")
	s.must(err)
	archive, err := backup.Read(file)
	s.must(err)
	if a := archive.About; a.Index != sn.Index() || a.Jobs != 1 || a.Nodes != 1 || a.Variables != 1 || a.Version != "9.8.7" || a.Cluster != s.config.Identity.Cluster() {
		t.Errorf("backup metadata = %+v, want this cluster, version 9.8.7 and 1 job, node and variable", a)
	}
	found, err := archive.Open("correct horse")
	s.must(err)
	elsewhere := state.New()
	s.must(elsewhere.Restore(bytes.NewReader(found.State)))
	keys := vars.Keys{Safe: found.Authority}
	v, err := vars.Get(elsewhere.Snapshot(), keys.Open, cluster.DefaultNamespace, "shop/db")
	if err != nil || v.Items["value"] != "hunter2" {
		t.Errorf("the variable: %+v, %v; want the value hunter2", v, err)
	}
	if bytes.Contains(found.State, []byte("hunter2")) {
		t.Error("the state has the secret in plain text")
	}
}

// The test runs in fake time, so that its node does not time out while scrypt runs.
func TestRestoreRevertsClusterState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startOffline(t, t.TempDir())
		ctx := context.Background()
		s.registerNode(otherID, 1000)
		go s.simulateClient(t.Context(), otherID)
		s.register(newJob("web", 1, 100))
		s.putVariable("shop/db", "old")
		s.eventually("web", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 && noPendingEvals(sn) })
		file, err := s.Backup(s.Snapshot(), "9.8.7", "correct horse")
		s.must(err)

		s.putVariable("shop/new", "new")
		s.register(newJob("later", 1, 100))
		s.eventually("later", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "later")) == 1 })
		_, err = s.Apply(ctx, &state.DeregisterJob{At: time.Now().UnixNano(), Namespace: cluster.DefaultNamespace, ID: "web", Purge: true})
		s.must(err)

		for why, try := range map[string]func() error{
			"the passphrase is wrong":          func() error { return s.Restore(ctx, "", file, "battery staple") },
			"the file is corrupt or truncated": func() error { return s.Restore(ctx, "", file[:len(file)/2], "") },
			"not a cluster backup":             func() error { return s.Restore(ctx, "", []byte("x"), "") },
		} {
			if err := try(); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("want %q, got %v", why, err)
			}
		}
		if s.Snapshot().Job(cluster.DefaultNamespace, "later") == nil {
			t.Error("a rejected backup changed the state")
		}
		before := s.Leadership().Epoch
		s.must(s.Restore(ctx, "once", file, ""))
		index := s.Snapshot().Index()
		s.must(s.Restore(ctx, "once", file, ""))
		if again := lastRestoreIndex(s.Snapshot()); again > index {
			t.Error("a repeated request restored the backup again")
		}
		sn := s.eventually("the state of the backup, evaluated again", func(sn *state.Snapshot) bool {
			return len(activeAllocs(sn, "web")) == 1 && noPendingEvals(sn) && s.Leadership().Self
		})
		keys := vars.Keys{Safe: s}
		old, err := vars.Get(sn, keys.Open, cluster.DefaultNamespace, "shop/db")
		s.must(err)
		newer, err := vars.Get(sn, keys.Open, cluster.DefaultNamespace, "shop/new")
		s.must(err)
		if old.Items["value"] != "old" || newer != nil || sn.Job(cluster.DefaultNamespace, "later") != nil {
			t.Errorf("variables %v, %v, later job exists = %v; want only the old variable", old, newer, sn.Job(cluster.DefaultNamespace, "later") != nil)
		}
		if s.Leadership().Epoch == before {
			t.Error("the restore did not change the epoch")
		}
		s.register(newJob("next", 1, 100))
		s.eventually("a write after the restore", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "next")) == 1 })
	})
}

func TestNewServerRestoresLostCluster(t *testing.T) {
	lost := startServer(t, t.TempDir())
	lost.register(newJob("web", 1, 100))
	lost.putVariable("shop/db", "hunter2")
	file, err := lost.Backup(lost.Snapshot(), "9.8.7", "correct horse")
	lost.must(err)
	index, id := lost.Snapshot().Index(), lost.config.Identity.Cluster()
	lost.must(lost.stop())

	dir := t.TempDir()
	s := startServer(t, dir)
	if err := s.Restore(t.Context(), "", file, ""); err == nil || !strings.Contains(err.Error(), "requires the passphrase") {
		t.Errorf("without the passphrase: %v, want \"requires the passphrase\"", err)
	}
	s.must(s.Restore(t.Context(), "", file, "correct horse"))
	if err := s.stop(); !errors.Is(err, ErrRestart) {
		t.Fatalf("the server stopped with %v, want ErrRestart", err)
	}
	s.stop = func() error { return nil }
	for _, want := range []bool{true, false} {
		if taken, err := FinishRestore(dir, filepath.Join(dir, "identity")); err != nil || taken != want {
			t.Fatalf("FinishRestore = %v, %v; want %v", taken, err, want)
		}
	}

	s = startServer(t, dir)
	sn := s.eventually("the job to be planned", func(sn *state.Snapshot) bool {
		return sn.Job(cluster.DefaultNamespace, "web") != nil && noPendingEvals(sn)
	})
	keys := vars.Keys{Safe: s}
	v, err := vars.Get(sn, keys.Open, cluster.DefaultNamespace, "shop/db")
	if err != nil || v.Items["value"] != "hunter2" {
		t.Errorf("the variable: %+v, %v; want the value hunter2", v, err)
	}
	if s.config.Identity.Cluster() != id || sn.Index() <= index || cluster.EpochNumber(s.Epoch()) == 0 {
		t.Errorf("cluster %s at index %d in epoch %d, want cluster %s above index %d in a new epoch", s.config.Identity.Cluster(), sn.Index(), s.Epoch(), id, index)
	}
	s.putVariable("shop/db", "new")
	if _, err := s.MakeToken(t.Context(), "", api.JoinTokenRequest{Role: "server"}); err != nil {
		t.Errorf("create a join token: %v", err)
	}
}

// An operator restores the wrong backup first, and then the right one.
func TestNewerBackupRestoresOverOlder(t *testing.T) {
	lost := startServer(t, t.TempDir())
	older, err := lost.Backup(lost.Snapshot(), "9.8.7", "correct horse")
	lost.must(err)
	for range 300 {
		_, err := lost.Apply(t.Context(), &state.SetMeta{At: 1, Key: "scheduler", Value: []byte("{}")})
		lost.must(err)
	}
	lost.putVariable("shop/db", "hunter2")
	newer, err := lost.Backup(lost.Snapshot(), "9.8.7", "")
	lost.must(err)
	lost.must(lost.stop())

	dir := t.TempDir()
	s := startServer(t, dir)
	s.must(s.Restore(t.Context(), "", older, "correct horse"))
	if err := s.stop(); !errors.Is(err, ErrRestart) {
		t.Fatalf("the server stopped with %v, want ErrRestart", err)
	}
	s.stop = func() error { return nil }
	_, err = FinishRestore(dir, filepath.Join(dir, "identity"))
	s.must(err)
	s = startServer(t, dir)
	s.must(s.Restore(t.Context(), "", newer, ""))
	keys := vars.Keys{Safe: s}
	if v, err := vars.Get(s.Snapshot(), keys.Open, cluster.DefaultNamespace, "shop/db"); err != nil || v == nil || v.Items["value"] != "hunter2" {
		t.Errorf("the variable: %+v, %v; want the value hunter2", v, err)
	}
}

func TestForeignBackupRejectedByNonEmptyCluster(t *testing.T) {
	other := startServer(t, t.TempDir())
	file, err := other.Backup(other.Snapshot(), "9.8.7", "correct horse")
	other.must(err)
	apply := func(s *testServer, c state.Command) {
		_, err := s.Apply(t.Context(), c)
		s.must(err)
	}
	for want, fill := range map[string]func(*testServer){
		`the job "web"`: func(s *testServer) { s.register(newJob("web", 1, 100)) },
		"variables":     func(s *testServer) { s.putVariable("shop/db", "hunter2") },
		"other nodes": func(s *testServer) {
			apply(s, &state.SetMeta{Key: metakey.MemberPrefix + cluster.ID{7}.String(), Value: []byte("{}")})
		},
		`the volume "data"`: func(s *testServer) {
			s.registerNode(cluster.ID{7}, 1)
			apply(s, &state.UpsertVolume{Volume: &cluster.Volume{ID: cluster.ID{8}, Namespace: cluster.DefaultNamespace,
				Name: "data", NodeID: cluster.ID{7}, State: cluster.VolumeReady}})
		},
	} {
		t.Run(want, func(t *testing.T) {
			s := startServer(t, t.TempDir())
			fill(s)
			err := s.Restore(t.Context(), "", file, "correct horse")
			if err == nil || !strings.Contains(err.Error(), "it belongs to cluster "+other.config.Identity.Cluster().String()) ||
				!strings.Contains(err.Error(), "which already has "+want) {
				t.Errorf("got %v, want an error that names the other cluster and %s", err, want)
			}
		})
	}
}

// The leader stops when half of the backup is in the log. Nothing has changed then, and the next
// leader restores the whole backup on all servers.
func TestRestoreSurvivesLeaderFailure(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.commands = map[byte]int{1: state.NewestKind, 2: state.NewestKind, 3: state.NewestKind}
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c := r.start(2), r.start(3)
	r.waitForVoters(3, a, b, c)
	writeMeta(r, "node_pool/old", a, b, c)
	file, err := a.Backup(a.Snapshot(), "9.8.7", "")
	r.must(err)
	writeMeta(r, "node_pool/new", a, b, c)
	r.eventually("copies", func() bool { return a.has("node_pool/new") && b.has("node_pool/new") && c.has("node_pool/new") })
	r.must(a.backups.commitUnaudited(t.Context(), state.PutPart(1, "half", 0, []byte("of a backup"))))
	r.eventually("the part", func() bool { return len(b.Snapshot().Parts()) == 1 && len(c.Snapshot().Parts()) == 1 })
	a.stop()
	var next *clusterServer
	r.eventually("a new leader that has discarded the partial upload", func() bool {
		for _, s := range []*clusterServer{b, c} {
			if s.Leadership().Self && len(s.Snapshot().Parts()) == 0 {
				next = s
				return true
			}
		}
		return false
	})
	if !next.has("node_pool/new") {
		t.Fatal("a partial backup changed the state")
	}
	r.must(next.Restore(t.Context(), "again", file, ""))
	a = r.start(1, 2, 3)
	r.eventually("all servers in the old state", func() bool {
		for _, s := range []*clusterServer{a, b, c} {
			if s.has("node_pool/new") || !s.has("node_pool/old") || !s.has(metakey.MemberPrefix+a.id.String()) || s.Snapshot().Index() != next.Snapshot().Index() {
				return false
			}
		}
		return true
	})
	r.waitForVoters(3, a, b, c)
	writeMeta(r, "after", a, b, c)
}

// The only server loses its seal key and reports that. A backup then restores either only the CA
// key, which keeps later changes, or the whole state.
func TestLostSealKeyRestoredFromBackup(t *testing.T) {
	testhost.Slow(t)
	dir := t.TempDir()
	s := startServer(t, dir)
	ctx := t.Context()
	s.putVariable("shop/db", "old")
	file, err := s.Backup(s.Snapshot(), "9.8.7", "correct horse")
	s.must(err)
	s.putVariable("shop/db", "new")
	value := func() string {
		t.Helper()
		keys := vars.Keys{Safe: s}
		v, err := vars.Get(s.Snapshot(), keys.Open, cluster.DefaultNamespace, "shop/db")
		s.must(err)
		return v.Items["value"]
	}
	for _, try := range []struct {
		want    string
		restore func() error
	}{
		{"new", func() error { return s.RestoreKey(ctx, file, "correct horse") }},
		{"old", func() error { return s.Restore(ctx, "", file, "correct horse") }},
	} {
		s.must(s.stop())
		s.must(os.Remove(filepath.Join(dir, sealKeyFile)))
		s = startServer(t, dir)
		s.eventually("the lost key to be reported", func(*state.Snapshot) bool { return strings.Contains(s.log.String(), "variables cannot be read") })
		if lost := s.CAKeyProblem(); !strings.Contains(lost, "has lost the cluster's CA key") {
			t.Errorf("CAKeyProblem = %q, want the lost CA key", lost)
		}
		if _, err := s.SealSecret("x", nil); err == nil || !strings.Contains(err.Error(), "operator snapshot restore -only-key") {
			t.Errorf("without the seal key: %v, want a hint at restore -only-key", err)
		}
		if err := s.Restore(ctx, "", file, ""); err == nil || !strings.Contains(err.Error(), "pass -passphrase-file") {
			t.Errorf("without the passphrase: %v, want a hint at -passphrase-file", err)
		}
		s.must(try.restore())
		if lost := s.CAKeyProblem(); lost != "" {
			t.Errorf("CAKeyProblem = %q, want none", lost)
		}
		if got := value(); got != try.want {
			t.Errorf("the variable is %q, want %q", got, try.want)
		}
		s.must(s.stop())
		s = startServer(t, dir)
		if got := value(); got != try.want {
			t.Errorf("after another start the variable is %q, want %q", got, try.want)
		}
	}
}

// The passphrase may come from the environment and be meant for other backups.
func TestUnneededPassphraseIsIgnored(t *testing.T) {
	t.Parallel()
	s := startServer(t, t.TempDir())
	file, err := s.Backup(s.Snapshot(), "9.8.7", "")
	s.must(err)
	s.must(s.Restore(t.Context(), "", file, "correct horse"))
}

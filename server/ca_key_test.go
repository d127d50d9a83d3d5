package server

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// serveCAKey stands in for the API's route, which requires a join that these servers have skipped.
func (s *clusterServer) serveCAKey(w http.ResponseWriter, r *http.Request) {
	var request api.SelfSealRequest
	node, err := cluster.ParseID(r.PathValue("node"))
	if err = errors.Join(err, json.NewDecoder(r.Body).Decode(&request)); err == nil {
		err = s.storeCAKey(r.Context(), node, request.Key)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Write([]byte("{}"))
}

func (s *clusterServer) storeCAKey(ctx context.Context, node cluster.ID, sealKey []byte) error {
	s.testCluster.mu.Lock()
	refused := s.noCAKey[node]
	s.testCluster.mu.Unlock()
	if refused {
		return errors.New("the test withholds the CA key")
	}
	authority, err := s.ca.keys.open()
	if err != nil {
		return err
	}
	sealed, err := authority.Seal(sealKey)
	if err != nil {
		return err
	}
	_, err = s.Apply(ctx, &state.SetMeta{At: 1, Key: metakey.CAKeyPrefix + node.String(), Value: sealed})
	return err
}

// withholdCAKey lets the requests of exactly these servers fail.
func (c *testCluster) withholdCAKey(servers ...byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.noCAKey)
	for _, n := range servers {
		c.noCAKey[serverID(n)] = true
	}
}

func (s *clusterServer) canSealSecrets() bool {
	_, err := s.SealSecret("test", nil)
	return err == nil
}

// startVotersWithoutCAKey starts three voters, of which only the first has the CA key. A leader of
// version 0.4.0 can leave a cluster in that state.
func startVotersWithoutCAKey(t *testing.T) (r *testCluster, a, b, c *clusterServer) {
	r = newTestCluster(t)
	r.withholdCAKey(2, 3)
	a = r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c = r.start(2), r.start(3)
	r.eventually("three peers", func() bool { return len(a.Progress().Seats) == 3 })
	for _, s := range []*clusterServer{b, c} {
		r.eventually("a promotion", func() bool {
			return a.autopilot.applyChange(t.Context(), membershipChange{opPromote, raftPeer{id: s.id}}) == nil
		})
	}
	r.waitForVoters(3, a, b, c)
	return r, a, b, c
}

// A leader cannot fetch the key, so a server must have it before it can be elected.
func TestPromotionWaitsForCAKey(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.withholdCAKey(2)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b := r.start(2)
	r.eventually("the second server to catch up", func() bool { return b.has(metakey.Cluster) })
	c := r.start(3)
	r.eventually("the third server's vote", func() bool { return slices.Contains(a.Progress().Voters, c.id) })
	if slices.Contains(a.Progress().Voters, b.id) {
		t.Fatal("a server without the CA key was promoted")
	}
	r.withholdCAKey()
	r.waitForVoters(3, a, b, c)
	r.eventually("the CA key", b.canSealSecrets)
}

// Waiting would only cost a quorum, as no server can supply the key.
func TestPromotionDoesNotWaitForLostCAKey(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	a.stop()
	r.must(os.Remove(filepath.Join(r.serverDir(1), sealKeyFile)))
	a = r.start(1)
	b := r.start(2)
	r.waitForVoters(2, a, b)
}

func TestLeaderWithoutCAKeyHandsOverWhenKeyHolderReturns(t *testing.T) {
	t.Parallel()
	r, a, b, c := startVotersWithoutCAKey(t)
	a.stop()
	r.eventually("a leader that reports the missing key", func() bool {
		return slices.ContainsFunc([]*clusterServer{b, c}, func(s *clusterServer) bool {
			return strings.Contains(s.CAKeyProblem(), "start a server that has") && strings.Contains(s.log.String(), "variables cannot be read")
		})
	})
	r.withholdCAKey()
	a = r.start(1, 2, 3)
	r.eventually("the CA key on all servers", func() bool { return a.canSealSecrets() && b.canSealSecrets() && c.canSealSecrets() })
	if problem := a.CAKeyProblem() + b.CAKeyProblem() + c.CAKeyProblem(); problem != "" {
		t.Errorf("CAKeyProblem = %q, want none", problem)
	}
}

func TestLeaderWithoutCAKeyRestoresItFromBackup(t *testing.T) {
	t.Parallel()
	r, a, b, c := startVotersWithoutCAKey(t)
	file, err := a.Backup(a.Snapshot(), "9.8.7", "correct horse")
	r.must(err)
	a.stop()
	r.withholdCAKey()
	r.eventually("a leader that restores the key", func() bool {
		return slices.ContainsFunc([]*clusterServer{b, c}, func(s *clusterServer) bool {
			return s.Leadership().Self && s.RestoreKey(t.Context(), file, "correct horse") == nil
		})
	})
	r.eventually("the CA key on both servers", func() bool { return b.canSealSecrets() && c.canSealSecrets() })
}

// The new leader can then send it the CA key again.
func TestLeaderWithoutSealKeyTransfersLeadership(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c := r.start(2), r.start(3)
	r.waitForVoters(3, a, b, c)
	r.must(os.Remove(filepath.Join(a.ca.keys.dir, sealKeyFile)))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- a.ca.maintainCAKey(ctx) }()
	r.eventually("another leader", func() bool { return b.Leadership().Self || c.Leadership().Self })
	cancel()
	r.must(<-done)
}

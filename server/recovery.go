// This file implements `cluster recover`, which recovers from a permanent loss of quorum.

package server

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// recoveryManager recovers the cluster from a lost quorum, and keeps servers of different epochs
// apart (see epoch.go). It is safe for concurrent use.
type recoveryManager struct {
	logger         *slog.Logger
	state          *stateClient
	nodes          *nodeDirectory
	raftNode       *raftNode
	epochs         *epochStore
	remembered     []cluster.ID    // see Config.Remembered
	announcedEpoch func() uint64   // may be nil; see Config.NewestEpoch
	progress       func() Progress // see [Server.Progress]
}

// QueryAllProgress queries the Progress of the servers concurrently. Servers that did not respond
// are in the error map instead.
func QueryAllProgress(ctx context.Context, dialer *link.Dialer, servers []cluster.ID, epoch uint64) (map[cluster.ID]Progress, map[cluster.ID]error) {
	answers, errs := make([]Progress, len(servers)), make([]error, len(servers))
	group := new(errgroup.Group)
	for i, id := range servers {
		group.Go(func() error {
			answers[i], errs[i] = QueryProgress(ctx, dialer, id, epoch)
			return nil
		})
	}
	group.Wait()
	found, failed := map[cluster.ID]Progress{}, map[cluster.ID]error{}
	for i, id := range servers {
		if errs[i] != nil {
			failed[id] = errs[i]
		} else {
			found[id] = answers[i]
		}
	}
	return found, failed
}

// View returns the progress in its API form.
func (p Progress) View() *api.Copy {
	toTime := func(ns int64) time.Time {
		if ns == 0 {
			return time.Time{}
		}
		return time.Unix(0, ns).UTC()
	}
	return &api.Copy{Epoch: cluster.EpochNumber(p.Epoch), LastIndex: p.Last, LastTerm: p.LogTerm, LastAt: toTime(p.LastAt), Heard: toTime(p.Heard),
		Leader: p.Leader, Voters: p.Voters, Outdated: p.Known > p.Epoch, Disk: p.Disk, Rejoining: p.Rejoining}
}

// Compare orders copies of the state by how recent they are. The result is negative if p is older
// than o.
func (p Progress) Compare(o Progress) int {
	return cmp.Or(cmp.Compare(p.Epoch, o.Epoch), cmp.Compare(p.LogTerm, o.LogTerm), cmp.Compare(p.Last, o.Last))
}

// checkRecovery returns an error if the cluster must not be recovered from the given server's copy.
// No responding server may have a leader or, unless older is set, a newer copy. Whether an
// unreachable server is still running cannot be known.
func checkRecovery(copies []Progress, from cluster.ID, older bool) error {
	i := slices.IndexFunc(copies, func(p Progress) bool { return p.Node == from })
	if i < 0 {
		return cluster.Errorf(cluster.CodeUnavailable, "recover: server %s is unreachable", from)
	}
	chosen := copies[i]
	for _, p := range copies {
		if !p.Leader.IsZero() && p.Epoch >= chosen.Known {
			return cluster.Errorf(cluster.CodeRejected, "recover: server %s is the leader, according to server %s: there is nothing to recover", p.Leader, p.Node)
		}
	}
	if chosen.Last == 0 {
		return cluster.Errorf(cluster.CodeRejected, "recover: server %s has no copy of the state", from)
	}
	newest := slices.MaxFunc(copies, Progress.Compare)
	if newest.Compare(chosen) > 0 && !older {
		return cluster.Errorf(cluster.CodeRejected, "recover: server %s has a newer copy (epoch %d, term %d, last index %d) than server %s (epoch %d, term %d, last index %d): "+
			"recover from that server, or pass -older to discard the changes that only it has", newest.Node, cluster.EpochNumber(newest.Epoch), newest.LogTerm, newest.Last,
			from, cluster.EpochNumber(chosen.Epoch), chosen.LogTerm, chosen.Last)
	}
	return nil
}

// Recover recovers the cluster from this server's copy of the state. On success, Run returns
// [ErrRestart], and the server restarts as the only voter, in a new epoch.
func (s *Server) Recover(ctx context.Context, older bool) (*api.RecoverResponse, error) {
	return s.recovery.recoverCluster(ctx, older)
}

// recoverCluster implements [Server.Recover].
func (rm *recoveryManager) recoverCluster(ctx context.Context, older bool) (*api.RecoverResponse, error) {
	self := rm.nodes.self
	others := rm.otherServers()
	found, _ := QueryAllProgress(ctx, rm.nodes.dialer, others, rm.epochs.epoch())
	copies := []Progress{rm.progress()}
	newest, _ := rm.newestEpoch()
	for _, p := range found {
		copies = append(copies, p)
		newest = max(newest, p.Epoch, p.Known)
	}
	newest = max(newest, copies[0].Known)
	if err := checkRecovery(copies, self, older); err != nil {
		return nil, err
	}
	epoch := cluster.NextEpoch(newest, rand.Uint32())
	if err := rm.epochs.scheduleTransition(&epochTransition{Epoch: epoch, Reform: true, Behind: others}); err != nil {
		return nil, err
	}
	rm.logger.Warn("recovering the cluster from this server's state", "epoch", cluster.EpochNumber(epoch), "index", copies[0].Last)
	return &api.RecoverResponse{Server: self, Epoch: cluster.EpochNumber(epoch)}, nil
}

// This file distributes the CA key to all servers. Only the leader hands it out, so a server gets it
// before it is promoted to voter, and a leader without it transfers leadership.

package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// errLeaderWithoutCAKey replaces errNoCAKey on the leader, where waiting does not help.
var errLeaderWithoutCAKey = errors.New("this server became the leader before it received the CA key: " +
	"start a server that has the key, or restore the key from a backup: " + restoreKeyCommand)

// checkKey reports whether this server is the leader, and why it cannot use the CA key. The error is
// errNoCAKey only on a follower.
func (ca *caManager) checkKey() (leading bool, err error) {
	leading = ca.leadership().Self // first: a leader has applied the whole log, with any key in it
	if _, err = ca.keys.open(); leading && errors.Is(err, errNoCAKey) {
		err = errLeaderWithoutCAKey
	}
	return leading, err
}

// CAKeyProblem returns a message for operators if this server has lost the CA key, or is the leader
// without it. Otherwise it returns "".
func (s *Server) CAKeyProblem() string {
	return s.ca.keyProblem()
}

// keyProblem implements [Server.CAKeyProblem].
func (ca *caManager) keyProblem() string {
	const consequence = "while it is the leader, variables cannot be read or written, and no node can join. "
	switch _, err := ca.checkKey(); {
	case err == nil, errors.Is(err, errNoCAKey):
		return ""
	case errors.Is(err, errLeaderWithoutCAKey):
		return "This server does not have the cluster's CA key: " + consequence + err.Error()
	default:
		return "This server has lost the cluster's CA key: " + consequence + err.Error()
	}
}

// caKeyFetchInterval is the longest time between a server's attempts to get the CA key.
const caKeyFetchInterval = time.Second

// maintainCAKey runs until ctx is done. Whenever this server does not have the CA key, it requests
// the key from the leader, encrypted for this server. A server that has lost its seal key gets the
// CA key the same way.
//
// A leader transfers leadership first. While no reachable voter has the key, it logs the consequences
// and waits for such a voter, or for a restore from a backup.
func (ca *caManager) maintainCAKey(ctx context.Context) error {
	transport := ca.nodes.dialer.Transport()
	defer transport.CloseIdleConnections()
	self, failing, logged := ca.identity.ID().String(), false, false
	for ctx.Err() == nil {
		index, interval := ca.state.snapshot().Index(), caKeyFetchInterval
		leading, keyErr := ca.checkKey()
		ca.hasKey.Store(keyErr == nil)
		switch {
		case keyErr == nil:
			if logged {
				ca.logger.Info("CA key is available again")
			}
			if err := ca.keys.saveSealedKey(ca.keys.sealedInState()); err != nil {
				ca.logger.Warn("fetched the CA key, but cannot save it for the next start", "err", err)
			}
			failing, logged, interval = false, false, certRenewalInterval
		case leading:
			if err := ca.handOverToKeyHolder(ctx); err != nil && !logged && ctx.Err() == nil {
				ca.logger.Error("CA key is lost: variables cannot be read or written, nodes cannot join, certificates cannot be renewed, and backups cannot be saved",
					"until", ca.identity.Leaf().NotAfter, "err", keyErr, "why", err)
				logged = true
			}
		default:
			err := ca.requestCAKey(ctx, transport)
			if err != nil && !failing && ctx.Err() == nil {
				ca.logger.Debug("CA key is not available yet", "err", err)
			}
			failing = err != nil
			ca.hasKey.Store(err == nil) // the key is committed, so this server applies it before it can lead
		}
		// A new server learns of the leader with its first log entries, which include its member record.
		planner.Await(ctx, ca.state.store, index, time.Now().Add(interval), nil,
			state.MetaKey(metakey.MemberPrefix+self), state.MetaKey(metakey.CAKeyPrefix+self))
	}
	return nil
}

// requestCAKey sends this server's seal key to the leader, which stores the CA key encrypted with
// it.
func (ca *caManager) requestCAKey(ctx context.Context, transport http.RoundTripper) error {
	leader := ca.leadership()
	if leader.ID.IsZero() || leader.Self {
		return errNoCAKey
	}
	sealKey, err := ca.keys.ensureSealKey()
	if err != nil {
		return err
	}
	client, err := api.New(api.Config{Address: link.URL(leader.ID), HTTP: &http.Client{Transport: transport}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, leaderRequestTimeout)
	defer cancel()
	self := ca.identity
	err = client.SealFor(ctx, self.ID(), sealKey)
	if cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	// This server may have joined after the restored backup was written; see readmit.
	if _, again := client.Put(ctx, api.SelfRenew.URL(self.ID().String()), api.Query{}, api.SelfRenewRequest{Key: self.Leaf().RawSubjectPublicKeyInfo, Certificate: self.Leaf().Raw}, nil); again != nil {
		return err
	}
	return client.SealFor(ctx, self.ID(), sealKey)
}

// awaitsCAKey reports whether a server lacks the CA key, and can get it from the leader. If the leader
// lacks it too, waiting would not help.
func (p Progress) awaitsCAKey(leaderHasKey bool) bool { return p.NoCAKey && leaderHasKey }

// handOverToKeyHolder transfers leadership to a working voter that has the CA key. It must be called
// on the leader.
func (ap *autopilot) handOverToKeyHolder(ctx context.Context) error {
	var candidates []cluster.ID
	for _, p := range ap.otherPeers() {
		// Older servers do not report NoCAKey, but the state shows whether they ever got the key.
		if p.voter && p.alive && ap.state.snapshot().Meta(metakey.CAKeyPrefix+p.id.String()) != nil {
			candidates = append(candidates, p.id)
		}
	}
	progress, _ := QueryAllProgress(ctx, ap.nodes.dialer, candidates, ap.epochs.epoch())
	for _, id := range candidates {
		if p := progress[id]; p.Leader == ap.nodes.self && !p.NoCAKey && p.Disk == "" {
			_, err := ap.transferLeadership(id)
			return err
		}
	}
	return errors.New("no reachable voter has the CA key")
}

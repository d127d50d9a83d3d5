// This file lets a server that has lost its Raft data rejoin under its node ID.
//
// Such a server has forgotten its votes and the entries that it acknowledged, so as a voter it could
// help to elect a leader that lacks committed entries. It refuses all Raft connections until a
// leader has committed its removal. It is then added as a non-voter, like a new server.

package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

const (
	// rejoinFile exists in the server's directory until the server was removed from Raft.
	rejoinFile = "rejoin"
	// rejoinPath is where a server requests its own removal. The parameter is its epoch.
	rejoinPath       = "/v1/internal/rejoin"
	rejoinRetryDelay = time.Second
	// rejoinWarnAfter is the number of failed attempts before a warning.
	rejoinWarnAfter = 10
)

var errRejoining = errors.New("this server has lost its Raft data, and waits for the leader to remove it")

func mustRejoin(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, rejoinFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// rejoin requests this server's removal from Raft, if that is pending, until it succeeds or ctx is
// done.
func (s *Server) rejoin(ctx context.Context) {
	for attempt := 1; s.raftNode.rejoining.Load() && ctx.Err() == nil; attempt++ {
		err := s.requestRemoval(ctx)
		if err == nil {
			err = finishRejoin(s.config.Dir)
		}
		s.raftNode.rejoinErr.Store(&err)
		if err == nil {
			s.raftNode.rejoining.Store(false)
			s.logger.Info("the leader has removed this server from Raft; rejoining as a non-voter")
			return
		}
		if attempt == rejoinWarnAfter {
			s.logger.Warn("this server has lost its Raft data and cannot rejoin yet; see `cluster status`", "err", err)
		}
		timeutil.Sleep(ctx, rejoinRetryDelay)
	}
}

// RejoinError returns why this server, which has lost its Raft data, cannot rejoin. It is nil for
// any other server, and before the first attempt.
func (s *Server) RejoinError() error {
	if err := s.raftNode.rejoinErr.Load(); err != nil {
		return *err
	}
	return nil
}

// finishRejoin removes the rejoin file. It first removes the file that would let -bootstrap
// initialize the empty log; the state has another copy of that key.
func finishRejoin(dir string) error {
	for _, name := range []string{sealedCAKeyFile, rejoinFile} {
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, name)), atomicfile.SyncDir(dir)); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) requestRemoval(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	transport := s.config.Dialer.Transport()
	defer transport.CloseIdleConnections()
	progress, _ := QueryAllProgress(ctx, s.config.Dialer, s.recovery.otherServers(), s.Epoch())
	for id, p := range progress {
		if p.Leader != id {
			continue
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, fmt.Sprintf("%s%s?epoch=%d", link.URL(id), rejoinPath, s.Epoch()), nil)
		if err != nil {
			return err
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusNoContent {
			return fmt.Errorf("the leader returned %s: upgrade it if it runs an older version", response.Status)
		}
		return nil
	}
	return errNoLeader
}

// RejoinHandler returns the handler with which the leader removes the calling server from Raft, and
// adds it again as a non-voter. It must be served only to cluster members.
func (s *Server) RejoinHandler() (pattern string, handler http.Handler) {
	return "PUT " + rejoinPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var id cluster.ID
		if link.FromServer(r) {
			id, _, _ = pki.Identity(r.TLS.PeerCertificates[0])
		}
		if id.IsZero() || id == s.config.Identity.ID() || r.URL.Query().Get("epoch") != strconv.FormatUint(s.Epoch(), 10) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		for _, op := range []membershipOp{opRemove, opAdd} {
			// With a canceled context, applyChange would not report a failure.
			if err := s.autopilot.applyChange(context.WithoutCancel(r.Context()), membershipChange{op, raftPeer{id: id}}); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		wakeup.Send(s.autopilot.rejoined)
		w.WriteHeader(http.StatusNoContent)
	})
}

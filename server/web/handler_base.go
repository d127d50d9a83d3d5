// This file has what the handlers of all resources share.

package web

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/internal/notify"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// handlerBase gives handlers the server, authentication and the shared caches. A resource's handler
// type embeds it, and so cannot reach the handlers or the state of another resource.
type handlerBase struct {
	Config
	tokens        tokenCache
	conditions    conditionsCache
	variables     variableStore
	routeReader   routes.Reader
	leaderTimeout time.Duration // how long a request waits for a leader
}

// cachedResult returns the result of an earlier attempt of the request, if there was one. Handlers
// check it before validating, because the first attempt may itself have changed the state so that a
// retry would fail.
func (h *handlerBase) cachedResult(r *request) (state.Result, bool) {
	return h.Core.Snapshot().CachedResult(r.requestID(), time.Now().UnixNano())
}

// maxConflictAttempts is how often a write is attempted if concurrent changes conflict with it.
const maxConflictAttempts = 5

// retryOnConflict calls decide on the latest state, and again if it fails with CodeConflict.
func (h *handlerBase) retryOnConflict(decide func(*state.Snapshot) (writeResult, error)) (done writeResult, err error) {
	for range maxConflictAttempts {
		if done, err = decide(h.Core.Snapshot()); cluster.CodeOf(err) != cluster.CodeConflict {
			return done, err
		}
	}
	return done, err
}

// writeOnce is retryOnConflict for a write whose repetition is answered with only the first index.
func (h *handlerBase) writeOnce(r *request, write func(*state.Snapshot) (writeResult, error)) (writeResult, error) {
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		if result, repeated := h.cachedResult(r); repeated {
			return writeResult{index: result.Index}, nil
		}
		return write(sn)
	})
}

// swapOnce commits the swaps that decide returns for the newest state, once per request.
func (h *handlerBase) swapOnce(r *request, decide func(*state.Snapshot) ([]state.MetaSwap, error)) (writeResult, error) {
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		if result, repeated := h.cachedResult(r); repeated {
			return writeResult{noBody{}, result.Index}, nil
		}
		swaps, err := decide(sn)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID(), Swaps: swaps})
		return writeResult{noBody{}, result.Index}, err
	})
}

func (h *handlerBase) sealer() vars.Sealer { return h.variables.keys.Safe }

// requireOperator fails unless the caller may manage the named objects. Without authentication every
// local user and task has the routes' capability, but must not be able to silence alerts, to redirect
// backups, to open ports or to make the leader send requests.
func (h *handlerBase) requireOperator(r *request, objects string) error {
	if !acl.IsEnforced(h.Core.Snapshot()) && r.token == nil && r.run == nil && r.caller.Visitor.Standing != Operator {
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: only operators manage %s: "+
			"run the command as root or a member of the group cluster, or `cluster login` with a token", objects)
	}
	return nil
}

// operatorSealer returns the encryption for credentials, if the caller may manage the named objects.
func (h *handlerBase) operatorSealer(r *request, objects string) (notify.Sealer, error) {
	if err := h.requireOperator(r, objects); err != nil {
		return nil, err
	}
	sealer, ok := h.Core.(notify.Sealer)
	if !ok {
		return nil, errNoServer
	}
	return sealer, nil
}

func (h *handlerBase) callNodeAsServer(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error {
	return CallNode(ctx, h.ID, node, h.Reach, method, url, body, out)
}

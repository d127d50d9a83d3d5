// This file implements one-time tokens.

package web

import (
	"cmp"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// oneTimeTTL is how long a one-time token stays valid.
const oneTimeTTL = 10 * time.Minute

// createOneTimeToken creates a single-use substitute for the caller's token, so that the web UI can
// be opened without the real token in the URL. A retry creates another token, and the unused one
// expires.
func (a aclHandler) createOneTimeToken(r *request) (writeResult, error) {
	if r.token == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "create one-time token: the request has no ACL token")
	}
	secret, ends := newUUID(), a.Core.Time().Add(oneTimeTTL).UTC()
	swap, err := acl.PutOneTime(a.Core.Snapshot(), &acl.OneTime{Accessor: r.token.AccessorID, Ends: ends}, secret)
	if err != nil {
		return writeResult{}, err
	}
	result, err := a.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
	return writeResult{api.OneTimeAnswer{OneTimeToken: api.OneTimeToken{
		OneTimeSecretID: secret, AccessorID: r.token.AccessorID, ExpiresAt: ends, CreateIndex: result.Index, ModifyIndex: result.Index,
	}}, result.Index}, err
}

// exchangeOneTimeToken returns the ACL token for which a one-time token was created.
func (a aclHandler) exchangeOneTimeToken(r *request) (writeResult, error) {
	var req api.TradeRequest
	if err := r.decode("one-time token", &req); err != nil {
		return writeResult{}, err
	}
	denial := cluster.Errorf(cluster.CodeForbidden, "Permission denied: one-time token not found: it is valid for a single use within 10 minutes")
	find := func(sn *state.Snapshot) (*acl.OneTime, *acl.TokenRecord, error) {
		once, err := acl.OneTimeOf(sn, req.OneTimeSecretID)
		if err != nil || once == nil {
			return nil, nil, cmp.Or(err, denial)
		}
		token, err := acl.Token(sn, once.Accessor)
		if err != nil || token == nil || acl.IsExpired(&token.ACLToken, a.Core.Time()) || once.Traded != "" && once.Traded != r.requestID() {
			return nil, nil, cmp.Or(err, denial)
		}
		return once, token, nil
	}
	return a.applyChange(r, aclChange{
		prepare: func(sn *state.Snapshot) ([]state.MetaSwap, error) {
			once, _, err := find(sn)
			if err != nil {
				return nil, err
			}
			if now := a.Core.Time(); !now.Before(once.Ends) || timeutil.IsFromTheFuture(once.Ends, now) || once.Traded != "" {
				return nil, denial
			}
			once.Traded = r.requestID()
			swap, err := acl.PutOneTime(sn, once, req.OneTimeSecretID)
			return []state.MetaSwap{swap}, err
		},
		respond: func(sn *state.Snapshot) (any, error) {
			_, token, err := find(sn)
			if err != nil {
				return nil, err
			}
			full, err := a.withSecret(sn, token)
			return api.TradeAnswer{Token: full}, err
		},
	})
}

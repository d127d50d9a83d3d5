// This file implements login with an identity provider, by JWT or OIDC.

package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/signin"
	"github.com/cluster/cluster/server/state"
)

// loginHandler issues ACL tokens to users who authenticate with an identity provider. It runs only
// on the leader. Like ACL tokens, the provider's tokens expire by the cluster's time.
type loginHandler struct {
	aclHandler
	mu        sync.Mutex // guards providers
	providers map[string]*cachedProvider
}

// cachedProvider is the provider of an auth method as of the method's modify index.
type cachedProvider struct {
	*signin.Provider
	index uint64
	slots chan struct{} // holds one element per pending call
}

func (h *apiHandler) loginEndpoints() map[api.Route]endpoint {
	secrets, ok := h.Core.(sealer)
	if !ok {
		return nil
	}
	a := aclHandler{h, secrets}
	c := &loginHandler{aclHandler: a, providers: map[string]*cachedProvider{}}
	return map[api.Route]endpoint{
		api.ACLMethodsList:  {read: listAuthMethods},
		api.ACLMethodRead:   {read: readAuthMethod},
		api.ACLMethodCreate: {write: a.writeAuthMethod, audit: "write auth method"},
		api.ACLMethodWrite:  {write: a.writeAuthMethod, audit: "write auth method"},
		api.ACLMethodDelete: {write: a.deleteAuthMethod, audit: "delete auth method"},
		api.ACLRulesList:    {read: listBindingRules},
		api.ACLRuleRead:     {read: readBindingRule},
		api.ACLRuleCreate:   {write: a.writeBindingRule, audit: "write binding rule"},
		api.ACLRuleWrite:    {write: a.writeBindingRule, audit: "write binding rule"},
		api.ACLRuleDelete:   {write: a.deleteBindingRule, audit: "delete binding rule"},
		api.ACLLogin:        {write: c.login, audit: "sign in"},
		api.ACLAuthURL:      {write: c.authURL, unaudited: true},
		api.ACLCompleteAuth: {write: c.completeAuth, audit: "sign in"},
	}
}

// providerTimeout limits a call to an identity provider. maxPendingLogins limits concurrent calls
// per auth method, which pile up only if the provider does not respond.
const providerTimeout, maxPendingLogins = 20 * time.Second, 256

// call runs a query against the provider on behalf of r. An unavailable provider becomes a 502
// without an error code, so that the request is not retried like one that lost its leader.
func (p *cachedProvider) call(r *request, query func(context.Context) error) error {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	default:
		return &statusError{http.StatusTooManyRequests, cluster.Errorf(cluster.CodeRejected,
			"%d other logins are waiting for this auth method's provider, which is not responding: check the provider, and try again in a minute", maxPendingLogins)}
	}
	ctx, cancel := context.WithTimeout(r.Context(), providerTimeout)
	defer cancel()
	err := query(ctx)
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return &statusError{http.StatusBadGateway, errors.New(err.Error())}
	}
	return err
}

// findMethod returns the auth method with the given name and type, and its provider. An empty name
// selects the default method.
func (l *loginHandler) findMethod(name, kind string) (*cluster.ACLAuthMethod, *cachedProvider, error) {
	sn := l.Core.Snapshot()
	record, err := acl.Method(sn, name)
	if name == "" {
		record, err = defaultAuthMethod(sn, kind)
	}
	switch {
	case err != nil:
		return nil, nil, err
	case record == nil && name == "":
		return nil, nil, cluster.Errorf(cluster.CodeNotFound, "no default auth method of type %s: specify one", kind)
	case record == nil:
		return nil, nil, cluster.Errorf(cluster.CodeNotFound, "ACL auth-method %.128q not found: GET %s lists them", name, api.ACLMethodsList.Path)
	case record.Type != kind:
		return nil, nil, cluster.Errorf(cluster.CodeInvalid, "auth method %q is of type %s, not %s", record.Name, record.Type, kind)
	}
	provider, err := l.provider(record)
	return &record.ACLAuthMethod, provider, err
}

func (l *loginHandler) provider(record *acl.MethodRecord) (*cachedProvider, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.providers[record.Name]; known != nil && known.index == record.ModifyIndex {
		return known, nil
	}
	secrets, err := l.decryptMethodSecrets(record)
	if err != nil {
		return nil, err
	}
	full, _ := swapSecrets(record.ACLAuthMethod, secrets)
	provider, err := signin.New(&full)
	if err != nil {
		return nil, err
	}
	l.providers[record.Name] = &cachedProvider{provider, record.ModifyIndex, make(chan struct{}, maxPendingLogins)}
	return l.providers[record.Name], nil
}

// login exchanges a provider's JWT for an ACL token.
func (l *loginHandler) login(r *request) (writeResult, error) {
	var req api.LoginRequest
	if err := r.decode("login", &req); err != nil {
		return writeResult{}, err
	}
	if req.LoginToken == "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "missing login token")
	}
	m, provider, err := l.findMethod(req.AuthMethodName, cluster.ACLMethodJWT)
	if err != nil {
		return writeResult{}, err
	}
	var claims acl.Claims
	err = provider.call(r, func(ctx context.Context) (err error) {
		claims, err = provider.Verify(ctx, req.LoginToken)
		return err
	})
	if err != nil {
		return writeResult{}, err
	}
	return l.issueToken(r, m, claims, nil)
}

// issueToken creates an ACL token for claims that the provider has signed. See storeToken for
// extraSwaps.
func (l *loginHandler) issueToken(r *request, m *cluster.ACLAuthMethod, claims acl.Claims, extraSwaps func(*state.Snapshot, string) ([]state.MetaSwap, error)) (writeResult, error) {
	refuse := func(err error) (writeResult, error) {
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "log in with auth method %q: %w", m.Name, err)
	}
	if err := acl.CheckClaims(m, claims, l.Core.Time()); err != nil {
		return refuse(err)
	}
	identity, err := acl.Identify(m.Config, claims)
	if err != nil {
		return refuse(err)
	}
	if m.Config.VerboseLogging {
		l.Logger.Debug("login attempt", "method", m.Name, "why", identity)
	}
	t, err := acl.Bind(l.Core.Snapshot(), m, identity)
	if err != nil {
		return refuse(err)
	}
	t.AccessorID, t.Name = newUUID(), t.Name[:min(len(t.Name), maxTokenName)]
	if r.audit != nil {
		r.audit.Who, r.audit.Accessor, r.audit.Object = fmt.Sprintf("token %q", t.Name), t.AccessorID, m.Name
	}
	return l.storeToken(r, t, func(sn *state.Snapshot, accessor string) (swaps []state.MetaSwap, err error) {
		if now, err := acl.Bind(sn, m, identity); err != nil || now.Type != t.Type || !slices.Equal(now.Policies, t.Policies) { // a concurrent login can pin a rule
			_, err = refuse(cmp.Or(err, cluster.Errorf(cluster.CodeConflict, "its binding rules have just changed: try again")))
			return nil, err
		}
		if extraSwaps != nil {
			if swaps, err = extraSwaps(sn, accessor); err != nil {
				return nil, err
			}
		}
		pins, err := acl.PinProjectID(sn, m.Name, identity)
		return append(swaps, pins...), err
	})
}

// oidcLoginTimeout is how long a user may take to log in with a browser.
const oidcLoginTimeout = 10 * time.Minute

// oidcStateSize covers the login's expiry time and a random secret that only servers can read.
const oidcStateSize = 8 + 16

// oidcStatePurpose binds an encrypted OIDC state to the method, redirect URI and nonce that started
// the login.
func oidcStatePurpose(m *cluster.ACLAuthMethod, redirect, nonce string) string {
	return fmt.Sprintf("sign in with auth method %q, back to %q, nonce %q", m.Name, redirect, nonce)
}

func (l *loginHandler) newAttempt(redirect, nonce, sealed string, plain []byte) signin.Attempt {
	verifier := sha256.Sum256(plain)
	return signin.Attempt{At: l.Core.Time(), RedirectURI: redirect, Nonce: nonce, State: sealed, Verifier: base64.RawURLEncoding.EncodeToString(verifier[:])}
}

// authURL starts an OIDC login. Servers store nothing: everything is encrypted in the state
// parameter, so any leader can complete the login.
func (l *loginHandler) authURL(r *request) (writeResult, error) {
	var req api.AuthURLRequest
	if err := r.decode("request", &req); err != nil {
		return writeResult{}, err
	}
	if req.RedirectURI == "" || req.ClientNonce == "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "missing redirect URI or client nonce")
	}
	m, provider, err := l.findMethod(req.AuthMethodName, cluster.ACLMethodOIDC)
	if err != nil {
		return writeResult{}, err
	}
	if !slices.ContainsFunc(m.Config.AllowedRedirectURIs, func(allowed string) bool { return redirectAllowed(allowed, req.RedirectURI) }) {
		return writeResult{}, cluster.Errorf(cluster.CodeForbidden, "auth method %q does not allow redirect URI %.200q: AllowedRedirectURIs is %q", m.Name, req.RedirectURI, m.Config.AllowedRedirectURIs)
	}
	plain := binary.BigEndian.AppendUint64(nil, uint64(l.Core.Time().Add(oidcLoginTimeout).Unix()))
	plain = append(plain, make([]byte, oidcStateSize-len(plain))...)
	rand.Read(plain[8:])
	sealed, err := l.sealer.SealSecret(oidcStatePurpose(m, req.RedirectURI, req.ClientNonce), plain)
	if err != nil {
		return writeResult{}, err
	}
	var response api.AuthURLResponse
	err = provider.call(r, func(ctx context.Context) (err error) {
		response.AuthURL, err = provider.Address(ctx, l.newAttempt(req.RedirectURI, req.ClientNonce, base64.RawURLEncoding.EncodeToString(sealed), plain))
		return err
	})
	return writeResult{value: response}, err
}

// redirectAllowed reports whether the allowed URI permits the requested one. Loopback URIs match on
// any port (RFC 8252), because clients pick a free one.
func redirectAllowed(allowed, requested string) bool {
	a, err := url.Parse(allowed)
	b, askedErr := url.Parse(requested)
	if err != nil || askedErr != nil || a.Scheme != "http" || !isLoopbackHost(a.Host) || a.Hostname() != b.Hostname() {
		return allowed == requested
	}
	a.Host, b.Host = "", ""
	return a.String() == b.String()
}

// completeAuth finishes an OIDC login and issues a token. Each login can be completed once.
func (l *loginHandler) completeAuth(r *request) (writeResult, error) {
	var req api.CompleteAuthRequest
	if err := r.decode("request", &req); err != nil {
		return writeResult{}, err
	}
	if req.State == "" || req.Code == "" || req.ClientNonce == "" || req.RedirectURI == "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "missing state, code, client nonce or redirect URI")
	}
	if _, before := l.cachedResult(r); before { // the provider accepts a code only once
		return l.storeToken(r, cluster.ACLToken{}, nil)
	}
	m, provider, err := l.findMethod(req.AuthMethodName, cluster.ACLMethodOIDC)
	if err != nil {
		return writeResult{}, err
	}
	now := l.Core.Time()
	plain, until, err := l.decryptState(m, &req, now)
	if err != nil {
		return writeResult{}, err
	}
	once := func(sn *state.Snapshot, _ string) ([]state.MetaSwap, error) {
		if before, err := acl.OneTimeOf(sn, req.State); err != nil || before != nil {
			return nil, cmp.Or(err, cluster.Errorf(cluster.CodeForbidden, "this login was already completed: start again"))
		}
		swap, err := acl.PutOneTime(sn, &acl.OneTime{Ends: until, Traded: "by signing in"}, req.State)
		return []state.MetaSwap{swap}, err
	}
	if _, err := once(l.Core.Snapshot(), ""); err != nil {
		return writeResult{}, err
	}
	var claims acl.Claims
	err = provider.call(r, func(ctx context.Context) (err error) {
		claims, err = provider.Complete(ctx, l.newAttempt(req.RedirectURI, req.ClientNonce, req.State, plain), req.Code, req.Iss)
		return err
	})
	if err != nil {
		return writeResult{}, err
	}
	return l.issueToken(r, m, claims, once)
}

// decryptState returns the state that authURL encrypted, and its expiry time.
func (l *loginHandler) decryptState(m *cluster.ACLAuthMethod, req *api.CompleteAuthRequest, now time.Time) (plain []byte, until time.Time, err error) {
	sealed, err := base64.RawURLEncoding.DecodeString(req.State)
	if err == nil {
		plain, err = l.sealer.OpenSecret(oidcStatePurpose(m, req.RedirectURI, req.ClientNonce), sealed)
	}
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return nil, until, err
	}
	if err != nil || len(plain) != oidcStateSize {
		return nil, until, cluster.Errorf(cluster.CodeForbidden, "this login was not started here, or used a different nonce or redirect URI: start again")
	}
	until = time.Unix(int64(binary.BigEndian.Uint64(plain)), 0)
	if now.After(until) || until.Sub(now) > oidcLoginTimeout {
		return nil, until, cluster.Errorf(cluster.CodeForbidden, "this login timed out after %s: start again", oidcLoginTimeout)
	}
	return plain, until, nil
}

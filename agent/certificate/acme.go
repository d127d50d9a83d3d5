// This file implements ACME orders: the account, the challenges and the issuance of the
// certificate.

package certificate

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

const (
	// orderTimeout limits an order. dnsOrderTimeout applies to dns-01, which waits for the hook and
	// for DNS propagation.
	orderTimeout, dnsOrderTimeout = 3 * time.Minute, 15 * time.Minute
	// propagationDelay is the time allowed for a tls-alpn-01 response to reach every ingress.
	// http-01 needs no delay, because the ingress waits for unknown tokens.
	propagationDelay = 500 * time.Millisecond
	// unresolvedTimeout is how long to wait for a name to resolve before ordering anyway. This host
	// may use different DNS servers than the CA.
	unresolvedTimeout = 10 * time.Minute
	// unresolvedPollInterval is the interval between lookups during that wait.
	unresolvedPollInterval = 30 * time.Second
)

// order orders a certificate for the name, unless another node is already doing so. It stores the
// outcome in the name's record.
func (m *Manager) order(ctx context.Context, w certRequest) {
	c := m.newRecordWriter(w.name, w.observed)
	if w.observed != nil && w.observed.isRetracted() {
		m.postponeOnError(w.name, c.update(ctx, nil, func(f *certState) {
			f.Idle = false
			if f.Chain != "" {
				f.setStatus(w, "", renewalTime(w.name, &cachedRecord{certState: *f}).UTC().Truncate(time.Second))
			}
		}))
		return
	}
	now := time.Now()
	var found preflightResult
	if !m.allowsChallenge(challengeDNS) {
		found = m.preflight(ctx, w.name)
	}
	if absent := c.state.Absent; found.absent && !c.state.Asked && (absent.IsZero() || now.Sub(absent) < unresolvedTimeout || now.Before(c.state.Next)) {
		if absent.IsZero() {
			m.postponeOnError(w.name, c.update(ctx, nil, func(f *certState) {
				f.Absent = now
				f.setStatus(w, found.problem, now.Add(unresolvedTimeout))
			}))
		}
		m.postpone(w.name, unresolvedPollInterval)
		return
	}
	err := c.update(ctx, nil, func(f *certState) {
		f.Claim, f.Asked, f.Answers = m.Node, false, nil
		f.Orders = append(slices.DeleteFunc(f.Orders, func(at int64) bool { return now.Sub(time.Unix(at, 0)) > week }), now.Unix())
		if !found.absent {
			f.Absent = time.Time{}
		}
		f.setStatus(w, found.problem, time.Time{})
	})
	if m.postponeOnError(w.name, err); err != nil {
		return
	}
	m.Logger.Info("ordering certificate", "name", w.name)
	if found.problem != "" {
		m.Logger.Warn("DNS check found a problem; the ACME order may fail", "name", w.name, "why", found.problem)
	}

	limit := orderTimeout
	if m.allowsChallenge(challengeDNS) {
		limit = dnsOrderTimeout
	}
	work, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var renewer sync.WaitGroup
	renewer.Go(func() { c.renewLease(work, cancel) })
	got, err := m.obtain(work, c, w)
	cancel()
	renewer.Wait()
	if ctx.Err() != nil {
		return // another node, or this one after a restart, takes over
	}
	m.recordOrderResult(ctx, c, w, got, found, err)
}

// retract records that the certificate is no longer ordered or renewed, because the settings
// provide no issuer for it.
func (m *Manager) retract(ctx context.Context, w certRequest) {
	now := time.Now()
	m.postponeOnError(w.name, m.newRecordWriter(w.name, w.observed).update(ctx, nil, func(f *certState) {
		f.Claim, f.Asked, f.Answers = "", false, nil
		if f.Idle = f.shouldHide(w.reason, now); !f.Idle {
			f.setStatus(w, w.reason, time.Time{})
		}
	}))
}

// recordOrderResult stores the certificate, or the failure and its backoff.
func (m *Manager) recordOrderResult(ctx context.Context, c *recordWriter, w certRequest, got *parsedCert, found preflightResult, err error) {
	edit := func(f *certState) {
		f.clearOrder()
		f.setCertificate(got, w)
	}
	var secret []byte
	if err == nil {
		secret = got.key
		m.Logger.Info("certificate issued", "name", w.name, "until", got.leaf.NotAfter)
	} else {
		failure := classifyError(err, w, m.ACME)
		if found.problem != "" && !failure.transient {
			failure.text += "; " + found.problem
		}
		wait := max(orderBackoff(c.state.Vain+1, failure.transient, mathrand.Float64()), failure.retryAfter)
		until := time.Now().Add(wait).UTC().Truncate(time.Second)
		m.Logger.Warn("certificate order failed; any existing certificate is still served", "name", w.name, "err", failure.text, "until", until)
		if failure.accountWide {
			m.backOffAccount(ctx, until)
		}
		edit = func(f *certState) {
			f.Claim, f.Answers, f.Vain, f.Next, f.Barred = "", nil, f.Vain+1, until, time.Time{}
			if failure.retryAfter > 0 {
				f.Barred = until
			}
			f.setStatus(w, failure.text, until)
		}
	}
	// Retry, so that an issued certificate is not lost during a leader election.
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, 10*time.Second) {
		if err := c.update(ctx, secret, edit); err == nil || cluster.CodeOf(err) == cluster.CodeConflict && secret == nil {
			return
		} else if cluster.CodeOf(err) == cluster.CodeConflict {
			waitCtx, stop := context.WithTimeout(ctx, leaseTimeout)
			m.waitForChange(waitCtx, c.key, c.index)
			stop()
			c = m.newRecordWriter(w.name, m.lookupRecord(c.key))
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// postponeOnError postpones the name briefly if writing its record failed.
func (m *Manager) postponeOnError(name string, err error) {
	switch {
	case err == nil:
	case cluster.CodeOf(err) == cluster.CodeConflict: // another node wrote first; its record arrives soon
		m.postpone(name, time.Second)
	default:
		m.Logger.Debug("certificate order is waiting for the servers", "name", name, "err", err)
		m.postpone(name, 5*time.Second+mathrand.N(5*time.Second))
	}
}

// setStatus updates the user-visible status.
func (s *certState) setStatus(w certRequest, problem string, next time.Time) {
	status := s.mutableStatus()
	if s.Chain == "" {
		status.Names, status.Source, status.From = []string{w.name}, w.source, w.issuer
	}
	status.Trouble, status.Next = problem, next
}

// clearOrder resets the lease, challenge and backoff state after a certificate is issued.
func (s *certState) clearOrder() {
	s.Claim, s.Asked, s.Answers, s.Vain, s.Next, s.Barred, s.Absent = "", false, nil, 0, time.Time{}, time.Time{}, time.Time{}
}

// setCertificate replaces the certificate and schedules its renewal.
func (s *certState) setCertificate(got *parsedCert, w certRequest) {
	s.Chain, s.Idle = string(got.chain), false
	*s.mutableStatus() = cluster.CertificateStatus{Names: got.names, Source: w.source, From: w.issuer, Begins: got.leaf.NotBefore.UTC(), Ends: got.leaf.NotAfter.UTC()}
	rec := cachedRecord{certState: *s}
	s.Status[0].Next = renewalTime(w.name, &rec).UTC().Truncate(time.Second)
}

// cachedClient holds the ACME client for the account that all ingress nodes share.
type cachedClient struct {
	mu   sync.Mutex // held while the client is created
	acme *acme.Client
}

// accountKey returns the record key of the ACME account. Each CA and external account has its own.
func (m *Manager) accountKey() string {
	if m.ACME == nil {
		return accountPrefix
	}
	digest := sha256.Sum256([]byte(m.ACME.Authority + "\n" + m.ACME.KeyID))
	return accountPrefix + hex.EncodeToString(digest[:8])
}

// acmeClient returns the ACME client, and registers the account on first use.
func (m *Manager) acmeClient(ctx context.Context) (*acme.Client, error) {
	m.client.mu.Lock()
	defer m.client.mu.Unlock()
	if m.client.acme != nil {
		return m.client.acme, nil
	}
	key, err := m.accountSigner(ctx)
	if err != nil {
		return nil, err
	}
	transport, err := m.transport()
	if err != nil {
		return nil, err
	}
	c := &acme.Client{Key: key, DirectoryURL: m.ACME.Authority, HTTPClient: &http.Client{Transport: transport, Timeout: time.Minute}, UserAgent: "cluster",
		RetryBackoff: func(n int, _ *http.Request, resp *http.Response) time.Duration {
			if resp.StatusCode == http.StatusBadRequest && n < 5 { // probably a stale nonce
				return time.Duration(n) * 10 * time.Millisecond
			}
			return -1 // no retry here: the name's record holds the backoff
		}}
	account := &acme.Account{}
	if m.ACME.Email != "" {
		account.Contact = []string{"mailto:" + strings.TrimPrefix(m.ACME.Email, "mailto:")}
	}
	if m.ACME.KeyID != "" {
		secret, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(strings.NewReplacer("+", "-", "/", "_").Replace(m.ACME.HMAC), "="))
		if err != nil {
			return nil, &operatorError{"hmac in the acme block is not valid base64: copy it from the CA again"}
		}
		account.ExternalAccountBinding = &acme.ExternalAccountBinding{KID: m.ACME.KeyID, Key: secret}
	}
	if _, err := c.Register(ctx, account, acme.AcceptTOS); err != nil && !errors.Is(err, acme.ErrAccountAlreadyExists) {
		return nil, &accountError{err}
	}
	m.client.acme = c
	return c, nil
}

// resetACMEClient makes the next call of acmeClient register the account again.
func (m *Manager) resetACMEClient() {
	m.client.mu.Lock()
	defer m.client.mu.Unlock()
	m.client.acme = nil
}

// accountSigner returns the account's private key. The first ingress that needs it creates it.
func (m *Manager) accountSigner(ctx context.Context) (crypto.Signer, error) {
	key := m.accountKey()
	cached := m.lookupRecord(key)
	if cached == nil || len(cached.Secret) == 0 {
		private, text, err := newKey()
		if err != nil {
			return nil, err
		}
		record := cluster.CertificateRecord{Key: key, Text: []byte("{}"), Secret: text}
		if cached != nil { // the stored key can no longer be decrypted
			record.Index = cached.Index
		}
		if _, err = m.write(ctx, record); err == nil {
			return private, nil
		}
		if cluster.CodeOf(err) != cluster.CodeConflict {
			return nil, err
		}
		waitCtx, cancel := context.WithTimeout(ctx, leaseTimeout)
		defer cancel()
		if cached, err = m.waitForChange(waitCtx, key, record.Index); err != nil {
			return nil, fmt.Errorf("read ACME account: %w", err)
		}
	}
	block, _ := pem.Decode(cached.Secret)
	if block == nil {
		return nil, errors.New("read ACME account: the key is not in PEM format")
	}
	return parseKey(block.Bytes)
}

// backOffAccount makes all ingress nodes stop ordering from the CA until the given time.
func (m *Manager) backOffAccount(ctx context.Context, until time.Time) {
	cached := m.lookupRecord(m.accountKey())
	if cached == nil {
		return
	}
	text, err := marshalState(&certState{Next: until})
	if err == nil {
		_, err = m.write(ctx, cluster.CertificateRecord{Key: cached.Key, Index: cached.Index, Text: text, Secret: cached.Secret})
	}
	if err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
		m.Logger.Debug("cannot share the ACME backoff with other ingress nodes", "err", err)
	}
}

// transport returns the HTTP transport for requests to the CA.
func (m *Manager) transport() (http.RoundTripper, error) {
	if m.Transport != nil {
		return m.Transport, nil
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	if m.ACME.AuthorityCA == "" {
		return t, nil
	}
	text, err := os.ReadFile(m.ACME.AuthorityCA)
	if err != nil {
		return nil, &operatorError{fmt.Sprintf("cannot read authority_ca: %v", err)}
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, &operatorError{fmt.Sprintf("authority_ca file %s contains no PEM certificate", m.ACME.AuthorityCA)}
	}
	t.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
	return t, nil
}

func newKey() (crypto.Signer, []byte, error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	return private, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// obtain runs the ACME protocol for one name and returns the certificate.
func (m *Manager) obtain(ctx context.Context, c *recordWriter, w certRequest) (*parsedCert, error) {
	client, err := m.acmeClient(ctx)
	if err != nil {
		return nil, err
	}
	order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(w.name))
	if isProblem(err, "accountDoesNotExist") { // the CA has lost the account
		m.resetACMEClient()
		if client, err = m.acmeClient(ctx); err == nil {
			order, err = client.AuthorizeOrder(ctx, acme.DomainIDs(w.name))
		}
	}
	if err != nil {
		return nil, err
	}
	for _, url := range order.AuthzURLs {
		if err := m.authorize(ctx, client, c, w, url); err != nil {
			return nil, err
		}
	}
	orderURL := order.URI // later responses may omit it
	if order, err = client.WaitOrder(ctx, orderURL); err != nil {
		return nil, err
	}
	private, key, err := newKey()
	if err != nil {
		return nil, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{w.name}}, private)
	if err != nil {
		return nil, fmt.Errorf("create certificate signing request: %w", err)
	}
	chain, _, err := client.CreateOrderCert(ctx, order.FinalizeURL, request, true)
	if err != nil { // the ACME client loses track of an order that is still processing
		if order, waitErr := client.WaitOrder(ctx, orderURL); waitErr == nil && order.CertURL != "" {
			chain, err = client.FetchCert(ctx, order.CertURL, true)
		}
	}
	if err != nil {
		return nil, err
	}
	var text []byte
	for _, der := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	got, err := parsePEM(text, key)
	if err == nil && !isCovered(w.name, []route.Certificate{{Names: got.names}}) {
		err = fmt.Errorf("the CA issued a certificate for %s instead", strings.Join(got.names, ", "))
	}
	return got, err
}

// authorize completes one authorization by responding to a challenge.
func (m *Manager) authorize(ctx context.Context, client *acme.Client, c *recordWriter, w certRequest, url string) error {
	authz, err := client.GetAuthorization(ctx, url)
	if err != nil || authz.Status == acme.StatusValid {
		return err
	}
	challenge := m.chooseChallenge(authz.Challenges, strings.HasPrefix(w.name, "*."), w.observed)
	if challenge == nil {
		return &operatorError{"the CA offers no challenge that the acme block allows: remove challenge from the block, or set hook for dns-01"}
	}
	response := challengeResponse{Kind: challenge.Type, Token: challenge.Token}
	switch challenge.Type {
	case challengeHTTP:
		if response.Answer, err = client.HTTP01ChallengeResponse(challenge.Token); err != nil {
			return err
		}
	case challengeDNS:
		value, err := client.DNS01ChallengeRecord(challenge.Token)
		if err != nil {
			return err
		}
		defer m.cleanupTXT(context.WithoutCancel(ctx), w.name, value)
		if err := m.presentTXT(ctx, w.name, value); err != nil {
			return err
		}
	}
	if challenge.Type != challengeDNS {
		if err := c.update(ctx, nil, func(f *certState) { f.Answers = append(slices.Clip(f.Answers), response) }); err != nil {
			return fmt.Errorf("share the challenge response: %w", err)
		}
	}
	if challenge.Type == challengeTLSALPN {
		select {
		case <-time.After(propagationDelay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if _, err := client.Accept(ctx, challenge); err != nil {
		return err
	}
	_, err = client.WaitAuthorization(ctx, authz.URI)
	return err
}

// chooseChallenge returns the challenge to respond to, or nil if none is allowed. It alternates
// between http-01 and tls-alpn-01 after each failed order, because one port may be blocked.
func (m *Manager) chooseChallenge(offered []*acme.Challenge, wildcard bool, before *cachedRecord) *acme.Challenge {
	kinds := []string{challengeHTTP, challengeTLSALPN}
	if before != nil && before.Vain%2 == 1 {
		slices.Reverse(kinds)
	}
	if wildcard || m.allowsChallenge(challengeDNS) {
		kinds = []string{challengeDNS}
	}
	for _, kind := range kinds {
		i := slices.IndexFunc(offered, func(c *acme.Challenge) bool { return c.Type == kind })
		if i >= 0 && m.allowsChallenge(kind) {
			return offered[i]
		}
	}
	return nil
}

// challengeCertLocked returns the certificate for a tls-alpn-01 challenge.
func (m *Manager) challengeCertLocked(name, token string) (route.Certificate, bool) {
	if challengeCert, ok := m.challengeCerts[token]; ok {
		return challengeCert, true
	}
	account := m.records[m.accountKey()]
	if account == nil {
		return route.Certificate{}, false
	}
	block, _ := pem.Decode(account.Secret)
	if block == nil {
		return route.Certificate{}, false
	}
	signer, err := parseKey(block.Bytes)
	if err != nil {
		return route.Certificate{}, false
	}
	private, key, err := newKey()
	if err != nil {
		return route.Certificate{}, false
	}
	pair, err := (&acme.Client{Key: signer}).TLSALPN01ChallengeCert(token, name, acme.WithKey(private))
	if err != nil {
		return route.Certificate{}, false
	}
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})
	return route.Certificate{Names: []string{name}, Chain: chain, Key: key, Source: route.SourceACME, Answers: true}, true
}

// This file runs the ACME protocol for one order: the challenges and the issuance of the
// certificate.

package certificate

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/crypto/acme"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/timeutil"
)

// orderAttempt is one attempt to get a certificate. Its fields also explain a failure.
type orderAttempt struct {
	manager *Manager
	record  *recordWriter
	request certRequest
	client  *acme.Client

	counted    bool   // the CA was asked to validate or to issue, which its rate limits count
	txtName    string // the TXT record of a dns-01 challenge; "" for other challenges
	dnsProblem string // what this node's own lookups found wrong
}

// obtain runs the ACME protocol and returns the certificate.
func (a *orderAttempt) obtain(ctx context.Context) (*parsedCert, error) {
	order, err := a.createOrder(ctx)
	if isProblem(err, "accountDoesNotExist") { // the CA has lost the account
		a.manager.resetACMEClient()
		order, err = a.createOrder(ctx)
	}
	if err != nil {
		return nil, err
	}
	for _, url := range order.Authorizations {
		if err := a.authorize(ctx, url); err != nil {
			return nil, err
		}
	}
	return a.finalize(ctx, order)
}

// shortLivedProfile is the only profile for which Let's Encrypt accepts IP addresses.
const shortLivedProfile = "shortlived"

// createOrder creates the order at the CA.
func (a *orderAttempt) createOrder(ctx context.Context) (_ *createdOrder, err error) {
	if a.client, err = a.manager.acmeClient(ctx); err != nil {
		return nil, err
	}
	w := a.request
	dir, err := fetchDirectory(ctx, a.client.HTTPClient, w.issuer)
	if err != nil {
		return nil, err
	}
	request := orderRequest{Identifiers: []orderIdentifier{{"dns", w.name}}, Profile: a.manager.ACME.Profile}
	if isAddress(w.name) {
		request.Identifiers[0].Type = "ip"
		if _, offered := dir.Meta.Profiles[shortLivedProfile]; offered {
			request.Profile = shortLivedProfile
		}
	}
	if _, offered := dir.Meta.Profiles[request.Profile]; request.Profile != "" && !offered {
		return nil, &operatorError{fmt.Sprintf("the CA has no profile %q, only %q: correct or remove profile in the acme block", request.Profile, slices.Sorted(maps.Keys(dir.Meta.Profiles)))}
	}
	if dir.RenewalInfo != "" && w.observed != nil && w.observed.currentStatus().From == w.issuer {
		request.Replaces = renewalID(w.observed.Chain)
	}
	order, err := postOrder(ctx, a.client, dir, request)
	if request.Replaces != "" && mayRejectReplacement(err) {
		request.Replaces = ""
		return postOrder(ctx, a.client, dir, request)
	}
	return order, err
}

// finalize requests the certificate of an authorized order, and downloads it.
func (a *orderAttempt) finalize(ctx context.Context, order *createdOrder) (*parsedCert, error) {
	name := a.request.name
	private, key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.CertificateRequest{DNSNames: []string{name}}
	if isAddress(name) {
		template = &x509.CertificateRequest{IPAddresses: []net.IP{net.ParseIP(name)}}
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, template, private)
	if err != nil {
		return nil, fmt.Errorf("create certificate signing request: %w", err)
	}
	var chain [][]byte
	err = retryOutage(ctx, func() error {
		current, err := a.client.WaitOrder(ctx, order.url)
		if err != nil {
			return err
		}
		if current.CertURL == "" {
			a.counted = true
			if chain, _, err = a.client.CreateOrderCert(ctx, order.Finalize, request, true); err == nil || isThrottled(err) {
				return err
			}
			var waitErr error // the ACME client loses track of an order that is still processing
			current, waitErr = a.client.WaitOrder(ctx, order.url)
			if _, outage := outageDelay(waitErr, time.Now()); outage {
				return waitErr
			}
			if waitErr != nil || current.CertURL == "" {
				return err
			}
		}
		chain, err = a.client.FetchCert(ctx, current.CertURL, true)
		return err
	})
	if err != nil {
		return nil, err
	}
	var text []byte
	for _, der := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	got, err := parsePEM(text, key)
	if err == nil && !isCovered(name, []route.Certificate{{Names: got.names}}) {
		err = fmt.Errorf("the CA issued a certificate for %s instead", strings.Join(got.names, ", "))
	}
	return got, err
}

// authorize completes one authorization by responding to a challenge.
func (a *orderAttempt) authorize(ctx context.Context, url string) error {
	var authz *acme.Authorization
	err := retryOutage(ctx, func() (err error) {
		authz, err = a.client.GetAuthorization(ctx, url)
		return err
	})
	if err != nil || authz.Status == acme.StatusValid {
		return err
	}
	challenge := a.manager.chooseChallenge(authz.Challenges, a.request)
	if challenge == nil {
		return &operatorError{"the CA offers no challenge that the acme block allows: remove challenge from the block, or set hook for dns-01"}
	}
	if challenge.Type != challengeDNS {
		if err := a.shareResponse(ctx, challenge); err != nil {
			return err
		}
		return a.validate(ctx, url, challenge)
	}
	value, err := a.client.DNS01ChallengeRecord(challenge.Token)
	if err != nil {
		return err
	}
	return a.withTXTRecord(ctx, value, func() error { return a.validate(ctx, url, challenge) })
}

// shareResponse makes all ingress nodes respond to an http-01 or tls-alpn-01 challenge.
func (a *orderAttempt) shareResponse(ctx context.Context, challenge *acme.Challenge) (err error) {
	response := challengeResponse{Kind: challenge.Type, Token: challenge.Token}
	if challenge.Type == challengeHTTP {
		if response.Answer, err = a.client.HTTP01ChallengeResponse(challenge.Token); err != nil {
			return err
		}
	}
	if err := a.record.update(ctx, nil, func(f *certState) { f.Answers = append(slices.Clip(f.Answers), response) }); err != nil {
		return fmt.Errorf("share the challenge response: %w", err)
	}
	if challenge.Type == challengeTLSALPN {
		timeutil.Sleep(ctx, propagationDelay)
		return ctx.Err()
	}
	return nil
}

// validate asks the CA to validate the challenge, and waits for the result.
func (a *orderAttempt) validate(ctx context.Context, authzURL string, challenge *acme.Challenge) error {
	a.counted = true
	sent := false
	err := retryOutage(ctx, func() error {
		if sent { // only the response may have been lost, and some CAs reject a repetition
			if current, err := a.client.GetChallenge(ctx, challenge.URI); err != nil || current.Status != acme.StatusPending {
				return err
			}
		}
		sent = true
		_, err := a.client.Accept(ctx, challenge)
		return err
	})
	if err != nil {
		return err
	}
	return retryOutage(ctx, func() error {
		_, err := a.client.WaitAuthorization(ctx, authzURL)
		return err
	})
}

// outageBackoff is the delay between attempts while the CA is unavailable.
var outageBackoff = timeutil.Backoff{Min: time.Second, Max: 30 * time.Second}

// retryOutage repeats a step of an order while the CA is unavailable, as often as its Retry-After
// allows. It returns the step's error if the next attempt would be after ctx's deadline.
func retryOutage(ctx context.Context, step func() error) error {
	for backoff := outageBackoff.Min; ; backoff = outageBackoff.Next(backoff) {
		err := step()
		requested, retry := outageDelay(err, time.Now())
		wait := max(backoff, requested)
		if deadline, ok := ctx.Deadline(); !retry || ok && time.Until(deadline) <= wait || !timeutil.Sleep(ctx, wait) {
			return err
		}
	}
}

// chooseChallenge returns the challenge to respond to, or nil if none is allowed. It alternates
// between http-01 and tls-alpn-01 after each refused order, because one port may be blocked.
func (m *Manager) chooseChallenge(offered []*acme.Challenge, w certRequest) *acme.Challenge {
	kinds := []string{challengeHTTP, challengeTLSALPN}
	switch {
	case m.usesDNS01(w.name):
		kinds = []string{challengeDNS}
	case m.ACME.Challenge != "":
		kinds = []string{m.ACME.Challenge}
	case w.observed != nil && w.observed.Failures%2 == 1:
		slices.Reverse(kinds)
	}
	for _, kind := range kinds {
		if i := slices.IndexFunc(offered, func(c *acme.Challenge) bool { return c.Type == kind }); i >= 0 {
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
	if isAddress(name) { // the CA sends the reverse DNS name as the server name (RFC 8738)
		reverse, _ := dns.ReverseAddr(name) // the address is valid
		name = strings.TrimSuffix(reverse, ".")
	}
	return route.Certificate{Names: []string{name}, Chain: chain, Key: key, Source: route.SourceACME, Answers: true}, true
}

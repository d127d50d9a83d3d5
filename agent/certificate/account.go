// This file manages the ACME account that the ingress nodes share, and the connection to the CA.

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
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/cluster/cluster/cluster"
)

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
	httpClient, err := m.httpClient()
	if err != nil {
		return nil, err
	}
	c := &acme.Client{Key: key, DirectoryURL: m.ACME.Authority, HTTPClient: httpClient, UserAgent: userAgent,
		RetryBackoff: func(n int, _ *http.Request, resp *http.Response) time.Duration {
			if resp.StatusCode == http.StatusBadRequest && n < 5 { // probably a stale nonce
				return time.Duration(n) * 10 * time.Millisecond
			}
			return -1 // the caller decides, because a long delay belongs in the name's record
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

// httpClient returns a new client for requests to the CA.
func (m *Manager) httpClient() (*http.Client, error) {
	transport, err := m.transport()
	if err != nil {
		return nil, err
	}
	return &http.Client{Transport: transport, Timeout: time.Minute}, nil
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

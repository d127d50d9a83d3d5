// This file implements the ACME requests that golang.org/x/crypto/acme lacks: orders with a profile
// or a replaced certificate, and renewal information (ARI, RFC 9773).

package certificate

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/crypto/acme"
)

const (
	userAgent        = "cluster"
	maxResponseBytes = 1 << 20 // of a response from the CA
	maxNonceAttempts = 5
)

// caDirectory is the part of an ACME directory that this file uses.
type caDirectory struct {
	NewNonce, NewOrder string
	RenewalInfo        string // "" if the CA does not support ARI
	Meta               struct{ Profiles map[string]json.RawMessage }
}

func fetchDirectory(ctx context.Context, client *http.Client, url string) (*caDirectory, error) {
	dir := new(caDirectory)
	_, err := callCA(ctx, client, http.MethodGet, url, nil, dir)
	return dir, err
}

// callCA sends a request and decodes the response into out, unless that is nil. An error status is
// returned as an *acme.Error.
func callCA(ctx context.Context, client *http.Client, method, url string, body []byte, out any) (http.Header, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", userAgent)
	if body != nil {
		request.Header.Set("Content-Type", "application/jose+json")
	}
	resp, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		var problem struct {
			Type, Detail string
			Subproblems  []acme.Subproblem
		}
		if json.Unmarshal(text, &problem) != nil {
			problem.Detail = cmp.Or(string(text), resp.Status)
		}
		return resp.Header, &acme.Error{StatusCode: resp.StatusCode, ProblemType: problem.Type, Detail: problem.Detail, Subproblems: problem.Subproblems, Header: resp.Header}
	}
	if out != nil {
		if err := json.Unmarshal(text, out); err != nil {
			return nil, fmt.Errorf("decode the response of %s: %w", url, err)
		}
	}
	return resp.Header, nil
}

// orderRequest is the payload of a newOrder request.
type orderRequest struct {
	Identifiers []orderIdentifier `json:"identifiers"`
	Profile     string            `json:"profile,omitempty"`
	Replaces    string            `json:"replaces,omitempty"` // see renewalID; exempts the order from rate limits
}

type orderIdentifier struct {
	Type  string `json:"type"` // "dns" or "ip"
	Value string `json:"value"`
}

// createdOrder is the response to a newOrder request.
type createdOrder struct {
	Authorizations []string
	Finalize       string
	url            string
}

// postOrder creates an order with the client's account, which must be registered.
func postOrder(ctx context.Context, client *acme.Client, dir *caDirectory, request orderRequest) (*createdOrder, error) {
	payload, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	header, err := callCA(ctx, client.HTTPClient, http.MethodHead, dir.NewNonce, nil, nil)
	if err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		options := new(jose.SignerOptions).WithHeader("kid", string(client.KID)).WithHeader("url", dir.NewOrder).WithHeader("nonce", header.Get("Replay-Nonce"))
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: client.Key}, options) // newKey creates P-256 keys
		if err != nil {
			return nil, fmt.Errorf("sign order: %w", err)
		}
		signed, err := signer.Sign(payload)
		if err != nil {
			return nil, fmt.Errorf("sign order: %w", err)
		}
		order := new(createdOrder)
		header, err = callCA(ctx, client.HTTPClient, http.MethodPost, dir.NewOrder, []byte(signed.FullSerialize()), order)
		if isProblem(err, "badNonce") && attempt < maxNonceAttempts { // the response has a new one
			continue
		}
		if err != nil {
			return nil, err
		}
		if order.url = header.Get("Location"); order.url == "" || order.Finalize == "" {
			return nil, errors.New("create order: the response has no Location or finalize URL")
		}
		return order, nil
	}
}

// renewalID returns the ARI identifier of the first certificate in a PEM chain, or "".
func renewalID(chain string) string {
	block, _ := pem.Decode([]byte(chain))
	if block == nil {
		return ""
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil || len(leaf.AuthorityKeyId) == 0 {
		return ""
	}
	serial := leaf.SerialNumber.Bytes()
	if len(serial) == 0 || serial[0] >= 0x80 { // as in DER, where the first bit is the sign
		serial = append([]byte{0}, serial...)
	}
	return base64.RawURLEncoding.EncodeToString(leaf.AuthorityKeyId) + "." + base64.RawURLEncoding.EncodeToString(serial)
}

// renewalWindow is the period in which the CA wants a certificate renewed.
type renewalWindow struct{ Start, End time.Time }

// fetchRenewalWindow also returns the CA's Retry-After for the next query, or 0.
func fetchRenewalWindow(ctx context.Context, client *http.Client, dir *caDirectory, id string) (renewalWindow, time.Duration, error) {
	var info struct{ SuggestedWindow renewalWindow }
	header, err := callCA(ctx, client, http.MethodGet, strings.TrimSuffix(dir.RenewalInfo, "/")+"/"+id, nil, &info)
	window := info.SuggestedWindow
	if err == nil && (window.Start.IsZero() || !window.End.After(window.Start)) {
		err = fmt.Errorf("the renewal window from %v to %v is invalid", window.Start, window.End)
	}
	return window, retryAfter(header, time.Now()), err
}

package certificate

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/cluster/cluster/cluster"
)

// fakeCA is an ACME server (RFC 8555) that does not verify request signatures. It is an
// http.RoundTripper and uses no sockets.
type fakeCA struct {
	t    *testing.T
	root *internalCA
	life time.Duration
	// validate fetches the response to a challenge. If it is nil, every challenge passes.
	validate func(name, kind, token string) (answer string)
	// intercept handles a request instead of the CA if it returns true.
	intercept func(w http.ResponseWriter, r *http.Request) bool

	// window returns the ARI window of the nth order's certificate. Nil disables ARI.
	window      func(n int) renewalWindow
	unreachable atomic.Bool // connections are refused

	mu       sync.Mutex // guards the fields below
	accounts map[string]bool
	orders   []*fakeOrder
}

// fakeOrder is an order at the fakeCA.
type fakeOrder struct {
	name, status string
	proven       map[string]string // by challenge type: "", "valid" or the problem
	chain        []byte
	at           time.Time
	request      orderRequest
}

func newFakeCA(t *testing.T) *fakeCA {
	root, _, err := newInternalCA([]string{"example.org"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &fakeCA{t: t, root: root, life: 90 * 24 * time.Hour, accounts: map[string]bool{}}
}

// orderedNames returns the name of each order, oldest first.
func (a *fakeCA) orderedNames() (all []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.orders {
		all = append(all, s.name)
	}
	return all
}

// RoundTrip serves a request in memory.
func (a *fakeCA) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	if a.unreachable.Load() {
		return nil, syscall.ECONNREFUSED
	}
	w := &responseBuffer{header: http.Header{}, status: http.StatusOK}
	w.header.Set("Replay-Nonce", rand.Text())
	if a.intercept == nil || !a.intercept(w, r) {
		a.serve(w, r)
	}
	return &http.Response{StatusCode: w.status, Status: http.StatusText(w.status), Header: w.header, Body: io.NopCloser(&w.Buffer), Request: r, Proto: "HTTP/1.1", ProtoMajor: 1}, nil
}

type responseBuffer struct {
	bytes.Buffer
	header http.Header
	status int
}

func (b *responseBuffer) Header() http.Header    { return b.header }
func (b *responseBuffer) WriteHeader(status int) { b.status = status }

func writeProblem(w http.ResponseWriter, status int, kind, detail string) {
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(map[string]any{"type": "urn:ietf:params:acme:error:" + kind, "detail": detail, "status": status})
}

func (a *fakeCA) serve(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	const base = "https://authority.test/"
	var body struct{ Protected, Payload string }
	if r.Body != nil {
		json.NewDecoder(r.Body).Decode(&body)
	}
	payload, _ := base64.RawURLEncoding.DecodeString(body.Payload)
	head, _ := base64.RawURLEncoding.DecodeString(body.Protected)
	var signer struct {
		KID string
		JWK json.RawMessage
	}
	json.Unmarshal(head, &signer)
	verb, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	var s *fakeOrder
	number, kind, _ := strings.Cut(rest, "/")
	if i := slices.Index([]string{"authz", "order", "challenge", "finalize", "cert"}, verb); i >= 0 {
		var n int
		fmt.Sscan(number, &n)
		s = a.orders[n]
	}
	if verb == "new-order" && !a.accounts[signer.KID] {
		writeProblem(w, http.StatusBadRequest, "accountDoesNotExist", "who is that?")
		return
	}
	show := func(status int) {
		if status == http.StatusCreated {
			w.Header().Set("Location", base+"order/"+number)
		}
		w.WriteHeader(status)
		answer := map[string]any{"status": s.status, "identifiers": acme.DomainIDs(s.name), "authorizations": []string{base + "authz/" + number}, "finalize": base + "finalize/" + number}
		if s.status == "valid" {
			answer["certificate"] = base + "cert/" + number
		}
		json.NewEncoder(w).Encode(answer)
	}
	switch verb {
	case "directory":
		dir := map[string]any{"newNonce": base + "nonce", "newAccount": base + "new-account", "newOrder": base + "new-order",
			"meta": map[string]any{"profiles": map[string]string{"classic": "", shortLivedProfile: ""}}}
		if a.window != nil {
			dir["renewalInfo"] = base + "renewal-info"
		}
		json.NewEncoder(w).Encode(dir)
	case "renewal-info":
		n := slices.IndexFunc(a.orders, func(o *fakeOrder) bool { return renewalID(string(o.chain)) == rest })
		json.NewEncoder(w).Encode(map[string]any{"suggestedWindow": a.window(n)})
	case "nonce":
	case "new-account":
		id := fmt.Sprintf("%saccount/%x", base, signer.JWK)
		w.Header().Set("Location", id)
		if !a.accounts[id] {
			w.WriteHeader(http.StatusCreated)
		}
		a.accounts[id] = true
		w.Write([]byte(`{"status": "valid"}`))
	case "new-order":
		var order orderRequest
		json.Unmarshal(payload, &order)
		number = fmt.Sprint(len(a.orders))
		s = &fakeOrder{name: order.Identifiers[0].Value, status: "pending", proven: map[string]string{}, at: time.Now(), request: order}
		a.orders = append(a.orders, s)
		show(http.StatusCreated)
	case "order":
		show(http.StatusOK)
	case "authz":
		status, challenges := "pending", []any{}
		for _, kind := range []string{challengeDNS, challengeHTTP, challengeTLSALPN} {
			c := map[string]any{"type": kind, "url": base + "challenge/" + number + "/" + kind, "token": "token-" + number + "-" + kind, "status": "pending"}
			switch proven := s.proven[kind]; {
			case proven == "valid":
				status = "valid"
			case proven != "":
				status = "invalid"
				c["error"] = map[string]any{"type": "urn:ietf:params:acme:error:" + proven, "detail": "there is nothing at " + s.name}
			}
			challenges = append(challenges, c)
		}
		json.NewEncoder(w).Encode(map[string]any{"status": status, "identifier": map[string]string{"type": "dns", "value": s.name}, "challenges": challenges})
	case "challenge":
		if len(payload) == 0 { // only a query
			json.NewEncoder(w).Encode(map[string]any{"type": kind, "status": cmp.Or(s.proven[kind], "pending")})
			return
		}
		s.proven[kind] = "valid"
		token := "token-" + number + "-" + kind
		a.mu.Unlock() // allow other requests meanwhile
		answer := token
		if a.validate != nil {
			answer = a.validate(s.name, kind, token)
		}
		a.mu.Lock()
		if !strings.HasPrefix(answer, token) {
			s.proven[kind], s.status = "connection", "invalid"
			if kind == challengeDNS {
				s.proven[kind] = "unauthorized"
			}
		} else {
			s.status = "ready"
		}
		json.NewEncoder(w).Encode(map[string]any{"type": kind, "url": "x", "token": "x", "status": "processing"})
	case "finalize":
		var finalize struct{ CSR string }
		json.Unmarshal(payload, &finalize)
		der, _ := base64.RawURLEncoding.DecodeString(finalize.CSR)
		request, err := x509.ParseCertificateRequest(der)
		if err != nil || s.status != "ready" {
			writeProblem(w, http.StatusForbidden, "orderNotReady", fmt.Sprint(err, s.status))
			return
		}
		template := &x509.Certificate{SerialNumber: big.NewInt(int64(len(a.orders))), NotBefore: time.Now(), NotAfter: time.Now().Add(a.life), DNSNames: request.DNSNames, IPAddresses: request.IPAddresses}
		der, err = x509.CreateCertificate(rand.Reader, template, a.root.certificate, request.PublicKey, a.root.key)
		if err != nil {
			a.t.Error(err)
		}
		for _, der := range [][]byte{der, a.root.certificate.Raw} {
			s.chain = append(s.chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
		s.status = "processing"
		show(http.StatusOK)
		s.status = "valid" // seen on the next poll
	case "cert":
		w.Write(s.chain)
	default:
		writeProblem(w, http.StatusNotFound, "malformed", r.URL.Path)
	}
}

// memStore is an in-memory Store.
type memStore struct {
	mu      sync.Mutex // guards the fields below
	index   uint64
	records map[string]cluster.CertificateRecord
	changed chan struct{}
	err     error
	writes  int
	refused int // records rejected as too large
}

func newMemStore() *memStore {
	return &memStore{index: 5, records: map[string]cluster.CertificateRecord{}, changed: make(chan struct{})}
}

func (s *memStore) Read(ctx context.Context, index uint64) ([]cluster.CertificateRecord, uint64, error) {
	for {
		s.mu.Lock()
		all, now, changed, transient := slices.Collect(maps.Values(s.records)), s.index, s.changed, s.err
		s.mu.Unlock()
		if transient != nil {
			return nil, 0, transient
		}
		if now > index {
			return all, now, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
	}
}

func (s *memStore) Write(ctx context.Context, record cluster.CertificateRecord) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if s.err != nil {
		return 0, s.err
	}
	if s.records[record.Key].Index != record.Index {
		return 0, cluster.Errorf(cluster.CodeConflict, "changed meanwhile")
	}
	if len(record.Text) > 64<<10 { // the servers' limit
		s.refused++
		return 0, cluster.Errorf(cluster.CodeTooLarge, "too long")
	}
	s.index++
	s.writes++
	if record.Index = s.index; record.Text == nil {
		delete(s.records, record.Key)
	} else {
		s.records[record.Key] = record
	}
	close(s.changed)
	s.changed = make(chan struct{})
	return s.index, nil
}

func (s *memStore) writeCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writes
}

// setError makes every call fail with err. Nil ends the outage.
func (s *memStore) setError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	close(s.changed)
	s.changed = make(chan struct{})
}

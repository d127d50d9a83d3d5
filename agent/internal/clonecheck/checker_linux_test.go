package clonecheck

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// fakeDirectory maps node IDs to RPC addresses.
type fakeDirectory map[cluster.ID]string

func (d fakeDirectory) Address(id cluster.ID) (string, bool) { return d[id], d[id] != "" }
func (fakeDirectory) KnownExcept(cluster.ID) []cluster.ID    { return nil }

// newTestChecker returns a checker, and a function that builds the TLS state of a request from a
// given node.
func newTestChecker(t testing.TB) (checker *Checker, tlsState func(cluster.ID) *tls.ConnectionState) {
	t.Helper()
	authority, err := pki.NewAuthority(cluster.ID{9})
	if err != nil {
		t.Fatal(err)
	}
	_, public, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	checker = New(Config{Directory: fakeDirectory{{1}: "10.0.0.1:4647"}, Logger: slog.New(slog.DiscardHandler)})
	checker.self = Instance{At: "10.0.0.7:4647", Nonce: 7}
	return checker, func(id cluster.ID) *tls.ConnectionState {
		text, err := authority.Issue(id, pki.RoleServer, public, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := pki.ParseCertificate(text)
		if err != nil {
			t.Fatal(err)
		}
		return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}
	}
}

func TestClaimForOtherNodeIDIsIgnored(t *testing.T) {
	checker, tlsState := newTestChecker(t)
	query := func(caller, subject cluster.ID, c Instance) (resp idCheckResponse) {
		t.Helper()
		claim, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		request := httptest.NewRequest(http.MethodGet, Path+subject.String()+"?"+claimQuery+"="+url.QueryEscape(string(claim)), nil)
		request.TLS = tlsState(caller)
		recorder := httptest.NewRecorder()
		checker.ServeHTTP(recorder, request)
		if err := json.Unmarshal(recorder.Body.Bytes(), &resp); recorder.Code != http.StatusOK || err != nil {
			t.Fatalf("response = %d %q, %v; want 200 and JSON", recorder.Code, recorder.Body, err)
		}
		return resp
	}
	one, two := cluster.ID{1}, cluster.ID{2}
	first, second := Instance{At: "10.0.0.1:4647", Nonce: 1}, Instance{At: "10.0.0.3:4647", Nonce: 2}
	if resp := query(one, one, first); resp.At != "10.0.0.1:4647" || len(resp.Claimants) > 0 {
		t.Errorf("the first instance got %+v, want 10.0.0.1:4647 and no claimants", resp)
	}
	if resp := query(two, one, Instance{At: "10.0.0.2:4647", Nonce: 3}); len(resp.Claimants) > 0 {
		t.Errorf("another node got the starting instances: %+v", resp)
	}
	query(one, one, Instance{At: strings.Repeat("x", maxAddressLen+1), Nonce: 4})
	if resp := query(one, one, second); !slices.Equal(resp.Claimants, []Instance{first}) {
		t.Errorf("the second instance got %+v, want the first as the only claimant", resp)
	}
	if resp := query(two, two, Instance{At: "10.0.0.2:4647", Nonce: 3}); resp.At != "" || len(resp.Claimants) > 0 {
		t.Errorf("an unknown node got %+v, want an empty response", resp)
	}

	recorder := httptest.NewRecorder()
	checker.ServeHTTP(recorder, httptest.NewRequest(http.MethodGet, Path, nil))
	var self Instance
	if err := json.Unmarshal(recorder.Body.Bytes(), &self); err != nil || self != checker.self {
		t.Errorf("identity = %q, %v; want %+v", recorder.Body, err, checker.self)
	}
}

// FuzzClaim sends arbitrary IDs and claims, as any cluster member could.
func FuzzClaim(f *testing.F) {
	checker, tlsState := newTestChecker(f)
	state := tlsState(cluster.ID{1})
	f.Add(cluster.ID{1}.String(), `{"At":"10.0.0.1:4647","Moved":1,"Started":2,"Nonce":3}`)
	f.Add("", `{}`)
	f.Add("../..", `{"At":3}`)
	f.Fuzz(func(t *testing.T, id, claim string) {
		request := httptest.NewRequest(http.MethodGet, "/", nil)
		request.URL = &url.URL{Path: Path + id, RawQuery: claimQuery + "=" + url.QueryEscape(claim)}
		request.TLS = state
		recorder := httptest.NewRecorder()
		checker.ServeHTTP(recorder, request)
		if recorder.Code != http.StatusOK && recorder.Code != http.StatusBadRequest {
			t.Errorf("status = %d, want 200 or 400", recorder.Code)
		}
		checker.starts.mu.Lock()
		defer checker.starts.mu.Unlock()
		if len(checker.starts.all) > 1 || len(checker.starts.all[cluster.ID{1}]) > maxInstances {
			t.Errorf("%d IDs are tracked, want at most 1 with at most maxInstances entries", len(checker.starts.all))
		}
	})
}

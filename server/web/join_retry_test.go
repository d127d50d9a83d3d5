package web

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// doWithID sends a request with the given ID to the server's API.
func (s *testServer) doWithID(id, method, path, body string, into any) (int, string) {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, s.apiURL+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Header.Set(api.HeaderRequestID, id)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	if response.StatusCode == http.StatusOK && into != nil {
		if err := json.Unmarshal(text, into); err != nil {
			s.t.Fatal(err)
		}
	}
	return response.StatusCode, string(text)
}

// growToThree adds servers until there are three with the CA key.
func (c *testCluster) growToThree(first *testServer) []*testServer {
	c.t.Helper()
	token, servers := first.token(api.JoinTokenRequest{Role: "server"}), []*testServer{first}
	for range 2 {
		dir := c.t.TempDir()
		who, err := join(c.t, token, func(j *link.JoinConfig) { j.Dir = filepath.Join(dir, "identity") })
		if err != nil {
			c.t.Fatal(err)
		}
		servers = append(servers, c.startServer(dir, who, false))
	}
	for _, h := range servers {
		h.eventually("three voters and the CA key", func() bool { return h.canIssue() && voters(h) == 3 })
	}
	return servers
}

// TestRetriedMembershipChangesApplyOnce retries on the same leader and on the next.
func TestRetriedMembershipChangesApplyOnce(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	servers := c.growToThree(c.bootstrap())
	first, second := servers[0], servers[1]
	gone := newID(t)
	who, err := join(t, first.token(api.JoinTokenRequest{Role: "client"}), func(j *link.JoinConfig) { j.Node = gone })
	if err != nil || who.ID() != gone {
		t.Fatal(err)
	}
	type answers struct {
		token  api.JoinToken
		ring   api.KeyringView
		status [3]int
		text   [3]string
	}
	ask := func(h *testServer) (got answers) {
		got.status[0], got.text[0] = h.doWithID("token", "PUT", api.JoinTokenMake.Path, `{"Role": "client", "Uses": 1, "Rotate": true}`, &got.token)
		got.status[1], got.text[1] = h.doWithID("rotation", "PUT", api.KeyringRotate.Path, "", &got.ring)
		got.status[2], got.text[2] = h.doWithID("removal", "DELETE", api.TrustedRemove.URL(gone.String()), "", nil)
		return got
	}
	before := ask(first)
	if before.status != [3]int{200, 200, 200} || before.token.Rotated != 1 || !before.ring.Rotating {
		t.Fatalf("first attempt: %+v, want three 200s and both rotations", before)
	}
	same := func(when string, got answers) {
		t.Helper()
		if got.status != before.status || got.token.Token != before.token.Token || got.token.Rotated != 1 || got.token.Uses != 1 || got.ring.Version != before.ring.Version {
			t.Errorf("%s: %+v, want the first result %+v", when, got, before)
		}
	}
	same("again", ask(first))
	same("via another server", ask(second))
	if _, err := first.client.TransferLeadership(t.Context(), second.identity.ID().String()); err != nil {
		t.Fatal(err)
	}
	second.eventually("another leader", func() bool { return second.Leadership().Self })
	same("at the next leader", ask(second))
	same("at the previous leader", ask(first))
	if status, text := first.doWithID("another", "PUT", api.KeyringRotate.Path, "", nil); status == 200 {
		t.Errorf("concurrent rotation: %d %s, want an error", status, text)
	}
	if status, text := first.doWithID("rotation", "PUT", api.JoinTokenMake.Path, `{"Role": "client"}`, nil); status != 200 {
		t.Errorf("a token under the ID of a rotation: %d %s, want 200", status, text)
	}
	assertSecretNotStored(t, second, before.token.Token)
	token, err := link.ParseToken(before.token.Token)
	if err != nil {
		t.Fatal(err)
	}
	if who, err := join(t, token, nil); err != nil || who.Role() != pki.RoleClient {
		t.Errorf("join with the token: %v, want a client", err)
	}
	if _, err := join(t, token, nil); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("second join with a single-use token: %v, want CodeForbidden", err)
	}
}

// assertSecretNotStored checks that the token's secret is not in the state.
func assertSecretNotStored(t *testing.T, h *testServer, text string) {
	t.Helper()
	token, err := link.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}
	found := false
	for key, value := range h.Snapshot().Metas("") {
		found = found || key == joinTokenKeyPrefix+token.Name()
		for _, secret := range []string{string(token.Secret[:]), hex.EncodeToString(token.Secret[:]), base64.StdEncoding.EncodeToString(token.Secret[:])} {
			if bytes.Contains(value, []byte(secret)) {
				t.Errorf("state key %s contains the secret", key)
			}
		}
	}
	if !found {
		t.Errorf("token %s is not in the state", token.Name())
	}
}

package web

import (
	"encoding/json"
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestJWKSIsEmptyBeforeBootstrap(t *testing.T) {
	w := newTestAPI(t)
	if got := w.do("GET", "/.well-known/jwks.json", ""); got.status != 200 || string(got.body) != `{"keys":[]}` || got.header.Get("Cache-Control") != "" {
		t.Errorf("got %d %s %v, want 200 with no keys and no Cache-Control", got.status, got.body, got.header)
	}
	if got := w.do("GET", "/.well-known/openid-configuration", ""); got.status != 404 {
		t.Errorf("got %d %s, want 404", got.status, got.body)
	}
}

func TestJWKSPublishesSigningKey(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t).bootstrap()
	h.eventually("a token signing key", func() bool {
		response := httptest.NewRecorder()
		newAPIHandler(Config{Core: h.Server, Logger: slog.New(slog.DiscardHandler)}).ServeHTTP(response, httptest.NewRequest("GET", "http://127.0.0.1/.well-known/jwks.json", nil))
		var set api.PublicKeys
		if err := json.Unmarshal(response.Body.Bytes(), &set); err != nil {
			t.Fatalf("%d %s %s: %v", response.Code, response.Header(), response.Body, err)
		}
		return len(set.Keys) == 1 && set.Keys[0].Algorithm == "RS256" && response.Header().Get("Cache-Control") == jwksCacheControl
	})
}

func TestOIDCDiscovery(t *testing.T) {
	w := newTestAPI(t)
	h := newAPIHandler(Config{Core: w, Logger: slog.New(slog.DiscardHandler), Issuer: "https://cluster.example"})
	response := httptest.NewRecorder()
	h.ServeHTTP(response, httptest.NewRequest("GET", "http://127.0.0.1/.well-known/openid-configuration", nil))
	var output map[string]any
	if err := json.Unmarshal(response.Body.Bytes(), &output); err != nil || output["issuer"] != "https://cluster.example" || output["jwks_uri"] != "https://cluster.example/.well-known/jwks.json" {
		t.Errorf("%d %s: %v, want the issuer and its jwks_uri", response.Code, response.Body, err)
	}
}

package ui

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestOneTimeTokenInURLSignsIn(t *testing.T) {
	w := newTestUI(t)
	exchange := "PUT " + api.ACLOneTimeTrade.Path
	w.responses[exchange] = api.TradeAnswer{Token: &cluster.ACLToken{SecretID: "secret"}}
	if got := w.get("/?ott=once", "Accept", "text/html").Header().Get("Location"); got != "/ui/?ott=once" {
		t.Errorf("the root path redirects to %q, want /ui/?ott=once", got)
	}
	got := w.get("/ui/jobs/web?ott=once&namespace=prod", "Cookie", "cluster-token=expired")
	if cookies := got.Result().Cookies(); len(cookies) != 1 || cookies[0].Value != "secret" || got.Header().Get("Refresh") != "0;url=/ui/jobs/web?namespace=prod" {
		t.Errorf("status %d, headers %v; want the token cookie and a refresh to the job", got.Code, got.Header())
	}
	if !w.wasRequested(exchange) || !strings.Contains(w.sent[exchange], `"once"`) {
		t.Errorf("requests %v, sent %v; want an exchange of the one-time token", w.requests, w.sent)
	}

	w.responses[exchange] = cluster.Errorf(cluster.CodeForbidden, "used")
	got = w.get("/ui/?ott=once")
	if text := got.Body.String(); got.Code != http.StatusForbidden || len(got.Result().Cookies()) != 0 || !strings.Contains(text, "already used") || strings.Contains(text, "ott=") {
		t.Errorf("a used token: %d %s, want 403 and \"already used\"", got.Code, text)
	}
}

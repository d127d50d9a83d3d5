package ui

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestTerminalRequiresExecAndSameOrigin(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	at, shell := "/ui/allocations/"+cluster.ID{7}.String(), "GET /v1/client/allocation/"+cluster.ID{7}.String()+"/exec"
	w.responses[shell] = "a shell"
	if got := w.get(at); strings.Contains(got.Body.String(), `id="open-terminal"`) {
		t.Error("a user without exec permission sees the terminal button")
	}
	w.responses["GET "+api.AccessMay.URL(string(api.AllocExec))] = api.AuthzResult{Refusal: "no"}
	if got := w.get(at+"/terminal", "Cookie", "cluster-token=secret"); got.Code != http.StatusForbidden {
		t.Errorf("without exec permission: status %d, want 403", got.Code)
	}
	w.responses["GET "+api.AccessMay.URL(string(api.AllocExec))] = cluster.Errorf(cluster.CodeUnavailable, "no server answers")
	if got := w.get(at + "/terminal"); got.Code != http.StatusServiceUnavailable {
		t.Errorf("with permissions unavailable: status %d, want 503", got.Code)
	}
	w.responses["GET "+api.AccessMay.URL(string(api.AllocExec))] = api.AuthzResult{}
	if got := w.get(at); !strings.Contains(got.Body.String(), `id="open-terminal"`) {
		t.Error("a user with exec permission sees no terminal button")
	}
	got := w.get(at + "/terminal")
	if policy := got.Header().Get("Content-Security-Policy"); got.Code != http.StatusOK || !strings.Contains(policy, "script-src 'self';") || !strings.Contains(policy, "default-src 'none'") {
		t.Errorf("terminal page: status %d, policy %q; want 200 and a strict policy", got.Code, policy)
	}
	if text := got.Body.String(); strings.Contains(text, "<img") || !strings.Contains(text, `data-line="`+at+"/shell?") {
		t.Errorf("want escaped text and the shell's URL in:\n%s", text)
	}
	for _, c := range []struct {
		headers []string
		opened  bool
	}{
		{nil, false},
		{[]string{"Origin", "http://evil.example"}, false},
		{[]string{"Origin", "http://example.com:8080"}, false},
		{[]string{"Sec-Fetch-Site", "cross-site", "Origin", "http://example.com"}, false},
		{[]string{"Origin", "http://example.com"}, true},
		{[]string{"Sec-Fetch-Site", "same-origin", "Origin", "http://example.com"}, true},
	} {
		w.requests = nil
		got := w.get(at+"/shell?task=web", append(c.headers, "Cookie", "cluster-token=secret", "Upgrade", "websocket")...)
		if opened := got.Body.String() == "a shell"; opened != c.opened || w.wasRequested(shell+" secret") != c.opened {
			t.Errorf("%q: %d %s, want opened = %v", c.headers, got.Code, got.Body, c.opened)
		}
	}
}

// TestXtermMatchesUpstream also checks that no other page loads it.
func TestXtermMatchesUpstream(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	got := w.get(assetPrefix+assetVersion()+"/xterm.mjs", "Accept-Encoding", "gzip")
	if got.Header().Get("Content-Encoding") != "gzip" || !strings.HasPrefix(got.Header().Get("Content-Type"), "text/javascript") {
		t.Errorf("got %v, want gzipped JavaScript", got.Header())
	}
	text, err := gzip.NewReader(got.Body)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, text); err != nil || hex.EncodeToString(sum.Sum(nil)) != "b336ec65a086c056d4804b3d4c2347da5663d3f23c3f25be866467bd8857ad59" {
		t.Errorf("xterm.mjs is not lib/xterm.mjs of @xterm/xterm 6.0.0 (%v): for another version, update the checksum and the license", err)
	}
	for _, page := range []string{"/ui/", "/ui/jobs", "/ui/allocations/" + cluster.ID{7}.String()} {
		if strings.Contains(w.get(page).Body.String(), "/xterm") {
			t.Errorf("%s loads the terminal", page)
		}
	}
	if got := w.get(assetPrefix + assetVersion() + "/nothing.js"); got.Code != http.StatusNotFound || got.Header().Get("Content-Encoding") != "" {
		t.Errorf("unknown asset: %d %v, want an uncompressed 404", got.Code, got.Header())
	}
}

package web

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/server/api"
)

// postWebhook returns the status of a remote webhook. headers alternates between names and values.
func postWebhook(handler http.Handler, from, body string, headers ...string) int {
	r := httptest.NewRequest("POST", api.ProjectWebhookPath("default", "shop"), strings.NewReader(body))
	r.RemoteAddr = from + ":1"
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	got := httptest.NewRecorder()
	handler.ServeHTTP(got, r)
	return got.Code
}

func TestRemoteWebhookNeedsOnlyValidSignature(t *testing.T) {
	w := newProjectAPI(t)
	response, err := w.asRoot().WriteProject(t.Context(), "shop", api.ProjectWriteRequest{RotateWebhookSecret: true,
		Settings: api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/shop.git"}}}, api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	mac := hmac.New(sha256.New, []byte(response.WebhookSecret))
	mac.Write([]byte("payload"))
	signature := fmt.Sprintf("%x", mac.Sum(nil))
	for name, c := range map[string]struct {
		headers []string
		want    int
	}{
		"GitHub":         {[]string{"X-Hub-Signature-256", "sha256=" + signature, "X-Hub-Signature", "sha1=00"}, 204},
		"Bitbucket":      {[]string{"X-Hub-Signature", "sha256=" + signature}, 204},
		"Gitea":          {[]string{"X-Gitea-Signature", signature}, 204},
		"Forgejo":        {[]string{"X-Forgejo-Signature", signature}, 204},
		"GitLab":         {[]string{"X-Gitlab-Token", response.WebhookSecret}, 204},
		"behind a proxy": {[]string{"X-Gitea-Signature", signature, "Authorization", "Basic dTpw"}, 204},
		"wrong":          {[]string{"X-Hub-Signature", "sha256=" + signature[1:]}, 400},
		"unsigned":       {nil, 400},
	} {
		if got := postWebhook(RemoteAuth(w.handler), "192.0.2.1", "payload", c.headers...); got != c.want {
			t.Errorf("%s: status = %d, want %d", name, got, c.want)
		}
	}
}

func TestOnlyInvalidWebhooksAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		verified := 0
		handler := RemoteAuth(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if verified++; r.Header.Get("X-Gitlab-Token") == "valid" {
				w.WriteHeader(http.StatusNoContent)
			} else {
				w.WriteHeader(http.StatusBadRequest)
			}
		}))
		for _, c := range []struct {
			name, from, body string
			headers          []string
			want             string
		}{
			{"unsigned", "192.0.2.1", "{}", []string{"X-Hub-Signature-256", "sha256=", "X-Hub-Signature", "sha1="}, "map[400:32 429:168], 0 verified"},
			{"wrong", "192.0.2.2", "{}", []string{"X-Gitlab-Token", "wrong", api.HeaderToken, "any"}, "map[400:32 429:168], 32 verified"},
			{"too large", "192.0.2.3", strings.Repeat(" ", maxWebhookBody+1), []string{"X-Gitlab-Token", "valid"}, "map[413:32 429:168], 0 verified"},
			{"valid", "192.0.2.1", "{}", []string{"X-Gitlab-Token", "valid"}, "map[204:200], 200 verified"},
		} {
			statuses := map[int]int{}
			verified = 0
			for range 200 {
				statuses[postWebhook(handler, c.from, c.body, c.headers...)]++
			}
			if got := fmt.Sprintf("%v, %d verified", statuses, verified); got != c.want {
				t.Errorf("%s: got %s, want %s", c.name, got, c.want)
			}
		}
	})
}

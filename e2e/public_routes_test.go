// This file tests which API routes another host can use without a token.

package e2e

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// publicResponses matches the status and body with which each public route responds to an empty object.
var publicResponses = map[api.Route]string{
	api.AgentHealth:     `^200 .*"ok":true`,
	api.TokenKeys:       `^200 .*"keys"`,
	api.TokenIssuer:     `^404 .*issuer`,
	api.ACLMethodsList:  `^200 .*\[\]`,
	api.ACLOneTimeTrade: `^403 .*one-time`,
	api.ACLLogin:        `^400 .*missing login token`,
	api.ACLAuthURL:      `^400 .*missing redirect URI`,
	api.ACLCompleteAuth: `^400 .*missing state`,
	api.ProjectWebhook:  `^400 .*has no signature`,
}

func (c *gitCluster) testRoutesWithoutToken(t *testing.T) {
	client := c.remoteClient(t)
	for _, route := range api.Routes() {
		method := strings.Replace(route.Method, api.Any, http.MethodGet, 1)
		request, err := http.NewRequestWithContext(t.Context(), method, c.remoteURL(route.URL("some", "other")), strings.NewReader("{}"))
		mustSucceed(t, err)
		response, err := client.Do(request)
		mustSucceed(t, err)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		mustSucceed(t, err)
		want, public := publicResponses[route]
		if !public {
			want = `^403 .*no token was sent`
		}
		if got := response.Status + " " + string(body); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s %s: response = %.200q, want a match of %s", method, route.Path, got, want)
		}
	}
}

// This file implements registry authentication: basic, and bearer tokens from a token server.

package image

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// challenge is an authentication challenge of a WWW-Authenticate header (RFC 9110, section 11).
type challenge struct {
	scheme string            // lower case
	params map[string]string // by lower-case name
}

// pickChallenge returns the challenge of a 401 response that the client can meet, preferring bearer
// tokens.
func pickChallenge(resp *http.Response) (challenge, bool) {
	if resp.StatusCode != http.StatusUnauthorized {
		return challenge{}, false
	}
	all := parseChallenges(strings.Join(resp.Header.Values("WWW-Authenticate"), ","))
	for _, scheme := range []string{"bearer", "basic"} {
		if i := slices.IndexFunc(all, func(c challenge) bool { return c.scheme == scheme }); i >= 0 {
			return all[i], true
		}
	}
	return challenge{}, false
}

// parseChallenges parses a WWW-Authenticate header. It skips malformed parts.
func parseChallenges(header string) (all []challenge) {
	for rest := header; ; {
		if rest = strings.TrimLeft(rest, " \t,="); rest == "" {
			return all
		}
		var name string
		name, rest = cutAtAny(rest, " \t,=")
		value, isParam := strings.CutPrefix(strings.TrimLeft(rest, " \t"), "=")
		if !isParam {
			all = append(all, challenge{strings.ToLower(name), map[string]string{}})
			continue
		}
		if value, rest = cutParamValue(strings.TrimLeft(value, " \t")); len(all) > 0 {
			all[len(all)-1].params[strings.ToLower(name)] = value
		}
	}
}

// cutParamValue splits text after its first token or quoted string, and unquotes it.
func cutParamValue(text string) (value, rest string) {
	if !strings.HasPrefix(text, `"`) {
		return cutAtAny(text, " \t,")
	}
	var unquoted []byte
	for i := 1; i < len(text); i++ {
		if text[i] == '"' {
			return string(unquoted), text[i+1:]
		}
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		unquoted = append(unquoted, text[i])
	}
	return string(unquoted), ""
}

// cutAtAny splits text before the first of the separators.
func cutAtAny(text, separators string) (before, rest string) {
	if i := strings.IndexAny(text, separators); i >= 0 {
		return text[:i], text[i:]
	}
	return text, ""
}

// authorize meets a challenge from the host of u, and stores the result for later requests. Hosts
// that the registry redirects to are accessed anonymously.
func (e *endpoint) authorize(ctx context.Context, u *url.URL, c challenge) error {
	var auth Credentials
	scopes := strings.Fields(c.params["scope"])
	if e.isRegistry(u) {
		auth = *cmp.Or(e.auth, &auth)
		own := "repository:" + e.repository + ":pull"
		if e.push {
			own += ",push"
		}
		if e.repository != "" && !slices.Contains(scopes, own) {
			scopes = slices.Insert(scopes, 0, own) // some token servers read only the first scope
		}
	}
	authorization := auth.basicAuthorization()
	if c.scheme == "bearer" {
		token, err := e.fetchToken(ctx, c, scopes, auth)
		if err != nil {
			return fmt.Errorf("get a token: %w", err)
		}
		authorization = "Bearer " + token
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.authorizations == nil {
		e.authorizations = map[string]string{}
	}
	e.authorizations[hostPort(u)] = authorization
	return nil
}

// basicAuthorization returns the value of an Authorization header, or "" without a password.
func (c Credentials) basicAuthorization() string {
	if c.Username == "" || c.Password == "" {
		return ""
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(c.Username+":"+c.Password))
}

// maxTokenResponse limits the response of a token server, in bytes.
const maxTokenResponse = 1 << 20

// fetchToken gets a bearer token from the token server that a challenge names. An identity token is
// exchanged by OAuth 2, unless the server does not implement that.
func (e *endpoint) fetchToken(ctx context.Context, c challenge, scopes []string, auth Credentials) (string, error) {
	realm, err := url.Parse(c.params["realm"])
	if err != nil || realm.Hostname() == "" {
		return "", fmt.Errorf("the registry names the invalid token server %.200q", c.params["realm"])
	}
	service := url.Values{}
	if name := c.params["service"]; name != "" {
		service.Set("service", name)
	}
	if auth.IdentityToken != "" {
		form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {auth.IdentityToken}, "client_id": {"cluster"}, "scope": {strings.Join(scopes, " ")}, "service": service["service"]}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, realm.String(), strings.NewReader(form.Encode()))
		if err != nil {
			return "", err
		}
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		token, err := e.requestToken(req)
		if status := statusOf(err); status != http.StatusNotFound && status != http.StatusMethodNotAllowed {
			return token, err
		}
	}
	query := realm.Query()
	query["scope"] = scopes
	if service.Has("service") {
		query["service"] = service["service"]
	}
	realm.RawQuery = query.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, realm.String(), nil)
	if err != nil {
		return "", err
	}
	if basic := auth.basicAuthorization(); basic != "" {
		req.Header.Set("Authorization", basic) // net/http drops it at a redirect to another domain
	}
	return e.requestToken(req)
}

// requestToken sends a request to a token server. The response is never included in errors.
func (e *endpoint) requestToken(req *http.Request) (string, error) {
	resp, err := doRequest(roundTripFunc(e.sendToTokenServer), req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", newStatusError(resp)
	}
	var body struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, maxTokenResponse)).Decode(&body)
	if token := cmp.Or(body.AccessToken, body.Token); err == nil && token != "" {
		return token, nil
	}
	return "", fmt.Errorf("the response of %s contains no token", req.URL.Host)
}

// sendToTokenServer sends one request on a new connection, if the [tokenServerPolicy] allows it.
func (e *endpoint) sendToTokenServer(req *http.Request) (*http.Response, error) {
	policy := e.tokenServerPolicy(req.URL)
	dialer, err := guardedDialer(req.URL, policy.check)
	if err != nil {
		return nil, err
	}
	if req.URL.Scheme != "https" && !policy.configured && !e.isInsecure(req.URL) {
		return nil, plainHTTPError(req.URL.Host)
	}
	transport, err := e.newTransport(req.URL, dialer)
	if err != nil {
		return nil, err
	}
	transport.DisableKeepAlives = true
	resp, err := transport.RoundTrip(req)
	return resp, explainTLS(req.URL, err)
}

// tokenServerPolicy decides at which addresses a token server may be contacted. A registry chooses
// its token server and receives the response, so any image name could otherwise make the node fetch
// secrets from its own network.
type tokenServerPolicy struct {
	registry        string
	registryAddress netip.Addr // invalid behind a proxy
	server          *url.URL
	sameHost        bool // the server has the registry's host name
	configured      bool // the server is in [Registries.TokenServers]
	insecure        bool // the server is in [Registries.Insecure]
}

func (e *endpoint) tokenServerPolicy(server *url.URL) tokenServerPolicy {
	e.mu.Lock()
	defer e.mu.Unlock()
	return tokenServerPolicy{
		registry: e.host, registryAddress: e.address, server: server, sameHost: e.isSameHost(server),
		insecure: slices.Contains(e.registries.Insecure, server.Host),
		configured: slices.ContainsFunc(e.registries.TokenServers[e.host], func(address string) bool {
			allowed, err := parseAddress(address)
			return err == nil && allowed.Scheme == server.Scheme && hostPort(allowed) == hostPort(server)
		}),
	}
}

// check returns an error unless the token server may be contacted at an address.
func (p tokenServerPolicy) check(address netip.Addr) error {
	address = address.Unmap().WithZone("")
	_, err := netip.ParseAddr(p.server.Hostname())
	hasName := err != nil
	internalRegistry := !p.registryAddress.IsValid() || isPrivate(p.registryAddress)
	switch {
	case isLinkLocal(address):
		return &settingError{fmt.Errorf("token server %s has a link-local or cloud metadata address, which is never allowed", p.server.Host)}
	case !isPrivate(address), p.sameHost, p.configured, address == p.registryAddress.WithZone(""):
		return nil
	case internalRegistry && (hasName && address.IsGlobalUnicast() || p.insecure): // a site's own registry and login service
		return nil
	}
	return &settingError{fmt.Errorf("token server %s has a private address and is not on the registry's host: if you trust it, add %q to registry_token_servers in the node's docker plugin config",
		p.server.Host, p.registry+"="+p.server.Scheme+"://"+p.server.Host)}
}

// cloudMetadataAddresses are the metadata services of AWS and Alibaba Cloud that are not link-local.
var cloudMetadataAddresses = []netip.Addr{netip.MustParseAddr("fd00:ec2::254"), netip.MustParseAddr("100.100.100.200")}

// sharedAddressSpace is used by carrier-grade NAT and by Tailscale (RFC 6598).
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

func isLinkLocal(a netip.Addr) bool {
	return a.IsLinkLocalUnicast() || slices.Contains(cloudMetadataAddresses, a)
}

func isPrivate(a netip.Addr) bool {
	return a.IsPrivate() || !a.IsGlobalUnicast() || sharedAddressSpace.Contains(a)
}

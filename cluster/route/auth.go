// This file parses the settings of the authentication middlewares that Traefik does not have.

package route

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/text/nginxvar"
)

// UsersItem returns the item of the job's variable that a tag takes users from, or "".
func UsersItem(tag string) string {
	const suffix = ".basicauth.usersitem"
	key, value, _ := strings.Cut(tag, "=")
	if key = strings.TrimSpace(key); len(key) < len(suffix) || !strings.EqualFold(key[len(key)-len(suffix):], suffix) {
		return ""
	}
	return strings.TrimSpace(value)
}

// ParseUsers returns the entries of an htpasswd file as BasicAuth.Users has them. invalid has the numbers
// of the lines without a name and a supported hash.
func ParseUsers(file string) (users []string, invalid []int) {
	for i, line := range strings.Split(file, "\n") {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		hash, _, _ := strings.Cut(rest, ":") // a comment can follow
		switch {
		case name+rest == "" || strings.HasPrefix(name, "#"):
		case name != "" && isSupportedHash(hash):
			users = append(users, name+":"+hash)
		default:
			invalid = append(invalid, i+1)
		}
	}
	return users, invalid
}

// hashPrefixes identify the password hashes that the ingress supports.
var hashPrefixes = []string{"$2a$", "$2b$", "$2x$", "$2y$", "$apr1$", "$1$", "$5$", "$6$", "{SHA}", "{SSHA}"}

func isSupportedHash(hash string) bool {
	return slices.ContainsFunc(hashPrefixes, func(prefix string) bool { return strings.HasPrefix(hash, prefix) })
}

// authRequestKeys are a kind of their own, and not options of forwardauth, so that an older ingress denies
// all requests instead of ignoring them.
var authRequestKeys = []tagKey{
	{"middlewares.authrequest.address", "", "URL of an authentication service that is written for nginx's `auth_request`", setAuthRequest(func(m *ForwardAuth, t tag) error {
		_, err := nginxvar.ParseURL(t.value)
		m.Address = t.value
		return err
	})},
	{"middlewares.authrequest.network", "", "the named network in which the host of `address` is an alias", setAliasNetwork},
	{"middlewares.authrequest.method", "", "the method of the authentication request; default GET", setAuthRequest(func(m *ForwardAuth, t tag) error {
		if m.AuthRequest.Method = t.value; strings.Trim(t.value, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
			return errors.New("expected a method such as GET")
		}
		return nil
	})},
	{"middlewares.authrequest.headers.*", "", "sets a header of the authentication request; an empty value removes it", setAuthRequest(func(m *ForwardAuth, t tag) error {
		if m.AuthRequest.Headers == nil {
			m.AuthRequest.Headers = map[string]string{}
		}
		m.AuthRequest.Headers[http.CanonicalHeaderKey(t.name)] = t.value
		return nginxvar.Check(t.value)
	})},
	{"middlewares.authrequest.authresponseheaders", "", "headers copied from the authentication response to the backend request", setList(func(p *middlewarePart) *[]string { return &p.ForwardAuth.AuthResponseHeaders })},
	{"middlewares.authrequest.authsigninurl", "", "redirects the client there after status 401", setAuthRequest(func(m *ForwardAuth, t tag) error {
		m.AuthSigninURL = t.value
		return nginxvar.Check(t.value)
	})},
	{"middlewares.authrequest.alwayssetcookie", "", "passes on the authentication service's cookies also with an error status", setBool(func(p *middlewarePart) *bool { return &p.ForwardAuth.AuthRequest.AlwaysSetCookie })},
}

// setAuthRequest denies all requests if the tag is invalid.
func setAuthRequest(set func(*ForwardAuth, tag) error) func(*tagTarget, tag) error {
	return func(s *tagTarget, t tag) error {
		err := set(s.middleware.ForwardAuth, t)
		if err != nil {
			s.middleware.denyAll = true
			return errors.New("all requests are denied: " + err.Error())
		}
		return nil
	}
}

func setAliasNetwork(s *tagTarget, t tag) error {
	s.middleware.ForwardAuth.Network = &AliasNetwork{Namespace: s.offer.Namespace, Name: strings.ToLower(t.value)}
	return nil
}

// This file determines the proxy for artifact downloads.

package config

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
)

// variables returns the names in Variables.
func (a *Artifacts) variables() []string {
	return strings.FieldsFunc(a.Variables, func(r rune) bool { return r == ',' || r == ' ' })
}

// unusedVariables returns the names in Variables that are not about proxies.
func (a *Artifacts) unusedVariables() []string {
	return slices.DeleteFunc(a.variables(), func(name string) bool {
		return slices.Contains([]string{"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"}, name)
	})
}

// Proxies returns the values of HTTP_PROXY, HTTPS_PROXY and NO_PROXY for artifact downloads. The
// environment counts only as far as Variables names it.
func (a *Artifacts) Proxies(getenv func(string) string) (httpProxy, httpsProxy, noProxy string) {
	inherited := func(name string) string {
		for _, spelling := range []string{name, strings.ToLower(name)} {
			if value := getenv(spelling); value != "" && slices.Contains(a.variables(), spelling) {
				return value
			}
		}
		return ""
	}
	return cmp.Or(a.Proxy, inherited("HTTP_PROXY")), cmp.Or(a.Proxy, inherited("HTTPS_PROXY")), cmp.Or(a.NoProxy, inherited("NO_PROXY"))
}

// checkProxy validates Proxy. The error omits the value, which may have a password.
func (a *Artifacts) checkProxy() error {
	if u, err := url.Parse(a.Proxy); a.Proxy != "" && (err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https") {
		return errors.New("client.artifact.proxy is not an HTTP proxy: expected a URL such as http://proxy.example:3128")
	}
	return nil
}

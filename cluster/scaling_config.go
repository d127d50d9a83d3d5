package cluster

import (
	"net/url"
	"path"
	"slices"
	"strings"
)

// AutoscalingConfig enables autoscaling in the cluster, and lists the metric sources that the
// leader may query. The zero value disables it.
type AutoscalingConfig struct {
	Enabled bool
	// DryRun only records scaling decisions as events.
	DryRun bool
	// Prometheus is the address of the server that checks query, if any.
	Prometheus string
	// URLs are the prefixes that url checks may query. Job authors are not operators, and the
	// leader can reach more than they can.
	URLs        []string
	CreateIndex uint64
	ModifyIndex uint64
}

// Check returns a CodeInvalid error if an address in the configuration is invalid.
func (c *AutoscalingConfig) Check() error {
	if c.Prometheus != "" {
		if err := checkConfigURL(c.Prometheus); err != nil {
			return Errorf(CodeInvalid, "parse Prometheus address: %w", err)
		}
	}
	for _, text := range c.URLs {
		if err := checkConfigURL(text); err != nil {
			return Errorf(CodeInvalid, "parse allowed address: %w", err)
		}
	}
	return nil
}

// checkConfigURL rejects an invalid URL, and one with credentials, which every reader of the
// configuration would see.
func checkConfigURL(text string) error {
	u, err := parseHTTPURL(text)
	if err == nil && u.User != nil {
		return Errorf(CodeInvalid, "it contains credentials, which anyone who can read this setting would see: use %s, and grant the servers access by IP address or through a proxy", WithoutSecrets(u))
	}
	return err
}

// May returns nil if the leader may query the check's source, and otherwise an error that explains
// how an operator can allow it.
func (c *AutoscalingConfig) May(check *ScalingCheck) error {
	switch {
	case check.Source == ScalingSourcePrometheus && c.Prometheus == "":
		return Errorf(CodeForbidden, "no Prometheus address is configured: set one with `cluster operator autoscaling set -prometheus http://ADDRESS:9090`")
	case check.Source != ScalingSourceURL:
		return nil
	}
	wanted, err := parseHTTPURL(check.Query)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(c.URLs, func(text string) bool {
		allowed, err := parseHTTPURL(text)
		return err == nil && hasURLPrefix(wanted, allowed)
	}) {
		return nil
	}
	return Errorf(CodeForbidden, "an operator must allow the address: `cluster operator autoscaling set -allow %s`", WithoutSecrets(wanted))
}

// parseHTTPURL parses an absolute http or https URL.
func parseHTTPURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Opaque != "" {
		return nil, Errorf(CodeInvalid, "%s is not a valid URL: expected one such as http://queue.example:8080/length", quote(text))
	}
	return u, nil
}

// hasURLPrefix reports whether a URL is the allowed one or below it.
func hasURLPrefix(wanted, allowed *url.URL) bool {
	if wanted.Scheme != allowed.Scheme || !strings.EqualFold(urlHostPort(wanted), urlHostPort(allowed)) {
		return false
	}
	below, top := path.Clean("/"+wanted.Path), path.Clean("/"+allowed.Path)
	return top == "/" || below == top || strings.HasPrefix(below, top+"/")
}

// urlHostPort returns the URL's host and port, including a default port.
func urlHostPort(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return u.Hostname() + ":" + port
}

// WithoutSecrets returns the URL without credentials, query and fragment.
func WithoutSecrets(u *url.URL) string {
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

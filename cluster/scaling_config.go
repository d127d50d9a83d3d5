package cluster

import (
	"net/url"
	"path"
	"slices"
	"strings"
)

// AutoscalingConfig is whether the cluster changes the counts of groups by itself, and whom the leader may ask for figures. The zero value is that
// of a cluster in which nobody has said anything: off.
type AutoscalingConfig struct {
	Enabled bool
	// DryRun says that what would be done is noted with the jobs alone.
	DryRun bool
	// Prometheus is the address of the server that the checks of jobs query, "" if there is none.
	Prometheus string
	// URLs are what may stand at the beginning of an address that a job has the leader ask. Jobs come from people who are no operators, and the
	// leader reaches more than they do.
	URLs        []string
	CreateIndex uint64
	ModifyIndex uint64
}

// Check is an error of CodeInvalid if an address of the configuration is none.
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

// checkConfigURL is an error if an address of the configuration is none, or would tell a password to all who may read the configuration.
func checkConfigURL(text string) error {
	u, err := parseHTTPURL(text)
	if err == nil && u.User != nil {
		return Errorf(CodeInvalid, "it contains credentials, which anyone who can read this setting would see: use %s, and grant the servers access by IP address or through a proxy", WithoutSecrets(u))
	}
	return err
}

// May is nil if a job's check may have the leader ask its source, else an error that says how an operator allows it.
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

// parseHTTPURL reads the URL of a server.
func parseHTTPURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Opaque != "" {
		return nil, Errorf(CodeInvalid, "%s is not a valid URL: expected one such as http://queue.example:8080/length", quote(text))
	}
	return u, nil
}

// hasURLPrefix reports whether an address is the allowed one, or below it.
func hasURLPrefix(wanted, allowed *url.URL) bool {
	if wanted.Scheme != allowed.Scheme || !strings.EqualFold(urlHostPort(wanted), urlHostPort(allowed)) {
		return false
	}
	below, top := path.Clean("/"+wanted.Path), path.Clean("/"+allowed.Path)
	return top == "/" || below == top || strings.HasPrefix(below, top+"/")
}

// urlHostPort is where the server of an address is, with the port also where it is the usual one.
func urlHostPort(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return u.Hostname() + ":" + port
}

// WithoutSecrets is the address without what comes after its path or opens it.
func WithoutSecrets(u *url.URL) string {
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

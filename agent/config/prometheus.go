// This file has the settings for autoscaling queries to Prometheus.

package config

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
)

// Prometheus holds the credentials and the CA for autoscaling queries. The leader runs the queries,
// so configure it on all servers. The files are read for each query.
type Prometheus struct {
	// The URL that was set with `cluster operator autoscaling set -prometheus`. The files are not
	// used for any other URL.
	Address string `hcl:"address" default:"none"`
	// A PEM file with the CA certificates to verify Prometheus with.
	CAFile string `hcl:"ca_file" default:"the host's trust store"`
	// A file with request headers as `Name: value` lines, such as `Authorization: Bearer TOKEN`.
	HeadersFile string `hcl:"headers_file" default:"none"`
}

func (p Prometheus) check() error {
	if p == (Prometheus{}) {
		return nil
	}
	if u, err := url.Parse(p.Address); err != nil || u.Host == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" {
		return errors.New("server.prometheus.address is missing or invalid: expected a URL without credentials, such as https://prometheus.example:9090")
	}
	for _, file := range []struct{ key, path string }{{"ca_file", p.CAFile}, {"headers_file", p.HeadersFile}} {
		if file.path != "" && !filepath.IsAbs(file.path) {
			return fmt.Errorf("server.prometheus.%s is %.200q: expected an absolute path", file.key, file.path)
		}
	}
	return nil
}

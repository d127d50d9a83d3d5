// This file queries Prometheus for autoscaling metrics.

package planner

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/scheduler/scaling"
)

// PrometheusAccess holds what this server needs to query one Prometheus server. The files are read
// for each query, so they can be replaced at any time.
type PrometheusAccess struct {
	// Address is the Prometheus URL that the files apply to. An operator who changes the cluster's
	// URL cannot thereby send the headers elsewhere.
	Address     string
	CAFile      string // PEM certificates that replace the host's trust store; "" for none
	HeadersFile string // "Name: value" lines; "" for none
}

// prometheusClient queries Prometheus. It is safe for concurrent use.
type prometheusClient struct {
	access PrometheusAccess
	plain  *http.Client // from newMetricsClient

	mu     sync.Mutex   // guards the fields below
	caText []byte       // the content of access.CAFile that withCA trusts
	withCA *http.Client // nil until it is needed
}

// query returns the result of an instant query to the server at address.
func (c *prometheusClient) query(ctx context.Context, address, query string) (metric scaling.Metric, err error) {
	address = strings.TrimSuffix(address, "/")
	client, header, applies := c.plain, http.Header(nil), address == strings.TrimSuffix(c.access.Address, "/")
	if applies {
		if client, header, err = c.loadAccess(); err != nil {
			return metric, fmt.Errorf("query Prometheus: %w: check server.prometheus on the leader", err)
		}
	}
	if metric, err = parsePrometheusResponse(fetch(ctx, client, address+"/api/v1/query?query="+url.QueryEscape(query), header)); err == nil {
		return metric, nil
	}
	if _, unknownCA := errors.AsType[x509.UnknownAuthorityError](err); !applies && c.access.Address != "" {
		err = fmt.Errorf("%w (server.prometheus on the leader is for another address, and was not used)", err)
	} else if unknownCA {
		err = fmt.Errorf("%w: set server.prometheus.ca_file on all servers", err)
	}
	return metric, fmt.Errorf("query Prometheus: %w", err)
}

// loadAccess returns the client and the headers that the files of c.access call for.
func (c *prometheusClient) loadAccess() (client *http.Client, header http.Header, err error) {
	if file := c.access.HeadersFile; file != "" {
		text, err := os.ReadFile(file)
		if err == nil {
			header, err = parseHeaderLines(string(text))
		}
		if err != nil {
			return nil, nil, fmt.Errorf("read headers_file: %w", err)
		}
	}
	if c.access.CAFile == "" {
		return c.plain, header, nil
	}
	text, err := os.ReadFile(c.access.CAFile)
	if err != nil {
		return nil, nil, fmt.Errorf("read ca_file: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.withCA == nil || !bytes.Equal(text, c.caText) {
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(text) {
			return nil, nil, errors.New("ca_file has no PEM certificate")
		}
		transport := c.plain.Transport.(*http.Transport).Clone()
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
		c.caText, c.withCA = text, &http.Client{Transport: transport, CheckRedirect: c.plain.CheckRedirect}
	}
	return c.withCA, header, nil
}

// parseHeaderLines parses "Name: value" lines, and skips empty lines and comments. Its errors omit
// the text, which is secret.
func parseHeaderLines(text string) (http.Header, error) {
	header := http.Header{}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, value, found := strings.Cut(line, ":")
		if !found || name == "" || strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return nil, fmt.Errorf(`line %d is not of the form "Name: value"`, i+1)
		}
		header.Add(name, strings.TrimSpace(value))
	}
	return header, nil
}

// prometheusResponse is the body of a response, whatever its status is.
type prometheusResponse struct {
	Error    string
	Warnings []string
	Data     struct {
		ResultType string
		Result     json.RawMessage
	}
}

// parsePrometheusResponse converts the results of fetch to a metric.
func parsePrometheusResponse(text []byte, fetchErr error) (metric scaling.Metric, err error) {
	var response prometheusResponse
	switch err := json.Unmarshal(text, &response); {
	case err == nil && response.Error != "":
		return metric, fmt.Errorf("%.200s", response.Error)
	case fetchErr != nil:
		return metric, fetchErr
	case err != nil:
		return metric, fmt.Errorf("read response: %w", err)
	}
	// Older versions list style hints as warnings. They do not affect the result.
	warnings := slices.DeleteFunc(response.Warnings, func(w string) bool { return strings.HasPrefix(w, "PromQL info:") })
	if len(warnings) > 0 {
		metric.Partial = fmt.Sprintf("Prometheus warns: %.200s", strings.Join(warnings, "; "))
	}
	if metric.Value, err = response.value(); err != nil && metric.Partial != "" {
		err = fmt.Errorf("%w; %s", err, metric.Partial)
	}
	return metric, err
}

// value returns the single value of the result.
func (r *prometheusResponse) value() (float64, error) {
	type point [2]any // timestamp, and the value as text
	var values []point
	switch r.Data.ResultType {
	case "scalar":
		var one point
		if err := json.Unmarshal(r.Data.Result, &one); err != nil {
			return 0, fmt.Errorf("read response: %w", err)
		}
		values = append(values, one)
	case "vector":
		var series []struct{ Value point }
		if err := json.Unmarshal(r.Data.Result, &series); err != nil {
			return 0, fmt.Errorf("read response: %w", err)
		}
		for _, one := range series {
			values = append(values, one.Value)
		}
	default:
		return 0, fmt.Errorf("the query returned a %.20q: expected a single value", r.Data.ResultType)
	}
	if len(values) != 1 {
		return 0, fmt.Errorf("the query returned %d values: expected one, as from avg(…) or sum(…)", len(values))
	}
	return parseNumber(fmt.Sprint(values[0][1]))
}

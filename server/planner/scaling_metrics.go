// This file collects autoscaling metrics from nodes and URLs.

package planner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler/scaling"
)

const (
	// maxResponseBytes limits the response of a metric source.
	maxResponseBytes = 1 << 20
	// maxConcurrentNodeQueries limits the nodes that are queried at once for one group.
	maxConcurrentNodeQueries = 16
)

// collectMetrics queries the metrics of all checks concurrently. A metric that does not arrive in
// time is marked missing.
func (p *Planner) collectMetrics(ctx context.Context, config cluster.AutoscalingConfig, g *scaledGroup, group *cluster.TaskGroup, allocs []runningAlloc, now time.Time) []scaling.Metric {
	rules := g.rules
	ctx, cancel := context.WithTimeout(ctx, metricQueryTimeout)
	defer cancel()
	all := make([]scaling.Metric, len(rules.Checks))
	var wg sync.WaitGroup
	use := sync.OnceValue(func() []allocUsage { return p.queryUsage(ctx, allocs, now.Add(-rules.Interval)) })
	ingress := sync.OnceValue(func() ingressDemand { return g.requests.update(p.sampleIngresses(ctx), g.groupKey, group.Count) })
	for i := range rules.Checks {
		check := &rules.Checks[i]
		if check.Fault != "" || check.Strategy.Name == cluster.ScaleFixed || !check.Hours.Open(now) || !rules.Hours.Open(now) {
			continue
		}
		wg.Go(func() {
			if check.Source == cluster.ScalingSourceUse {
				all[i] = aggregateUsage(check, use(), group.Count)
				return
			}
			if check.Source == cluster.ScalingSourceIngress {
				demand := ingress()
				all[i] = demand.metric(check)
				return
			}
			err := config.May(check)
			if err == nil && check.Source == cluster.ScalingSourceURL {
				all[i].Value, err = queryURL(ctx, p.metricsClient, check.Query)
			} else if err == nil {
				all[i], err = p.prometheus.query(ctx, config.Prometheus, check.Query)
			}
			if err != nil {
				all[i].Missing = err.Error()
			}
		})
	}
	wg.Wait()
	return all
}

// allocUsage is an allocation's resource usage, or the error from querying it.
type allocUsage struct {
	alloc *cluster.Allocation
	cluster.ResourceUsage
	Tasks map[string]cluster.TaskResourceUsage
	err   error
}

// queryUsage queries the resource usage of the allocations. It skips those that started after
// since, because startup cost says nothing about load.
func (p *Planner) queryUsage(ctx context.Context, allocs []runningAlloc, since time.Time) []allocUsage {
	var all []allocUsage
	for _, i := range allocs {
		if !i.since.After(since) {
			all = append(all, allocUsage{alloc: i.alloc})
		}
	}
	var wg sync.WaitGroup
	semaphore := make(chan struct{}, maxConcurrentNodeQueries)
	for i := range all {
		wg.Go(func() {
			semaphore <- struct{}{}
			defer func() { <-semaphore }()
			use, err := p.config.Measure(ctx, all[i].alloc)
			all[i].ResourceUsage, all[i].Tasks, all[i].err = use.ResourceUsage, use.Tasks, err
		})
	}
	wg.Wait()
	return all
}

// aggregateUsage computes the check's metric from the allocations' usage.
func aggregateUsage(check *cluster.ScalingCheck, all []allocUsage, count int) scaling.Metric {
	query, err := cluster.ParseUseQuery(check.Query)
	if err != nil {
		return scaling.Metric{Missing: err.Error()}
	}
	var values []float64
	for _, u := range all {
		if u.err == nil {
			values = append(values, usageValue(query.Metric, &u))
		} else {
			err = u.err
		}
	}
	toleratesMissing := query.Operation == "avg" && check.Strategy.Name == cluster.ScaleToTarget // otherwise missing allocations would count as idle
	switch {
	case count == 0:
		return scaling.Metric{}
	case len(values) == 0 && err == nil:
		return scaling.Metric{Missing: "no allocation has been running long enough"}
	case len(values) == 0 || err != nil && !toleratesMissing:
		return scaling.Metric{Missing: err.Error()}
	}
	f := scaling.Metric{Value: values[0], Of: len(values)}
	for _, v := range values[1:] {
		switch query.Operation {
		case "min":
			f.Value = min(f.Value, v)
		case "max":
			f.Value = max(f.Value, v)
		default:
			f.Value += v
		}
	}
	if query.Operation == "avg" {
		f.Value /= float64(len(values))
	}
	return f
}

func usageValue(metric string, u *allocUsage) float64 {
	reserved := cluster.Capacity{}
	g := u.alloc.Group()
	for i := range g.Tasks {
		r := u.alloc.Granted(&g.Tasks[i])
		reserved.CPU += r.CPU
		reserved.MemoryMB += r.MemoryMB
	}
	memory := float64(max(u.MemoryStats.Usage, u.MemoryStats.RSS))
	switch metric {
	case "cpu":
		return u.CpuStats.Percent
	case "cpu-allocated":
		return 100 * u.CpuStats.TotalTicks / float64(max(reserved.CPU, 1))
	case "memory":
		return memory
	}
	return 100 * memory / float64(max(reserved.MemoryMB, 1)) / (1 << 20)
}

// newMetricsClient returns the HTTP client for external metric sources and cluster services. It
// follows no redirects, because an operator has allowed only the configured address.
func newMetricsClient(services func(host string) []netip.AddrPort) *http.Client {
	dial := func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		var plain net.Dialer
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		endpoints := services(host)
		if len(endpoints) == 0 {
			return plain.DialContext(ctx, network, address)
		}
		for _, at := range endpoints[:min(len(endpoints), 3)] {
			if port != "80" && port != "443" { // for a default port, use the service's own
				address = net.JoinHostPort(at.Addr().String(), port)
			} else {
				address = at.String()
			}
			if conn, err = plain.DialContext(ctx, network, address); err == nil {
				return conn, nil
			}
		}
		return nil, err
	}
	return &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// queryURL returns the number at a URL, whose fragment is a path in a JSON response.
func queryURL(ctx context.Context, client *http.Client, query string) (float64, error) {
	address, path, _ := strings.Cut(query, "#")
	text, err := fetch(ctx, client, address, nil)
	if err != nil {
		return 0, err
	}
	return extractNumber(text, path)
}

// fetch returns the body of a response. If the status is an error, it returns both.
func fetch(ctx context.Context, client *http.Client, address string, header http.Header) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "parse URL: %w", withoutURL(err))
	}
	request.Header.Set("Accept", "application/json, text/plain")
	maps.Copy(request.Header, header)
	request.Host = cmp.Or(header.Get("Host"), request.Host)
	response, err := client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cluster.WithoutSecrets(request.URL), withoutURL(err))
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode >= 300 && response.StatusCode < 400:
		return nil, fmt.Errorf("it returned %s, and redirects are not followed: use the final URL", response.Status)
	case response.StatusCode != http.StatusOK:
		return text, fmt.Errorf("it returned %s: %.100s", response.Status, strings.TrimSpace(string(text)))
	case len(text) > maxResponseBytes:
		return nil, fmt.Errorf("the response exceeds the limit of %d MB", maxResponseBytes>>20)
	}
	return text, nil
}

// withoutURL strips the URL from an error. The URL may contain a password or token, and more users
// can read messages than job files.
func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}

// extractNumber returns the number in a response: the whole text, or the JSON value at a path such
// as messages.ready or queues.0.length.
func extractNumber(text []byte, path string) (float64, error) {
	if path == "" {
		return parseNumber(strings.TrimSpace(string(text)))
	}
	var value any
	if err := json.Unmarshal(text, &value); err != nil {
		return 0, fmt.Errorf("the response is not valid JSON: %w", err)
	}
	steps := strings.Split(path, ".")
	if rest, pointer := strings.CutPrefix(path, "/"); pointer { // for names that contain a dot
		steps = strings.Split(rest, "/")
	}
	for i, step := range steps {
		found := false
		switch inner := value.(type) {
		case map[string]any:
			value, found = inner[step]
		case []any:
			n, err := strconv.Atoi(step)
			if found = err == nil && n >= 0 && n < len(inner); found {
				value = inner[n]
			}
		}
		if !found {
			return 0, fmt.Errorf("the response has no value at %.100q", strings.Join(steps[:i+1], "."))
		}
	}
	if n, ok := value.(float64); ok {
		return n, nil
	}
	return parseNumber(fmt.Sprint(value))
}

func parseNumber(text string) (float64, error) {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		return 0, fmt.Errorf("%.60q is not a number", text)
	}
	return n, nil
}

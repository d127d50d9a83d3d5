// This file implements the network probes and HTTP hooks of tasks, with the rules of Kubernetes.

package probe

import (
	"context"
	"errors"
	"net/http"

	"github.com/cluster/cluster/cluster"
)

// RunForTask is like [Run], but sends HTTP requests with [Get].
func RunForTask(ctx context.Context, c cluster.Check, address string) (status string, code int, output string) {
	if c.Type != cluster.CheckHTTP {
		return Run(ctx, c, address)
	}
	code, output, err := Get(ctx, c, address)
	switch {
	case err != nil:
		return cluster.CheckFailure, code, "nomad: " + err.Error()
	case code < http.StatusOK || code >= http.StatusBadRequest:
		return cluster.CheckFailure, code, output
	}
	return cluster.CheckSuccess, code, output
}

// Get sends the check's HTTP request to a task. It does not verify certificates, and follows only the
// redirects that stay on the task's host.
func Get(ctx context.Context, c cluster.Check, address string) (code int, output string, err error) {
	// Applications recognize probes by this user agent, for example to leave them out of their logs.
	header := http.Header{"User-Agent": {"kube-probe/1.0"}, "Accept": {"*/*"}}
	for key, values := range c.Header {
		header[http.CanonicalHeaderKey(key)] = values
	}
	c.Header = header
	return requestHTTP(ctx, &http.Client{Transport: directTransport{skipVerify: true}, CheckRedirect: stayOnHost}, c, address)
}

func stayOnHost(next *http.Request, via []*http.Request) error {
	const maxRedirects = 10
	switch {
	case next.URL.Hostname() != via[0].URL.Hostname():
		return http.ErrUseLastResponse
	case len(via) >= maxRedirects:
		return errors.New("too many redirects")
	}
	return nil
}

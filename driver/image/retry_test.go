package image

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestLayerRetrySchedule lists the requests for a layer while a mirror and the registry keep failing.
func TestLayerRetrySchedule(t *testing.T) {
	for _, c := range []struct {
		mirror, registry statusError
		want             string
	}{
		{statusError{status: 404}, statusError{status: 404}, "mirror 0s, registry 0s: 404"},
		{statusError{status: 404}, statusError{status: 503}, "mirror 0s, registry 0s, registry 100ms, registry 300ms, registry 700ms, registry 1.5s, registry 3.1s: 503"},
		{statusError{status: 404}, statusError{status: 429, retryAfter: 10 * time.Second}, "mirror 0s, registry 0s, registry 10s, registry 20s, registry 30s, registry 40s, registry 50s: 429"},
		{statusError{status: 429, retryAfter: time.Hour}, statusError{status: 429, retryAfter: time.Hour}, "mirror 0s, registry 0s: 429"},
		{statusError{status: 502}, statusError{status: 403}, "mirror 0s, registry 0s, mirror 100ms, mirror 300ms, mirror 700ms, mirror 1.5s, mirror 3.1s: 403"},
	} {
		sources := newLayerSources([]*endpoint{{host: "mirror", upstream: "registry"}, {host: "registry"}})
		start := time.Unix(1e9, 0)
		now, requests := start, []string{}
		for source := sources.next(); source != nil; source = sources.next() {
			if source.notBefore.After(now) {
				now = source.notBefore
			}
			requests = append(requests, fmt.Sprint(source.host, " ", now.Sub(start)))
			sources.recordFailure(source, map[string]error{"mirror": &c.mirror, "registry": &c.registry}[source.host], false, now)
		}
		if got := fmt.Sprint(strings.Join(requests, ", "), ": ", statusOf(sources.err)); got != c.want {
			t.Errorf(" got %s\nwant %s", got, c.want)
		}
	}
}

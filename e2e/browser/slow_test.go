package browser

import (
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
)

// slowNetwork is a poor mobile connection: 400 kbit/s with a 400 ms round trip.
var slowNetwork = network.Conditions{Latency: 400, DownloadThroughput: 50_000, UploadThroughput: 50_000}

// TestPageLoadOnSlowNetwork loads pages with a cold and a warm cache.
func TestPageLoadOnSlowNetwork(t *testing.T) {
	slow(t)
	p := open(t, phone)
	signIn(p)
	p.do(call(network.ClearBrowserCache, cdp.Empty{}))
	get(p, query(network.EmulateNetworkConditionsByRule, network.EmulateNetworkConditionsByRuleParams{MatchedNetworkConditions: []*network.Conditions{&slowNetwork}}))
	for _, path := range []string{"/ui/", "/ui/", "/ui/jobs", "/ui/jobs"} {
		start := time.Now()
		p.visit(path)
		const painted = `performance.getEntriesByName("first-contentful-paint")[0]?.startTime`
		p.until("the first text", painted)
		t.Logf("%s: first paint after %.0f ms, loaded after %d ms, response after %.0f ms", path, get(p, chromedp.Evaluate[float64](painted)), time.Since(start).Milliseconds(),
			get(p, chromedp.Evaluate[float64](`performance.getEntriesByType("navigation")[0].responseEnd`)))
		if waits := get(p, chromedp.Evaluate[int](`performance.getEntriesByType("resource").filter(one => one.renderBlockingStatus === "blocking").length`)); waits > 0 {
			t.Errorf("%s: %d resources block rendering, want none", path, waits)
		}
	}
}

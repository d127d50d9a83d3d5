package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/chromedp/chromedp"
)

// failFirstRefresh makes the page's next request for itself return the result of a JavaScript
// expression, which can use the request's options. That request's timeout is shortened.
const failFirstRefresh = `{
	const real = fetch, timeout = AbortSignal.timeout.bind(AbortSignal);
	AbortSignal.timeout = milliseconds => timeout(window.refreshFailed ? milliseconds : 100);
	window.fetch = (address, options) => {
		if (address !== location.href) return real(address, options);
		window.fetch = real;
		window.refreshFailed = true;
		return %s;
	};
}`

// TestFailedRefreshIsRetried checks that a page shows a change although the refresh for its only
// event has failed and the event stream stays connected.
func TestFailedRefreshIsRetried(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	signIn(p)
	for name, failure := range map[string]string{
		"network-error": `Promise.reject(new TypeError("Failed to fetch"))`,
		"server-error":  `Promise.resolve(new Response("", {status: 503}))`,
		"no-response":   `new Promise((_, reject) => options.signal?.addEventListener("abort", reject))`,
	} {
		p.visit("/ui/variables")
		p.until("the event stream", `document.getElementById("live").dataset.state === "on"`)
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(failFirstRefresh, failure)))
		path := "retried/" + name
		cluster(t, "var", "put", "-force", path, "key=value")
		t.Cleanup(func() { cluster(t, "var", "purge", path) })
		p.until("the refresh to fail", `window.refreshFailed`)
		p.see(path)
	}
}

// expireNoticeDuringRefresh does what the notice's timer does, while the next refresh is in flight.
const expireNoticeDuringRefresh = `{
	const real = fetch;
	window.fetch = async (address, options) => {
		const isRefresh = address === location.href, response = await real(address, options);
		if (isRefresh) {
			history.replaceState(null, "", location.pathname);
			document.querySelector(".notice")?.remove();
			new MutationObserver(() => { window.noticeRestored ||= !!document.querySelector(".notice"); })
				.observe(document.body, {childList: true, subtree: true, attributes: true});
		}
		return response;
	};
}`

func TestSlowRefreshDoesNotRestoreExpiredNotice(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	signIn(p)
	const name = "expired-notice"
	p.visit("/ui/jobs?done=removed")
	p.until("the event stream", `document.getElementById("live").dataset.state === "on"`)
	p.do(chromedp.Evaluate[chromedp.Void](expireNoticeDuringRefresh))
	submit(t, name, fmt.Sprintf(webJob, name, os.Getenv("HELLO_BIN")))
	p.see(name)
	if get(p, chromedp.Evaluate[bool](`window.noticeRestored === true`)) {
		t.Error("the refresh has restored the notice")
	}
}

// TestImpactFollowsChanges checks that the script fetches the prediction, which a refresh leaves out.
func TestImpactFollowsChanges(t *testing.T) {
	slow(t)
	var nodes []struct{ ID, Name string }
	if err := json.Unmarshal([]byte(cluster(t, "node", "status", "-json")), &nodes); err != nil {
		t.Fatal(err)
	}
	const name, impact = "pinned-later", `document.getElementById("impact").innerText`
	home, node := open(t, desktop), open(t, phone)
	signIn(home)
	signIn(node)
	home.visit("/ui/")
	node.visit("/ui/clients/" + nodes[0].ID)
	node.until("the first prediction", impact+`.includes("Quorum")`)
	service(t, name, "", 1, 100, `[]`, "constraint {\n attribute = \"${node.unique.id}\"\n value = \""+nodes[0].ID+"\"\n}")
	node.until("the pinned job in the prediction", fmt.Sprintf("%s.includes(%q)", impact, name))
	home.until("the node in the summary", fmt.Sprintf(`/%s \(\d+ service/.test(%s)`, nodes[0].Name, impact))
	node.screenshot("node-outage")
	home.screenshot("cluster-outage")
}

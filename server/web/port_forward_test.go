package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

func TestForwardTargetsNeedExecOnTheirJob(t *testing.T) {
	w := newTestAPI(t)
	allocs := w.populate("shop", "blog") // both offer the service "web"
	shop, blog := allocs[0].ID.String(), allocs[1].ID.String()
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	w.requireAuth(map[string]string{
		"all":    `namespace "default" { capabilities = ["alloc-exec"] }`,
		"reader": `namespace "default" { policy = "read" }`,
		"shop":   "namespace \"default\" {\n job \"shop\" { capabilities = [\"alloc-exec\"] }\n}",
	})
	targets := api.PortForwardTargets.Path + "?name="
	for _, c := range []struct {
		token, path string
		status      int
		want        string
	}{
		{"all", targets + "web", 200, `["` + shop + `","` + blog + `"]`},
		{"all", targets + "blog", 200, `{"Resolved":{"Name":"blog","Job":true,"Group":"app"},"Allocations":["` + blog + `"]}`},
		{"all", targets + "web&job=true", 404, "no such service or job"},
		{"all", targets + "web&group=other", 404, `with group "other"`},
		{"all", targets + "web&namespace=*", 400, "one namespace"},
		{"shop", targets + "web", 200, `["` + shop + `"]`},
		{"shop", targets + "blog", 404, "no such service or job"},
		{"shop", api.AllocPortForward.URL(shop), 200, ""},
		{"shop", api.AllocPortForward.URL(blog), 403, `"alloc-exec"`},
		{"reader", targets + "web", 403, `"alloc-exec"`},
		{"reader", api.AllocPortForward.URL(shop), 403, `"alloc-exec"`},
	} {
		if got := w.doAs(HostIdentity{Standing: Remote}, c.token, "GET", c.path, ""); got.Code != c.status || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%s, %s: %d %s, want %d and %s", c.token, c.path, got.Code, got.Body, c.status, c.want)
		}
	}
}

func TestRepeatedForwardsShareAnAuditEntry(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.requireAuth(nil)
	refuse := true
	w.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if refuse {
			WriteError(w, cluster.Errorf(cluster.CodeRejected, "refused"))
		}
		refuse = false
	})
	for _, port := range []string{"80", "80", "80", "81", "80"} {
		w.doAs(HostIdentity{Standing: Operator, Name: "root"}, "", "GET", api.AllocPortForward.URL(alloc.ID.String())+"?port="+port, "")
	}
	var got strings.Builder
	var last *cluster.AuditEntry
	for last = range acl.AuditEntries(w.Snapshot()) {
		if last.Action == "forward port" {
			fmt.Fprintf(&got, "%s: %s\n", strings.Replace(last.Object, alloc.ID.Short(), "ID", 1), last.Result)
		}
	}
	if want := "web.app[0] (ID) port 80: refused\nweb.app[0] (ID) port 80: \nweb.app[0] (ID) port 81: \n"; got.String() != want {
		t.Errorf("got\n%swant\n%s", got.String(), want)
	}
	var recent recentForwards
	if now := time.Now(); recent.covers(last, now) || !recent.covers(last, now.Add(time.Minute)) || recent.covers(last, now.Add(forwardAuditInterval)) {
		t.Error("an entry does not cover exactly its interval")
	}
}

package ui

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

func TestRouteTitlesAndLinks(t *testing.T) {
	listeners := []listenerRow{{Entry: "http", Address: "[::]:80"}, {Entry: "https", Address: "[::]:8443"}, {Entry: "pg", Address: "[::]:5432"}}
	for _, c := range []struct {
		protocol, rule, entries string
		title, link             string
	}{
		{route.HTTP, "Host(`shop.example.org`)", "", "shop.example.org", "https://shop.example.org:8443"},
		{route.HTTP, "Host(`shop.example.org`) && PathPrefix(`/api`)", "http", "shop.example.org/api", "http://shop.example.org/api"},
		{route.HTTP, "Host(`a`) || Host(`b`)", "https", "Host(`a`) || Host(`b`)", ""},
		{route.HTTP, "Host(`javascript:alert(1)`)", "", "Host(`javascript:alert(1)`)", ""},
		{route.TCP, "HostSNI(`*`)", "pg", "port 5432", ""},
		{route.TCP, "HostSNI(`db.example.org`)", "https", "HostSNI(`db.example.org`)", ""},
		{route.UDP, "", "pg", "port 5432", ""},
	} {
		got := newRouteRow(route.RouterState{Protocol: c.protocol, Rule: c.rule, Entries: strings.Fields(c.entries)}, listeners)
		if got.Title != c.title || got.Link != c.link {
			t.Errorf("%s at %q: %q leads to %q, want %q to %q", c.rule, c.entries, got.Title, got.Link, c.title, c.link)
		}
	}
}

func TestServiceListFilterAndPagination(t *testing.T) {
	w := newTestUI(t)
	list := api.ServiceList{Namespace: "shop"}
	for i := range 250 {
		list.Services = append(list.Services, api.ServiceStub{ServiceName: "s" + thousands(i), Tags: []string{"n" + thousands(i%2)}, Endpoints: 2, Passing: i % 3})
	}
	w.responses["GET "+api.ServicesList.Path] = []api.ServiceList{list}
	rows := func(path string) int { return strings.Count(w.get(path).Body.String(), `<tr id=`) }
	if got := []int{rows("/ui/services"), rows("/ui/services?page=2"), rows("/ui/services?page=9"), rows("/ui/services?find=S249"), rows("/ui/services?find=n1&page=1")}; got[0] != 100 || got[1] != 50 || got[2] != 0 || got[3] != 1 || got[4] != 25 {
		t.Errorf("rows: %d, want 100, 50, 0, 1 and 25", got)
	}
	if text := w.get("/ui/services?find=s&page=0").Body.String(); !strings.Contains(text, "No healthy allocations") || !strings.Contains(text, "1 of 2 allocations healthy") || !strings.Contains(text, "find=s&amp;page=1") {
		t.Errorf("want the health summaries and a page link in\n%s", text)
	}
}

// TestCertificateListActions checks that Renew appears only for renewable certificates and
// permitted users.
func TestCertificateListActions(t *testing.T) {
	w := newTestUI(t)
	soon := time.Now().Add(48 * time.Hour)
	w.responses["GET "+api.CertificatesList.Path] = []cluster.CertificateStatus{
		{Names: []string{"shop.example.org"}, Source: route.SourceACME, Trouble: "no name server knows it", Next: soon},
		{Names: []string{"old.example.org"}, Source: route.SourceFile, From: "/etc/old.crt", Ends: soon},
	}
	text := w.get("/ui/certificates").Body.String()
	for _, want := range []string{"No name server knows it", "Not issued yet", "in 47 h", "is not renewed automatically"} {
		if !strings.Contains(text, want) {
			t.Errorf("want %q in\n%s", want, text)
		}
	}
	if strings.Contains(text, "Renew…") {
		t.Error("a user without permission sees the Renew button")
	}
	w.responses["GET "+api.AccessMay.URL(string(api.WriteNode))] = api.AuthzResult{}
	if text := w.get("/ui/certificates").Body.String(); strings.Count(text, ">Renew…") != 1 {
		t.Errorf("want one Renew button in:\n%s", text)
	}
	w.responses["PUT "+api.CertificateRenew.URL("shop.example.org")] = map[string]any{}
	if got := w.post("/ui/certificates/renew", url.Values{"name": {"shop.example.org"}}, sameOriginHeaders...); got.Header().Get("Location") != "/ui/certificates?renewed=shop.example.org" {
		t.Errorf("got %d\n%s\nwant a redirect to the list", got.Code, got.Body)
	}
	for name, known := range map[string]bool{"shop.example.org": true, "shop. Call 555 at once: it": false} {
		if text := w.get("/ui/certificates?renewed=" + url.QueryEscape(name)).Body.String(); strings.Contains(text, "Renewing the certificate for "+name) != known {
			t.Errorf("%s:\n%s\nwant a renewal notice = %v", name, text, known)
		}
	}
}

func TestIngressLinkRequiresNodeRead(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.ServicesList.Path] = []api.ServiceList{}
	if text := w.get("/ui/services").Body.String(); strings.Contains(text, `href="/ui/ingress"`) {
		t.Errorf("a user without node:read sees the ingress link:\n%s", text)
	}
	w.responses["GET "+api.AccessMay.URL(string(api.ReadNode))] = api.AuthzResult{}
	if text := w.get("/ui/services").Body.String(); !strings.Contains(text, `href="/ui/ingress"`) {
		t.Errorf("want an ingress link in:\n%s", text)
	}
}

// TestServiceInstanceStatus includes an instance that is unhealthy but receives traffic.
func TestServiceInstanceStatus(t *testing.T) {
	for _, c := range []struct {
		one       cluster.ServiceInstanceStatus
		condition cluster.Condition
		message   string
	}{
		{cluster.ServiceInstanceStatus{Behind: true}, cluster.ConditionHealthy, "healthy"},
		{cluster.ServiceInstanceStatus{Behind: true, Unchecked: true}, cluster.ConditionHealthy, "no health check"},
		{cluster.ServiceInstanceStatus{Behind: true, Unchecked: true, Ailing: true}, cluster.ConditionUnhealthy, "HEALTHCHECK"},
		{cluster.ServiceInstanceStatus{Reason: cluster.AbsentStarting, Why: "starts"}, cluster.ConditionChanging, "starts"},
		{cluster.ServiceInstanceStatus{Reason: cluster.AbsentNode, Why: "its node is away", Ailing: true}, cluster.ConditionUnhealthy, "its node is away"},
	} {
		if condition, message := instanceStatus(c.one); condition != c.condition || !strings.Contains(message, c.message) {
			t.Errorf("%+v is %s: %s, want %s: %s", c.one, condition, message, c.condition, c.message)
		}
	}
}

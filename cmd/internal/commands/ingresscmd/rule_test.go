package ingresscmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

func TestRoutesWithSameRuleShowRouterName(t *testing.T) {
	const shop, blog = "Host(`shop.example.org`)", "Host(`blog.example.org`)"
	routes := []ingress.RouteState{{Name: "plain@shop", Rule: shop}, {Name: "secure@shop", Rule: shop}, {Name: "blog@blog", Rule: blog}}
	for i, want := range []string{shop + " (plain@shop)", shop + " (secure@shop)", blog} {
		if got := routeLabel(routes, routes[i]); got != want {
			t.Errorf("the route %s is shown as %s, want %s", routes[i].Name, got, want)
		}
	}
}

// A backend's requests are listed once, not under each rule that routes to it.
func TestBackendsAreListedOncePerService(t *testing.T) {
	sent := func(id string, total uint64) []ingress.EndpointState {
		return []ingress.EndpointState{{ID: id, Address: "10.0.0.1:20000", Requests: ingress.Requests{Total: total}}}
	}
	var out strings.Builder
	printBackends((&cli.Output{Printer: termfmt.Printer{Out: &out}}), []ingress.RouteState{
		{Name: "a@shop", Rule: "Host(`a`)", Service: "api@shop", Endpoints: sent("one", 7)},
		{Name: "b@shop", Rule: "Host(`b`)", Service: "web@shop", Endpoints: sent("two", 2)},
		{Name: "c@shop", Rule: "Host(`c`)", Service: "api@shop", Endpoints: sent("one", 7)},
	})
	const want = `
Service   Backend  Address         Requests  Errors  Active  Last Error
api@shop  one      10.0.0.1:20000  7         0       0       <none>
web@shop  two      10.0.0.1:20000  2         0       0       <none>
`
	if out.String() != want {
		t.Errorf("output:%s\nwant:%s", out.String(), want)
	}
}

package route

import (
	"fmt"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// registered is a service block of an allocation. A negative port means that its checks fail.
type registered struct {
	job   string
	alloc byte
	port  int
	tags  string
}

// reached returns the ports that each request reaches. Jobs are ordered in age by first mention.
func reached(t *testing.T, all []registered, requests []string) []string {
	t.Helper()
	member := cluster.Member{State: cluster.MemberAlive}
	for _, r := range all {
		age := slices.IndexFunc(all, func(other registered) bool { return other.job == r.job })
		member.Endpoints = append(member.Endpoints, cluster.Endpoint{
			Alloc: cluster.ID{r.alloc}, Namespace: "default", Service: r.job, Tags: strings.Split(r.tags, ";"),
			Address: netip.MustParseAddr("192.0.2.1"), Port: uint16(max(r.port, -r.port)), Passing: r.port > 0,
			Outside: &cluster.IngressTarget{Job: r.job, Group: "g", Age: uint64(age + 1)}})
	}
	parts, _ := new(TagCache).Read(TaggedServices(cluster.NewCatalog([]cluster.Member{member}), []string{cluster.IngressDomain}))
	table, _ := BuildTable(parts, []string{"a:5432", "b:5433"})
	m, fault := Compile(table)
	if len(fault) > 0 {
		t.Fatal(fault)
	}
	var got []string
	for _, request := range requests {
		request, _, _ = strings.Cut(request, " ")
		var router *Router
		if entry, tcp := strings.CutPrefix(request, "tcp:"); tcp {
			router = m.TCP(entry, "", netip.Addr{})
		} else {
			router = m.HTTP(EntryHTTP, httptest.NewRequest("GET", "http://"+request, nil), netip.Addr{})
		}
		if router != nil {
			for _, e := range table.Services[router.Service].Endpoints {
				request += fmt.Sprint(" ", e.Address.Port())
			}
		}
		got = append(got, request)
	}
	return got
}

func TestRequestsReachMatchingEndpoints(t *testing.T) {
	const rule = "traefik.http.routers.r.rule="
	for _, c := range []struct {
		name string
		all  []registered
		want []string
	}{
		{"canary tags", []registered{{"shop", 1, 1, "ingress.host=shop.test"}, {"shop", 2, 2, "ingress.host=preview.test"}},
			[]string{"shop.test 1", "preview.test 2"}},
		{"canary tags of Fabio", []registered{{"shop", 1, 1, "urlprefix-shop.test/"}, {"shop", 2, 2, "urlprefix-preview.test/"}},
			[]string{"shop.test 1", "preview.test 2"}},
		{"canary tags of Traefik", []registered{{"shop", 1, 1, rule + "Host(`shop.test`)"}, {"shop", 2, 2, rule + "Host(`preview.test`)"}},
			[]string{"shop.test 1", "preview.test 2"}},
		{"canary without canary tags", []registered{{"shop", 1, 1, "ingress.host=shop.test"}, {"shop", 2, 2, "ingress.host=shop.test;canary"}},
			[]string{"shop.test 1 2"}},
		{"two ports", []registered{{"shop", 1, 1, "ingress.host=shop.test"}, {"shop", 1, 2, "ingress.host=admin.test"}},
			[]string{"shop.test 1", "admin.test 2"}},
		{"two TCP ports", []registered{{"db", 1, 1, "ingress.port=5432"}, {"db", 1, 2, "ingress.port=5433"}},
			[]string{"tcp:a 1", "tcp:b 2"}},
		{"a failing port does not fall back to the other", []registered{{"shop", 1, 1, "ingress.host=shop.test"}, {"shop", 1, -2, "ingress.host=shop.test/admin"}},
			[]string{"shop.test/ 1", "shop.test/admin"}},
		{"an update adds a host", []registered{{"shop", 1, 1, "ingress.host=a.test"}, {"shop", 2, 2, "ingress.host=a.test,longer.test"}},
			[]string{"a.test 1 2", "longer.test 2"}},
		{"an update swaps a host", []registered{{"shop", 1, 1, rule + "Host(`a.test`) || Host(`b.test`)"}, {"shop", 2, 2, rule + "Host(`a.test`) || Host(`longer.test`)"}},
			[]string{"a.test 1 2", "b.test 1", "longer.test 2"}},
		{"an update renames the router", []registered{{"shop", 1, 1, rule + "Host(`a.test`)"}, {"shop", 2, 2, "traefik.http.routers.s.rule=Host(`a.test`)"}},
			[]string{"a.test 1 2"}},
		{"a starting version takes nothing", []registered{{"shop", 1, 1, "ingress.host=a.test"}, {"shop", 2, -2, "ingress.host=a.test,longer.test,a.test/api"}},
			[]string{"a.test 1", "a.test/api 1", "longer.test"}},
		{"a router of another job", []registered{{"shop", 1, 1, "ingress.host=a.test"}, {"shop", 2, 2, "ingress.host=a.test;v2"},
			{"front", 3, 3, rule + "Host(`b.test`);traefik.http.routers.r.service=shop"}},
			[]string{"b.test 1 2"}},

		{"a path before a site with long names", []registered{{"site", 1, 1, "ingress.host=shop.test,a-very-long-name-of-the-same-old-shop.test"}, {"api", 2, 2, "ingress.host=shop.test;ingress.path=/api"}},
			[]string{"shop.test/api/x 2", "shop.test/api 2", "shop.test/apiary 1"}},
		{"the longer path", []registered{{"api", 1, 1, "ingress.host=shop.test,www.shop.test,old.test;ingress.path=/api"}, {"v2", 2, 2, "ingress.host=shop.test/api/v2"}},
			[]string{"shop.test/api/v2/x 2", "shop.test/api/v1 1"}},
		{"an exact host before a wildcard", []registered{{"all", 1, 1, "ingress.host=*.shop.test,*.shop.test/api"}, {"one", 2, 2, "ingress.host=a.shop.test"}},
			[]string{"a.shop.test/ 2", "a.shop.test/api 2", "b.shop.test/ 1"}},
		{"a host before any host", []registered{{"any", 1, 1, "ingress.path=/a/long/path"}, {"one", 2, 2, "ingress.host=a.test"}},
			[]string{"a.test/a/long/path 2", "b.test/a/long/path 1"}},
		{"a path before a site of Fabio", []registered{{"site", 1, 1, "urlprefix-shop.test/"}, {"api", 2, 2, "ingress.host=shop.test/api"}},
			[]string{"shop.test/api 2", "shop.test/ 1"}},
		{"a path before a site of Traefik", []registered{{"site", 1, 1, rule + "Host(`shop.test`) && PathPrefix(`/`)"}, {"api", 2, 2, "ingress.host=shop.test/api"}},
			[]string{"shop.test/api 2", "shop.test/ 1"}},
		{"a path of Traefik before a site", []registered{{"site", 1, 1, "ingress.host=shop.test,a-very-long-name-of-the-same-old-shop.test"}, {"api", 2, 2, rule + "Host(`shop.test`) && PathPrefix(`/api`)"}},
			[]string{"shop.test/api 2", "shop.test/ 1"}},
		{"the older job keeps a host", []registered{{"old", 1, 1, "ingress.host=a.test,longer.test"}, {"new", 2, 2, rule + "Host(`longer.test`) || Host(`a.test`) || Host(`b.test`)"},
			{"newer", 3, 3, "urlprefix-a.test/;ingress.host=b.test,c.test"}},
			[]string{"a.test/ 1", "longer.test/ 1", "b.test/ 2", "c.test/ 3"}},
	} {
		if got := reached(t, c.all, c.want); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

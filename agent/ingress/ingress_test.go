package ingress

import (
	"fmt"
	"maps"
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

func TestHostRuleRoutesToService(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("shop"))))
	w.addRoute("blog", "Host(`blog.example.org`)", serviceOf(startBackend(t, respondWith("blog"))))
	w.apply()
	for _, name := range []string{"shop", "blog"} {
		if resp, text := w.get("http://" + name + ".example.org/"); resp.StatusCode != http.StatusOK || text != name {
			t.Errorf("%s: got %s %q, want 200 and the service's name", name, resp.Status, text)
		}
	}
	if resp, text := w.get("http://other.example.org/"); resp.StatusCode != http.StatusNotFound {
		t.Errorf("unknown host: got %s %q, want 404", resp.Status, text)
	}
	s := w.state()
	if len(s.Routes) != 2 || s.Routes[1].Name != "shop" || s.Routes[1].Total != 1 || s.Routes[1].ByStatus["2xx"] != 1 || s.Routes[1].Endpoints[0].Total != 1 {
		t.Errorf("state = %+v, want 2 routes and one successful request to shop", s)
	}
}

// BenchmarkApplyConfig changes one backend in a table with many routers.
func BenchmarkApplyConfig(b *testing.B) {
	for _, count := range []int{100, 10_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			p, err := newProcess(Config{})
			if err != nil {
				b.Fatal(err)
			}
			f := RoutingConfig{Table: route.Table{Services: map[string]route.Service{}}}
			for i := range count {
				name := fmt.Sprint("service", i)
				f.Table.Routers = append(f.Table.Routers, route.Router{Name: name, Protocol: route.HTTP, Rule: "Host(`" + name + ".example.org`)", Priority: 1, Service: name})
				f.Table.Services[name] = serviceOf(endpointOf(tcpAddr(fmt.Sprint("127.0.0.1:", 1000+i%50000))))
			}
			for i := 0; b.Loop(); i++ {
				f.Table.Services = maps.Clone(f.Table.Services)
				f.Table.Services["service1"] = serviceOf(endpointOf(tcpAddr(fmt.Sprint("127.0.0.1:", 1000+i))))
				p.applyConfig(f)
			}
		})
	}
}

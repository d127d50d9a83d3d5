package ingressctl

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

func TestAuthenticationServiceIsFoundByItsAlias(t *testing.T) {
	node := cluster.Member{Record: cluster.Record{Node: cluster.ID{1}}, State: cluster.MemberAlive}
	add := func(host byte, namespace, domain string, readiness cluster.NetworkReadiness, headless bool) {
		node.NetworkEndpoints = append(node.NetworkEndpoints, cluster.NetworkEndpoint{Alloc: cluster.ID{host}, Namespace: namespace, Network: "kube", Domain: domain,
			Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, host})}, Readiness: readiness,
			Blocks: []cluster.PublishedAlias{{Name: "auth", Headless: headless, Ports: []cluster.PublishedPort{{TransportPort: cluster.TransportPort{Port: 80}, To: 9091}}}}})
	}
	add(1, "shop", "", cluster.NetworkReady, false)
	add(2, "sso", "cluster.local", cluster.NetworkReady, false)
	add(3, "sso", "cluster.local", cluster.NetworkRunning, false)
	add(4, "private", "", cluster.NetworkReady, false)
	add(5, "headless", "cluster.local", cluster.NetworkReady, true)
	catalog := cluster.NewCatalog([]cluster.Member{node})
	for address, want := range map[string]string{
		"http://auth/": "[10.0.0.1:9091]", "http://Auth.sso:80": "[10.0.0.2:9091]", "http://auth.sso.svc.cluster.local./": "[10.0.0.2:9091]", "http://auth.headless.svc:81": "[10.0.0.5:81]",
		"https://auth/": "[]", "http://other/": "[]", "http://auth.private/": "[]", "http://auth.sso.example.org/": "[]",
	} {
		for _, protocol := range []*route.AuthRequest{nil, {}} {
			network := &route.AliasNetwork{Namespace: "shop", Name: "kube"}
			resolved, problems := resolveAuth(map[string]route.Middleware{"m": {ForwardAuth: &route.ForwardAuth{Address: address, Network: network, AuthRequest: protocol}}}, nil, catalog)
			if got := fmt.Sprint(resolved["m"].ForwardAuth.Network.Backends); got != want || (len(problems) > 0) != (want == "[]") || network.Backends != nil {
				t.Errorf("%s = %s, %v; want %s, and an unchanged argument", address, got, problems, want)
			}
		}
	}
}

func TestMiddlewareGetsOnlyTheUsersOfItsJob(t *testing.T) {
	users := []api.IngressUsers{{Namespace: "shop", Job: "web", Item: "staff", Users: []string{"ann:{SHA}a"}}}
	for from, want := range map[route.JobItem]int{
		{Namespace: "shop", Job: "web", Item: "staff"}: 1, {Namespace: "other", Job: "web", Item: "staff"}: 0,
		{Namespace: "shop", Job: "other", Item: "staff"}: 0, {Namespace: "shop", Job: "web", Item: "other"}: 0,
	} {
		auth := &route.BasicAuth{UsersFrom: &from}
		resolved, problems := resolveAuth(map[string]route.Middleware{"m": {BasicAuth: auth}}, users, nil)
		if got := resolved["m"].BasicAuth.Users; len(got) != want || len(problems) != 1-want || auth.Users != nil {
			t.Errorf("%+v has %q, %v; want %d users, and an unchanged argument", from, got, problems, want)
		}
	}
}

func TestUsersAreCachedUntilTheyAreRemoved(t *testing.T) {
	config := Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	for _, users := range [][]api.IngressUsers{{{Job: "web", Users: []string{"ann:{SHA}a"}}}, nil} {
		c := &Controller{cfg: config}
		if err := c.saveUserCache(users); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(c.userCachePath()); err == nil && info.Mode().Perm() != 0o600 {
			t.Errorf("the cache has the mode %v", info.Mode())
		}
		if c.loadRouteCache(); !reflect.DeepEqual(c.idle.users, users) {
			t.Errorf("got %+v, want %+v", c.idle.users, users)
		}
	}
}

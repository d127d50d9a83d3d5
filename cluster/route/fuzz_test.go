package route

import (
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

// FuzzTags parses tags, one per line, and routes a request with the resulting table.
func FuzzTags(f *testing.F) {
	for _, seed := range []string{
		"traefik.enable=true\ntraefik.http.routers.a.rule=Host(`a`)\ntraefik.http.routers.a.middlewares=b@file,c\ntraefik.http.middlewares.c.chain.middlewares=c",
		"traefik.http.routers.a.tls.domains[0].main=x\ntraefik.http.services.a.b.loadbalancer.server.port=8080\ntraefik.frontend.rule=Host:a;PathPrefixStripRegex:/{b:c}",
		"urlprefix-a/b strip=/b deny=ip:10.0.0.0/33,ip:::1/1 redirect=301,x$path\nurlprefix-:3306 proto=tcp\nurlprefix-\ningress.host=*.a,b\ningress.path=/{x\ningress.port=53/udp",
		"traefik.tcp.routers.a.rule=HostSNI(`*`)\ntraefik.tcp.routers.a.entrypoints=5432\ntraefik.udp.routers.a.entrypoints=x\ntraefik.http.middlewares.a.headers.customrequestheaders.=x",
		"traefik.frontend.headers.customRequestHeaders=a:b||:\ntraefik.http.middlewares.a.basicauth.users=a:$$b\ntraefik.http.services..loadbalancer.server.url=http://[::1]:99999",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		o := TaggedService{Origin: Origin{"default", "j", "s", 1}, Tags: strings.Split(text, "\n"), Endpoints: []Endpoint{{Address: netip.MustParseAddrPort("10.0.0.1:20000"), ID: "i", Inner: 8080}}}
		part, problems := ParseTags(o)
		other := o
		other.Job, other.Age = "k", 2
		rival, _ := ParseTags(other)
		ConflictFilter([]ServiceRoutes{part})("s", o.Tags)
		table, more := BuildTable([]ServiceRoutes{part, rival}, []string{"x", "pg:5432"})
		for _, p := range append(problems, more...) {
			if p.Text == "" || p.Tag < 0 || p.Tag > len(o.Tags) || !strings.HasPrefix(p.Place, "service ") {
				t.Fatalf("%q has the problem %+v, want a text, a tag and a location", text, p)
			}
		}
		m, fault := Compile(table)
		if len(fault) > 0 {
			t.Fatalf("tags %q give an invalid table: %v", text, fault)
		}
		for _, r := range table.Routers {
			if _, found := table.Services[r.Service]; !found || r.Priority == 0 {
				t.Fatalf("tags %q give a router without a service or priority: %+v", text, r)
			}
			for _, name := range r.Middlewares {
				if _, found := table.Middlewares[name]; !found {
					t.Fatalf("%q lacks %s", text, name)
				}
			}
		}
		table.Hosts()
		m.HTTP(EntryHTTP, httptest.NewRequest("GET", "http://a/b", nil), netip.Addr{})
		if hidden, _ := ParseTags(TaggedService{Tags: append(o.Tags, "traefik.enable=false")}); hidden.Served() {
			t.Fatalf("%q is served in spite of traefik.enable=false", text)
		}
	})
}

func FuzzParseUsers(f *testing.F) {
	f.Add("# staff\nann:$2y$a:Ann\r\n\nbob:plain\n:{SHA}a")
	f.Fuzz(func(t *testing.T, file string) {
		users, _ := ParseUsers(file)
		for _, user := range users {
			if name, hash, _ := strings.Cut(user, ":"); name == "" || !isSupportedHash(hash) || strings.Contains(user, "\n") {
				t.Errorf("%q has the user %q", file, user)
			}
		}
	})
}

package routes

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// declare takes tags that are separated by semicolons. Those of Traefik's router have only their option.
func declare(project, tags string) Declaration {
	d := Declaration{Namespace: "default", DeclaredRoute: api.DeclaredRoute{Project: project, Source: project + "-web", Service: project + "-web"}}
	for tag := range strings.SplitSeq(tags, ";") {
		switch {
		case tag == "derived":
			d.DerivedPriority = true
		case strings.HasPrefix(tag, "ingress."):
			d.Tags = append(d.Tags, tag)
		default:
			d.Tags = append(d.Tags, "traefik.http.routers.r."+tag)
		}
	}
	return d
}

func TestOnlySameHostAndPathConflicts(t *testing.T) {
	const host = "rule=Host(`a.test`)"
	for _, c := range []struct {
		name, a, b string
		want       bool
	}{
		{"copy", host, host, true},
		{"other syntax", "ingress.host=b.test,A.test", host + " && PathPrefix(`/`)", true},
		{"other syntax of a path", "ingress.host=a.test/api", "rule=PathPrefix(`/api`) && Host(`a.test`)", true},
		{"wildcards", "ingress.host=*.a.test", "ingress.host=*.a.test", true},
		{"copied priority", host + ";priority=5", host + ";priority=5", true},
		{"priority of an Ingress", host, host + ";priority=2000000;derived", true},
		{"alias of an entry point", host + ";entrypoints=websecure", host + ";entrypoints=443", true},
		{"TLS implies HTTPS", host + ";entrypoints=web;tls=true", host + ";entrypoints=websecure", true},
		{"path that an Ingress outranks", host + " && PathPrefix(`/admin`)", host + ";priority=2000000;derived", true},
		{"host that an Ingress outranks", "ingress.host=x.a.test", "rule=Host(`*.a.test`);priority=1000000;derived", true},
		{"path above an Ingress", host + " && PathPrefix(`/admin`);priority=3000000", host + ";priority=2000000;derived", false},
		{"path beside an Ingress", "ingress.host=a.test/apis", host + " && PathPrefix(`/api/`);priority=2000000;derived", false},
		{"narrower Ingress", host, host + " && PathPrefix(`/api`);priority=2000000;derived", false},
		{"two Ingresses", host + " && Path(`/a`);priority=2000100;derived", host + ";priority=2000000;derived", false},
		{"other host", host, "ingress.host=b.test", false},
		{"other path", host, "ingress.host=a.test/api", false},
		{"host under a wildcard", "ingress.host=*.a.test", "ingress.host=x.a.test", false},
		{"explicit priority", host, host + ";priority=100", false},
		{"other entry point", host + ";entrypoints=web", host + ";entrypoints=websecure", false},
		{"no host", "ingress.path=/api;ingress.port=53/udp", "ingress.path=/api;ingress.port=53/udp", false},
		{"excluded host", "rule=!Host(`a.test`)", "rule=!Host(`a.test`)", false},
	} {
		both := []Declaration{declare("shop", c.a), declare("staging", c.b)}
		for i := range both {
			if got := Conflicts(both[i:i+1], both, nil); (len(got) == 1) != c.want || c.want && got[0].Owner != both[i].Owner() {
				t.Errorf("%s: conflicts with %s = %v, want one: %t", c.name, both[i].Project, got, c.want)
			}
		}
		if got := Overlaps(both); (len(got) == 1) != c.want {
			t.Errorf("%s: overlaps = %v, want one: %t", c.name, got, c.want)
		}
		if got := Conflicts(both, both, nil); got != nil {
			t.Errorf("%s: conflicts of a deployed overlap = %v, want none", c.name, got)
		}
	}
}

func TestHandoverAdmitsOnlyItsHostAndProjects(t *testing.T) {
	shop, next, third := declare("shop", "ingress.host=a.test,b.test"), declare("next", "ingress.host=a.test"), declare("third", "ingress.host=a.test")
	handovers := []api.Handover{{Host: "a.test", From: []api.ProjectName{shop.Owner()}, To: next.Owner()}}
	for _, c := range []struct {
		owner, wanted Declaration
		conflicts     int
	}{{shop, next, 0}, {shop, third, 1}, {third, next, 1}, {shop, declare("next", "ingress.host=b.test"), 1}} {
		if got := Conflicts([]Declaration{c.owner}, []Declaration{c.wanted}, handovers); len(got) != c.conflicts {
			t.Errorf("%v against %v: got %v, want %d conflicts", c.wanted, c.owner, got, c.conflicts)
		}
	}
}

func TestClaimFromAnotherNamespaceNeedsItsOwnPriority(t *testing.T) {
	owner := declare("shop", "rule=Host(`a.test`);priority=100")
	owner.Namespace = "other"
	for tags, want := range map[string]int{"rule=Host(`a.test`)": 1, "rule=Host(`a.test`);priority=1": 0} {
		if got := Conflicts([]Declaration{owner}, []Declaration{declare("staging", tags)}, nil); len(got) != want {
			t.Errorf("%s: got %v, want %d conflicts", tags, got, want)
		}
	}
}

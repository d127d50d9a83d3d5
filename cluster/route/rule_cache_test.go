package route

import (
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"
)

func TestRuleCacheFollowsTheTable(t *testing.T) {
	var cache RuleCache
	for _, hosts := range [][]string{{"a.org", "b.org"}, {"b.org", "b.org", "c.org"}, {"c.org"}, nil, {"a.org"}} {
		var table Table
		for _, host := range hosts {
			table.Routers = append(table.Routers, Router{Name: host, Protocol: HTTP, Rule: "Host(`" + host + "`)", Priority: 1})
		}
		matcher, _ := cache.Compile(table)
		for _, host := range []string{"a.org", "b.org", "c.org"} {
			if found := matcher.HTTP(EntryHTTP, httptest.NewRequest("GET", "http://"+host+"/", nil), netip.Addr{}); (found != nil) != slices.Contains(hosts, host) {
				t.Errorf("table of %v: %s matches %v", hosts, host, found)
			}
		}
		want := slices.Compact(slices.Clone(hosts))
		if got, _ := cache.CertificateSubjects(table); !slices.Equal(got, want) || len(cache.rules) != len(want) {
			t.Errorf("table of %v: subjects %v, and %d cached rules", hosts, got, len(cache.rules))
		}
	}
}

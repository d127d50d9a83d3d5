package route

import (
	"fmt"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"slices"
	"testing"
)

// offers returns the services of a large cluster: most have their own host, and some a path on a
// shared host.
func offers(n int) []TaggedService {
	all := make([]TaggedService, n)
	for i := range all {
		name := fmt.Sprintf("s%d", i)
		rule := fmt.Sprintf("Host(`%s.example.org`)", name)
		if i%4 == 0 {
			rule = fmt.Sprintf("Host(`shop.example.org`) && PathPrefix(`/%s`)", name)
		}
		all[i] = TaggedService{Origin: Origin{"default", name, name, uint64(i)}, Group: "g", Tags: []string{
			"traefik.enable=true", "traefik.http.routers." + name + ".rule=" + rule, "traefik.http.routers." + name + ".tls.certresolver=le",
			"traefik.http.routers." + name + ".middlewares=zip@file",
		}}
		for k := range 3 {
			all[i].Endpoints = append(all[i].Endpoints, Endpoint{Address: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), uint16(20000+k)), ID: fmt.Sprintf("%s-%d", name, k), Inner: 8080})
		}
	}
	all[0].Tags = append(all[0].Tags, "traefik.http.middlewares.zip.compress=true")
	return all
}

func buildTable(b *testing.B, all []TaggedService) Table {
	parts := make([]ServiceRoutes, len(all))
	for i := range all {
		var problems []Problem
		if parts[i], problems = ParseTags(all[i]); len(problems) > 0 {
			b.Fatal(problems)
		}
	}
	table, problems := BuildTable(parts, nil)
	if len(problems) > 0 {
		b.Fatal(problems)
	}
	return table
}

func BenchmarkMatch(b *testing.B) {
	for _, n := range []int{10, 10_000} {
		m, _ := Compile(buildTable(b, offers(n)))
		from := netip.MustParseAddr("203.0.113.9")
		for name, url := range map[string]string{"host": "https://s7.example.org/x", "path": "https://shop.example.org/s8/x", "none": "https://other.example.org/"} {
			r := httptest.NewRequest("GET", url, nil)
			b.Run(fmt.Sprintf("%d/%s", n, name), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if (m.HTTP(EntryHTTPS, r, from) == nil) != (name == "none") {
						b.Fatal("matched the wrong router")
					}
				}
			})
		}
	}
}

// BenchmarkTable rebuilds the table for 10,000 services, as any catalog change can require.
func BenchmarkTable(b *testing.B) {
	all := offers(10_000)
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			for i := range all {
				ParseTags(all[i])
			}
		}
	})
	b.Run("again", func(b *testing.B) { // one service changes its tags each time
		var r TagCache
		r.Read(all)
		for i := 0; b.Loop(); i++ {
			next := slices.Clone(all)
			next[1].Tags = append(slices.Clone(next[1].Tags), fmt.Sprint("x", i))
			r.Read(next)
		}
	})
	parts := make([]ServiceRoutes, len(all))
	for i := range all {
		parts[i], _ = ParseTags(all[i])
	}
	b.Run("join", func(b *testing.B) {
		for b.Loop() {
			BuildTable(parts, nil)
		}
	})
	table := buildTable(b, all)
	b.Run("compile", func(b *testing.B) {
		for b.Loop() {
			Compile(table)
		}
	})
	b.Run("hosts", func(b *testing.B) {
		for b.Loop() {
			table.Hosts()
		}
	})
}

// After any change, the cache gives the same table as parsing everything again.
func TestTagCacheMatchesFreshRead(t *testing.T) {
	var r TagCache
	all := offers(20)
	for step, change := range []func(){
		func() {},
		func() { all[3].Endpoints = all[3].Endpoints[:1] },
		func() { all[4].Tags = append(slices.Clone(all[4].Tags), "traefik.http.routers.s4.rule=nonsense") },
		func() { all = append(all[:5], all[6:]...) },
		func() { all[6].Tags = []string{"traefik.enable=false"} },
		func() { all[7].Wakes, all[7].Domains = true, []string{"example.org"} },
		func() { all = append(all, all[1]); all[len(all)-1].Tags = []string{"ingress.host=x.example.org"} },
		func() {},
	} {
		change()
		parts, problems := r.Read(all)
		var fresh []ServiceRoutes
		var fault []Problem
		for _, o := range all {
			part, out := ParseTags(o)
			fresh, fault = append(fresh, part), append(fault, out...)
		}
		got, more := BuildTable(parts, nil)
		want, rest := BuildTable(fresh, nil)
		if !reflect.DeepEqual(got, want) || !slices.Equal(append(problems, more...), append(fault, rest...)) {
			t.Errorf("step %d: the cached table differs from a newly built one", step)
		}
	}
}

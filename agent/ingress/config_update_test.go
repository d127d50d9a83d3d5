package ingress

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster/route"
)

func drawConfig(t *rapid.T) RoutingConfig {
	name := rapid.SampledFrom([]string{"a", "b", "c"})
	names := func() []string { return rapid.SliceOfN(name, 0, 5).Draw(t, "names") }
	f := RoutingConfig{Ordering: names(), Validating: names(), Signed: names(), Table: route.Table{Services: map[string]route.Service{}}}
	for _, n := range names() {
		f.Table.Routers = append(f.Table.Routers, route.Router{Name: n, Entries: rapid.SliceOfN(name, 0, 1).Draw(t, "entries")})
	}
	for _, n := range names() {
		f.Table.Services[n] = route.Service{Group: name.Draw(t, "group")}
	}
	for _, n := range names() {
		f.Certificates = append(f.Certificates, route.Certificate{Chain: []byte(n)})
	}
	return f
}

func TestUpdateGivesTheNextConfig(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		encode := func(v any) string {
			text, err := json.Marshal(v)
			if err != nil {
				t.Fatal(err)
			}
			return string(text)
		}
		previous, next := drawConfig(t), drawConfig(t)
		before := encode(previous)
		var u configUpdate
		if err := json.Unmarshal([]byte(encode(diffConfig(previous, next))), &u); err != nil {
			t.Fatal(err)
		}
		if got, err := u.apply(previous); err != nil || encode(got) != encode(next) || encode(previous) != before {
			t.Fatalf("got %s, %v, want %s; the previous one is now %s", encode(got), err, encode(next), encode(previous))
		}
	})
}

func TestUpdateHasOnlyTheChange(t *testing.T) {
	config := func(without int) (f RoutingConfig) {
		f.Table.Services = map[string]route.Service{}
		for i := range 100 {
			if name := fmt.Sprint(i); i != without {
				f.Table.Routers, f.Table.Services[name] = append(f.Table.Routers, route.Router{Name: name}), route.Service{}
				f.Certificates, f.Validating = append(f.Certificates, route.Certificate{Names: []string{name}}), append(f.Validating, name)
			}
		}
		return f
	}
	if f := diffConfig(config(40), config(-1)).Config; len(f.Table.Routers) != 1 || len(f.Table.Services) != 1 || len(f.Certificates) != 1 || len(f.Validating) != 1 {
		t.Errorf("the update has %+v, want one of each", f)
	}
	if _, err := diffConfig(config(40), config(-1)).apply(RoutingConfig{}); err == nil {
		t.Error("the update was applied to a shorter configuration")
	}
}

func TestUpdaterNoticesAnotherConfiguration(t *testing.T) {
	w := newHarness(t)
	updater := Updater{Client: w.Client}
	config := func(names ...string) RoutingConfig {
		w.config.Table = route.Table{Services: map[string]route.Service{}}
		for _, name := range names {
			w.addRoute(name, "Host(`"+name+".example.org`)", serviceOf(startBackend(t, respondWith(name))))
		}
		return w.config
	}
	update := func(f RoutingConfig, served map[string]bool) {
		t.Helper()
		if err := updater.Update(t.Context(), f); err != nil {
			t.Fatal(err)
		}
		for name, want := range served {
			if resp, text := w.get("http://" + name + ".example.org/"); (resp.StatusCode == http.StatusOK && text == name) != want {
				t.Errorf("%s: got %s %q, want it served: %t", name, resp.Status, text, want)
			}
		}
	}
	update(config("shop"), map[string]bool{"shop": true, "blog": false})
	both := config("shop", "blog")
	if update(both, map[string]bool{"shop": true, "blog": true}); !updater.Has(both) {
		t.Error("the second update was not accepted as a change of the first")
	}
	config("other", "wiki")
	w.apply()
	update(config("shop"), map[string]bool{"shop": true, "blog": false, "other": false})
}

package web

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestFuzzySearchMatchesSubstrings(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("my-web-shop", "web", "api")[1]
	find := func(text string) string {
		t.Helper()
		found, err := w.client.SearchFuzzy(context.Background(), text, api.Query{Namespace: cluster.AllNamespaces})
		if err != nil {
			t.Fatal(err)
		}
		var all []string
		for _, kind := range []string{"jobs", "allocs", "nodes"} {
			for _, one := range found.Matches[kind] {
				all = append(all, kind+":"+one.ID)
			}
		}
		return strings.Join(all, " ")
	}
	if got := find("WEB"); !strings.HasPrefix(got, "jobs:web jobs:my-web-shop allocs:web.") {
		t.Errorf("web: %s, want both jobs, then web's allocations", got)
	}
	found, err := w.client.SearchFuzzy(context.Background(), alloc.Name(), api.Query{})
	if err != nil || len(found.Matches["allocs"]) == 0 || found.Matches["allocs"][0].Status != alloc.ClientStatus.String() {
		t.Errorf("got %+v, %v; want an allocation with its status", found, err)
	}
	if got := find(alloc.ID.Short()); got != "allocs:"+alloc.Name() {
		t.Errorf("by its ID: %s, want only the allocation", got)
	}
	for i := range 30 {
		w.register("many-" + strconv.Itoa(i))
	}
	found, err = w.client.SearchFuzzy(context.Background(), "ny-", api.Query{})
	if err != nil || len(found.Matches["jobs"]) != maxMatches || !found.Truncations["jobs"] || found.Matches["jobs"][0].ID != "many-0" || found.Matches["jobs"][19].ID != "many-19" {
		t.Errorf("got %+v, %v; want many-0 to many-19, truncated", found, err)
	}
	if _, err := w.client.SearchFuzzy(context.Background(), "", api.Query{}); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("empty search: %v, want CodeInvalid", err)
	}
}

func TestFuzzySearchIsACLFiltered(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"one": `{"namespace": {"default": {"job": {"web-1": {"policy": "read"}}}}}`})
	for _, id := range []string{"web-1", "web-2"} {
		if got := w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+jobText(id)+`}`); got.Code != http.StatusOK {
			t.Fatal(got.Body)
		}
	}
	got := w.doAs(HostIdentity{Standing: Remote}, "one", "PUT", api.SearchFuzzy.Path, `{"Text": "web"}`)
	if got.Code != http.StatusOK || !strings.Contains(got.Body.String(), `"web-1"`) || strings.Contains(got.Body.String(), "web-2") {
		t.Errorf("got %d %s, want 200 with web-1 but not web-2", got.Code, got.Body)
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "", "PUT", api.SearchFuzzy.Path, `{"Text": "web"}`); got.Code != http.StatusForbidden {
		t.Errorf("without a token: %d %s, want 403", got.Code, got.Body)
	}
}

// BenchmarkSearch searches 10,000 jobs with one allocation each.
func BenchmarkSearch(b *testing.B) {
	w := newTestAPI(b)
	var jobs []string
	for i := range 10000 {
		jobs = append(jobs, "job-"+strconv.Itoa(i))
	}
	w.populate(jobs...)
	b.Run("few", func(b *testing.B) { serveAll(b, w.handler, "PUT", api.SearchFuzzy.Path, []byte(`{"Text": "-777"}`)) })
	b.Run("all", func(b *testing.B) { serveAll(b, w.handler, "PUT", api.SearchFuzzy.Path, []byte(`{"Text": "job"}`)) })
}

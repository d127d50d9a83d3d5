package ui

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestSearchResultsLinkToPages(t *testing.T) {
	w := newTestUI(t)
	w.responses["PUT "+api.SearchFuzzy.Path] = api.FuzzySearchResponse{Truncations: map[string]bool{"jobs": true}, Matches: map[string][]api.FuzzyMatch{
		"jobs":     {{ID: "Web", Scope: []string{"shop", "web"}}},
		"services": {{ID: "web", Scope: []string{"shop", "web", "a"}}, {ID: "web", Scope: []string{"shop", "web", "b"}}, {ID: "web-${NOMAD_ALLOC_INDEX}", Scope: []string{"shop", "web"}}},
		"nodes":    {{ID: "web1", Scope: []string{"0123456789"}}},
		"vars":     {{ID: "nomad/jobs/web", Scope: []string{"default", "nomad/jobs/web"}}},
		"allocs":   {{ID: "web.a[0]", Scope: []string{"shop", "abcdef0123"}, Status: "complete"}},
		"groups":   {{ID: "web", Scope: []string{"shop", "web"}}},
		"images":   {{}},
	}}
	text := w.get("/ui/search?q=+web+").Body.String()
	_, main, _ := strings.Cut(text, `<main id="main">`)
	for _, want := range []string{"/ui/jobs/web@shop", "/ui/services/web@shop", "/ui/clients/0123456789", "/ui/variables/var/nomad/jobs/web@default", "/ui/allocations/abcdef0123"} {
		if strings.Count(main, `href="`+want+`"`) != 1 {
			t.Errorf("want one link to %s in\n%s", want, main)
		}
	}
	if strings.Count(main, "href=") != 5 || strings.Count(main, "There are more results") != 1 || !strings.Contains(main, "abcdef01, complete") || !strings.Contains(w.sent["PUT "+api.SearchFuzzy.Path], `{"Text":"web"`) {
		t.Errorf("sent %s, found\n%s\nwant a search for web, with a truncation notice", w.sent["PUT "+api.SearchFuzzy.Path], main)
	}
	if w.get("/ui/search?q=" + url.QueryEscape(strings.Repeat("ü", 5000))); len(w.sent["PUT "+api.SearchFuzzy.Path]) > 300 {
		t.Errorf("the search text was not truncated: %.400s", w.sent["PUT "+api.SearchFuzzy.Path])
	}
}

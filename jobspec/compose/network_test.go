package compose

import (
	"fmt"
	"testing"
)

// attachmentsOf returns the named networks of each job, and of the one-off job, by job ID.
func attachmentsOf(t *testing.T, r *Result) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, j := range append(r.Jobs, r.OneOff) {
		if j == nil {
			continue
		}
		for _, a := range parse(t, j).TaskGroups[0].Attachments() {
			all[j.ID] += fmt.Sprint(a.Name, a.Aliases)
		}
	}
	return all
}

func TestLinksOnDefaultBridge(t *testing.T) {
	in := newInput(t, `services:
  db: {image: i, network_mode: bridge}
  db2: {image: i, network_mode: bridge, container_name: second}
  agent: {image: i, network_mode: host}
  web: {image: i, network_mode: bridge, links: ["db:mysql", "db2"]}
  blog: {image: i, network_mode: bridge, links: ["db2:mysql", "agent"], external_links: [cache]}
  other: {image: i, network_mode: bridge}`)
	in.OneOff = &OneOff{Service: in.Project.Services["web"], Suffix: "1"}
	r := Translate(in)
	expect(t, describe(t, r), `warning services.blog.links.agent: has no effect`, `warning services.blog.external_links.cache: has no effect`,
		`attach "p-web_links" { internal = true }`)
	got := attachmentsOf(t, r)
	for job, want := range map[string]string{
		"p-db":        "bridge[]p-web_links[mysql p-db-1]",
		"p-db2":       "bridge[]p-blog_links[mysql second]p-web_links[db2 second]",
		"p-web":       "bridge[]p-web_links[]",
		"p-web-run-1": "bridge[]p-web_links[]",
		"p-other":     "bridge[]",
	} {
		if got[job] != want {
			t.Errorf("%s attaches to %s, want %s", job, got[job], want)
		}
	}
}

package compose

import (
	"fmt"
	"strings"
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

func TestFixedAddresses(t *testing.T) {
	const ipam, fixed = `ipam: {config: [{subnet: 172.29.5.0/24}]}`, `networks: {default: {ipv4_address: 172.29.5.10}}`
	const at = "services.a.networks.default.ipv4_address: "
	for _, c := range []struct {
		network, a, b string
		want          []string
	}{
		{ipam, fixed, ``, []string{`"p-a-1"] ipv4_address = "172.29.5.10" subnet = "172.29.5.0/24" }`, `"p-b-1"] subnet = "172.29.5.0/24" }`,
			`warning networks.default.ipam: services without an ipv4_address, such as "b"`}},
		{ipam, fixed, `networks: {default: {ipv4_address: 172.29.5.11}}`, []string{`ipv4_address = "172.29.5.11"`}},
		{ipam, ``, ``, []string{`warning networks.default.ipam: has no effect`, `!subnet =`}},
		{ipam, fixed, fixed, []string{`error services.b.networks.default.ipv4_address: service "a" also has`}},
		{ipam, fixed + `, scale: 2`, `network_mode: host`, []string{"error " + at + "replicas cannot"}},
		{ipam, `networks: {default: {ipv4_address: 10.1.1.1}}`, ``, []string{"error " + at + "10.1.1.1 is not in a subnet", "warning "}},
		{``, `networks: {default: {ipv4_address: 127.0.0.1}}`, ``, []string{"error " + at + `"127.0.0.1" is not`}},
		{`external: true`, fixed, ``, []string{`ipv4_address = "172.29.5.10" }`, "warning " + at + "only the network's"}},
		{`driver: ipvlan, ` + ipam, fixed, ``, []string{"warning " + at + "has no effect", `!ipv4_address =`, `!subnet =`}},
	} {
		text := fmt.Sprintf("services: {a: {image: i, %s}, b: {image: i, %s}}\nnetworks: {default: {%s}}", c.a, c.b, c.network)
		expect(t, describe(t, Translate(newInput(t, text))), c.want...)
	}

	in := newInput(t, fmt.Sprintf("services: {a: {image: i, %s}}\nnetworks: {default: {%s}}", fixed, ipam))
	in.OneOff = &OneOff{Service: in.Project.Services["a"], Suffix: "1"}
	if got := parse(t, Translate(in).OneOff).TaskGroups[0].Attachments()[0]; got.IPv4Address != "" || got.Subnet == "" {
		t.Errorf("a one-off container attaches with %+v, want only the subnet", got)
	}
}

func TestLongServiceNameLosesOnlyItsGeneratedAlias(t *testing.T) {
	name := strings.Repeat("s", 62)
	expect(t, describe(t, Translate(newInput(t, "services: {"+name+": {image: i}}"))), `"`+name+`"`, "!"+name+"-1")
}

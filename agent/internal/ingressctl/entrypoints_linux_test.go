package ingressctl

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster/route"
)

// The configuration has ports without a protocol, and one whose protocol differs from a service's.
func TestEntryProtocolFollowsServices(t *testing.T) {
	c := &config.Ingress{HTTP: 80, Entries: map[string]config.Entry{"dns": {Port: 53}, "idle": {Port: 1}, "lan": {Port: 8000}, "pg": {Port: 5432}, "safe": {Port: 8443, Protocol: "https"}}}
	entries, _ := configuredEntries(&config.Agent{Bind: "0.0.0.0", Ingress: *c})
	table := route.Table{Routers: []route.Router{
		{Protocol: route.HTTP, Entries: []string{"lan", "safe"}}, {Protocol: route.TCP, Entries: []string{"lan", "pg"}},
		{Protocol: route.TCP, Entries: []string{"dns"}}, {Protocol: route.UDP, Entries: []string{"dns"}},
	}}
	var got []string
	for _, e := range withServiceProtocols(c, entries, table) {
		got = append(got, fmt.Sprintf("%s %s %d %t", e.Name, e.Protocol, e.Port, e.TLS))
	}
	if want := "[http http 80 false dns tcp 53 false dns udp 53 false idle tcp 1 false lan http 8000 false pg tcp 5432 false safe http 8443 true]"; fmt.Sprint(got) != want {
		t.Errorf("entries are\n%v, want\n%v", got, want)
	}
}

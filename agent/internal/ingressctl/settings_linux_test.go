package ingressctl

import (
	"fmt"
	"log/slog"
	"os"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func clientConfig(ingress config.Role) *config.Agent {
	file := &config.Agent{Ingress: config.Ingress{Enabled: ingress, HTTP: 8080, ACME: config.ACME{Authority: "https://ca.test"}}}
	file.Client.Enabled = config.RoleOn
	return file
}

func TestClusterSettingsChooseTheCA(t *testing.T) {
	for _, c := range []struct{ domain, email, want string }{
		{"", "", "[cluster.internal] false"},
		{"home.lan", "", "[cluster.internal home.lan] false"},
		{"example.org", "", "[cluster.internal example.org] false"},
		{"example.org", "a@example.org", "[cluster.internal] true"},
		{"lan", "a@example.org", "[cluster.internal lan] true"},
	} {
		s := certificateSettings(&withSettings(clientConfig(config.RoleUnset), api.IngressSettings{Enabled: true, Domain: c.domain, Email: c.email}).Ingress)
		if got := fmt.Sprint(s.Inside, s.ACME != nil && s.ACME.Email == c.email && s.ACME.Authority == "https://ca.test"); got != c.want {
			t.Errorf("domain %q, email %q: internal domains and ACME = %s, want %s", c.domain, c.email, got, c.want)
		}
	}
}

func TestOwnBlockWinsUntilItIsRemoved(t *testing.T) {
	dir, logger := t.TempDir(), slog.New(slog.DiscardHandler)
	NewManager(clientConfig(config.RoleOn), dir, logger).Apply(api.IngressSettings{Enabled: true, TCP: map[string]int{"pg": 5432}})
	for role, want := range map[config.Role]string{config.RoleOn: "8080/tcp file", config.RoleOff: " file", config.RoleUnset: "80/tcp,443/tcp,5432/tcp "} {
		attributes := NewManager(clientConfig(role), dir, logger).Attributes()
		if got := attributes[cluster.AttributeIngressPorts] + " " + attributes[api.AttributeIngressSettings]; got != want {
			t.Errorf("enabled = %v: ports and source = %q, want %q", role, got, want)
		}
	}
	if NewManager(&config.Agent{}, dir, logger).Block().Enabled.On() {
		t.Error("a node without a client runs the ingress")
	}
}

func TestDisabledIngressStartsAndWritesNothing(t *testing.T) {
	dir, started := t.TempDir(), 0
	m := NewManager(clientConfig(config.RoleUnset), dir, slog.New(slog.DiscardHandler))
	m.spawn = func() { started++ }
	m.Apply(api.IngressSettings{})
	m.Apply(api.IngressSettings{Domain: "home.lan"})
	if files, _ := os.ReadDir(dir); started != 0 || len(files) != 0 || len(m.Attributes()) != 0 {
		t.Errorf("got %d goroutines, the files %v and the attributes %v, want none", started, files, m.Attributes())
	}
	m.Apply(api.IngressSettings{Enabled: true})
	m.Apply(api.IngressSettings{Enabled: true, Domain: "home.lan"})
	if started != 1 {
		t.Errorf("started %d goroutines for two changes, want 1", started)
	}
}

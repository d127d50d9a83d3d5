package cluster

import (
	"strings"
	"testing"
)

// apiWarnings returns the warnings about Consul's and Vault's APIs for a job with this task.
func apiWarnings(t Task, networks ...Network) string {
	t.Name = "t"
	v := &validator{job: &Job{TaskGroups: []TaskGroup{{Name: "g", Networks: networks, Tasks: []Task{t}}}}}
	v.apiClients()
	var texts []string
	for _, w := range v.warnings {
		texts = append(texts, string(w.Path)+": "+w.Text)
	}
	return strings.Join(texts, "\n")
}

func TestAPIClientsAreWarnedOf(t *testing.T) {
	template := func(text string) Task { return Task{Templates: []Template{{EmbeddedTmpl: text}}} }
	env := func(name, value string) Task { return Task{Env: map[string]string{name: value}} }
	run := func(image string, args ...any) Task {
		return Task{Driver: "docker", Config: map[string]any{"image": image, "args": args}}
	}
	for i, c := range []struct {
		task Task
		want []string // none: no warning
	}{
		{env("CONSUL_HTTP_ADDR", "http://u:hunter2@consul:8500"), []string{`task "t": `, "Consul's HTTP API (CONSUL_HTTP_ADDR in env)", "NOMAD_UNIX_ADDR"}},
		{env("VAULT_ADDR", "https://hunter2.example.org"), []string{"Vault's HTTP API (VAULT_ADDR in env)", "cluster var put"}},
		{env("SECRETS", "https://active.vault.service.consul:8200"), []string{"Vault's HTTP API (port 8200 in env)"}},
		{env("REGISTRY", "${attr.unique.network.ip-address}:8500"), []string{"Consul's HTTP API (port 8500 in env)"}},
		{template("a:\n  server: '127.0.0.1:8500'\n  consul_sd_configs: [{token: hunter2}]"), []string{"consul_sd_configs on line 3", "nomad_sd_configs"}},
		{template("[providers.consulCatalog]"), []string{"Traefik's Consul provider", "nomad provider"}},
		{template("providers:\n  consulCatalog:\n"), []string{"Traefik's Consul provider on line 2"}},
		{template(`curl -H "X-Vault-Token: hunter2" $URL`), []string{"a Vault token"}},
		{run("traefik:v3", "--providers.consulcatalog=true"), []string{"Traefik's Consul provider in config"}},
		{run("fabiolb/fabio:1.6"), []string{"(Fabio in config)", "urlprefix-"}},
		{run("hashicorp/consul", "members"), []string{"the consul command"}},
		{run("alpine", "-c", "vault kv get a | consul kv put b -"), []string{"the consul command", "the vault command"}},
		{Task{Artifacts: []Artifact{{GetterSource: "http://consul.service.consul:8500/v1/kv/a?token=hunter2"}}}, []string{"artifact", "port 8500"}},

		{env("DB", "db.service.consul:5432"), nil},
		{env("APM", "http://apm.service.consul:8200"), nil},
		{env("MODEL", "serving.service.consul:8500"), nil},
		{env("PORT", "localhost:85001"), nil},
		{env("KEYVAULT_ADDR", "https://a.example.org"), nil},
		{env("CONSUL_LISTEN", "0.0.0.0:8500"), nil},
		{template("# consul_sd_configs:\n// VAULT_ADDR\n"), nil},
		{template(`{{ with secret "kv/a" }}{{ key "b" }}{{ range service "c" }}{{ end }}{{ end }}`), nil},
		{template("middlewares: [auth@consulcatalog]"), nil},
		{Task{Driver: "docker", Config: map[string]any{"image": "hashicorp/vault:1"}, Env: map[string]string{"VAULT_ADDR": "http://127.0.0.1:8200"}}, nil},
		{run("hashicorp/consul", "agent", "-dev"), nil},
	} {
		got := apiWarnings(c.task)
		if c.want == nil && got != "" || strings.Contains(got, "hunter2") {
			t.Errorf("case %d: unexpected %s", i, got)
		}
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("case %d: %q is missing from %q", i, want, got)
			}
		}
	}
	if got := apiWarnings(env("SELF", "localhost:8500"), Network{DynamicPorts: []Port{{Label: "grpc", To: 8500}}}); got != "" {
		t.Errorf("the job's own port: %s, want no warning", got)
	}
}

func FuzzAPIWarningsQuoteNothing(f *testing.F) {
	for _, seed := range []string{"VAULT_ADDR=", ":8500", "consul:8500/", "x--consulcatalog", "vault_addrvault_addr", "\xff}:8501\r\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		text += "hunter2"
		if got := apiWarnings(Task{Env: map[string]string{text: text}, Templates: []Template{{EmbeddedTmpl: text}}}); strings.Contains(got, "hunter2") {
			t.Error(got)
		}
	})
}

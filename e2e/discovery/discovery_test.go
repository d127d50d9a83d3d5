package discovery

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/discovery"
	sd "github.com/prometheus/prometheus/discovery/nomad"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/traefik/paerser/file"
	ptypes "github.com/traefik/paerser/types"
	"github.com/traefik/traefik/v3/pkg/config/dynamic"
	"github.com/traefik/traefik/v3/pkg/provider/nomad"
	"github.com/traefik/traefik/v3/pkg/safe"
	"go.yaml.in/yaml/v2"
)

// waitTimeout limits every wait.
const waitTimeout = time.Minute

// serviceView is what a consumer knows about the service "shop": a value from its tags, and its
// addresses. It is zero if the consumer does not know the service.
type serviceView struct {
	rule      string
	addresses []string // sorted
}

// consumer is a discovery client that runs until the test ends, and reports each new view.
type consumer struct {
	name string
	seen chan serviceView
}

// publish reports a view, unless the test has ended.
func (c consumer) publish(ctx context.Context, v serviceView) {
	slices.Sort(v.addresses)
	select {
	case c.seen <- v:
	case <-ctx.Done():
	}
}

// manualExample returns the manual's YAML block that contains line.
func manualExample(t *testing.T, line string) string {
	t.Helper()
	manual, err := os.ReadFile("../../docs/guides/external-proxies.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range strings.Split(string(manual), "```yaml\n")[1:] {
		block, _, _ = strings.Cut(block, "```")
		if strings.Contains(block, line) {
			return block
		}
	}
	t.Fatalf("the manual has no example with %q", line)
	return ""
}

// traefik starts Traefik's provider with the manual's settings, modified by set.
func traefik(t *testing.T, name, address string, set func(*nomad.Configuration)) consumer {
	t.Helper()
	var settings struct {
		Providers struct{ Nomad *nomad.ProviderBuilder }
	}
	settings.Providers.Nomad = &nomad.ProviderBuilder{}
	settings.Providers.Nomad.SetDefaults()
	if err := file.DecodeContent(manualExample(t, "providers:"), ".yaml", &settings); err != nil {
		t.Fatal(err)
	}
	builder := settings.Providers.Nomad
	builder.Endpoint.Address, builder.Endpoint.Token = address, os.Getenv("CLUSTER_TOKEN")
	set(&builder.Configuration)
	f := consumer{name, make(chan serviceView)}
	messages := make(chan dynamic.Message)
	pool := safe.NewPool(t.Context())
	t.Cleanup(pool.Stop)
	for _, provider := range builder.BuildProviders() {
		if err := provider.Init(); err != nil {
			t.Fatal(err)
		}
		if err := provider.Provide(messages, pool); err != nil {
			t.Fatal(err)
		}
	}
	pool.GoCtx(func(ctx context.Context) {
		for {
			select {
			case message := <-messages:
				f.publish(ctx, traefikView(message.Configuration.HTTP))
			case <-ctx.Done():
				return
			}
		}
	})
	return f
}

// traefikView extracts the service "shop" from Traefik's configuration.
func traefikView(config *dynamic.HTTPConfiguration) (v serviceView) {
	if router := config.Routers["shop"]; router != nil {
		v.rule = router.Rule
	}
	if service := config.Services["shop"]; service != nil {
		for _, server := range service.LoadBalancer.Servers {
			v.addresses = append(v.addresses, server.URL)
		}
	}
	return v
}

// prometheusSD starts Prometheus' discovery with the manual's settings and a shorter refresh
// interval.
func prometheusSD(t *testing.T, address string) consumer {
	t.Helper()
	var settings struct {
		ScrapeConfigs []struct {
			Discoveries []sd.SDConfig `yaml:"nomad_sd_configs"`
		} `yaml:"scrape_configs"`
	}
	if err := yaml.Unmarshal([]byte(manualExample(t, "nomad_sd_configs:")), &settings); err != nil {
		t.Fatal(err)
	}
	config := settings.ScrapeConfigs[0].Discoveries[0]
	config.Server = address
	if err := config.RefreshInterval.Set("200ms"); err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	metrics := config.NewDiscovererMetrics(registry, discovery.NewRefreshMetrics(registry))
	program, err := config.NewDiscoverer(discovery.DiscovererOptions{Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), Metrics: metrics})
	if err != nil {
		t.Fatal(err)
	}
	f := consumer{"Prometheus", make(chan serviceView)}
	groups := make(chan []*targetgroup.Group)
	pool := safe.NewPool(t.Context())
	t.Cleanup(pool.Stop)
	pool.GoCtx(func(ctx context.Context) { program.Run(ctx, groups) })
	pool.GoCtx(func(ctx context.Context) {
		for {
			select {
			case found := <-groups:
				f.publish(ctx, prometheusView(found))
			case <-ctx.Done():
				return
			}
		}
	})
	return f
}

// prometheusView extracts the service "shop" from Prometheus' targets.
func prometheusView(groups []*targetgroup.Group) (v serviceView) {
	for _, group := range groups {
		for _, target := range group.Targets {
			if target["__meta_nomad_service"] != "shop" {
				continue
			}
			for _, tag := range strings.Split(string(target["__meta_nomad_tags"]), ",") {
				if _, rule, ok := strings.Cut(tag, ".rule="); ok {
					v.rule = rule
				}
			}
			if target["__meta_nomad_namespace"] == "default" && target["__meta_nomad_node_id"] != "" && target["__meta_nomad_dc"] != "" {
				v.addresses = append(v.addresses, "http://"+string(target["__address__"]))
			}
		}
	}
	return v
}

// shopJob returns a job with the service "shop", and a second service that must not be discovered.
func shopJob(program, rule string, count int) *api.Job {
	task := api.NewTask("shop", "raw_exec").SetConfig("command", program)
	group := api.NewTaskGroup("shop", count).AddTask(task)
	group.Networks = []*api.NetworkResource{{DynamicPorts: []api.Port{{Label: "http"}}}}
	group.Services = []*api.Service{
		{Name: "shop", Provider: "nomad", PortLabel: "http", Tags: []string{"traefik.enable=true", "traefik.http.routers.shop.rule=" + rule}},
		{Name: "ledger", Provider: "nomad", PortLabel: "http"},
	}
	group.Update = &api.UpdateStrategy{MinHealthyTime: new(100 * time.Millisecond)}
	return api.NewServiceJob("shop", "shop", "global", 50).AddDatacenter("*").AddTaskGroup(group)
}

// TestServicesAreFound changes a job, and checks that each consumer sees each state, with working
// addresses.
func TestServicesAreFound(t *testing.T) {
	address, hello := os.Getenv("CLUSTER_ADDR"), os.Getenv("HELLO")
	if address == "" || hello == "" {
		t.Skip("CLUSTER_ADDR and HELLO are not set; go test ./e2e -run TestThirdPartyDiscovery starts an agent and sets them")
	}
	client, err := api.NewClient(&api.Config{Address: address, SecretID: os.Getenv("CLUSTER_TOKEN")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	consumers := []consumer{
		traefik(t, "Traefik by events", address, func(*nomad.Configuration) {}),
		traefik(t, "Traefik by polling", address, usePolling),
		traefik(t, "Traefik with empty services", address, func(c *nomad.Configuration) { usePolling(c); c.AllowEmptyServices = true }),
		prometheusSD(t, address),
	}
	t.Cleanup(func() { _, _, _ = client.Jobs().Deregister("shop", true, nil) })
	for _, step := range []struct {
		rule  string
		count int
	}{{"Host(`shop.example.org`)", 1}, {"Host(`shop.example.org`)", 3}, {"Host(`market.example.org`)", 2}, {}} {
		changed := time.Now()
		if step.count > 0 {
			_, _, err = client.Jobs().Register(shopJob(hello, step.rule, step.count), nil)
		} else {
			_, _, err = client.Jobs().Deregister("shop", true, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range consumers {
			places := f.await(t, step.rule, step.count)
			t.Logf("%s knows %d instances for %q after %s", f.name, step.count, step.rule, time.Since(changed).Round(time.Millisecond))
			for _, address := range places {
				awaitResponse(t, address)
			}
		}
	}
}

// usePolling makes Traefik poll, which is its default.
func usePolling(c *nomad.Configuration) {
	c.Watch, c.ThrottleDuration, c.RefreshInterval = false, 0, ptypes.Duration(200*time.Millisecond)
}

// await waits until the consumer sees the rule and count instances, and returns their addresses.
func (c consumer) await(t *testing.T, rule string, count int) []string {
	t.Helper()
	timeout := time.After(waitTimeout)
	var last serviceView
	for {
		select {
		case last = <-c.seen:
			if last.rule == rule && len(last.addresses) == count {
				return last.addresses
			}
		case <-timeout:
			t.Fatalf("%s has %+v, want %d instances for %q", c.name, last, count, rule)
		}
	}
}

// awaitResponse waits until a newly started instance responds.
func awaitResponse(t *testing.T, address string) {
	t.Helper()
	timeout := time.After(waitTimeout)
	for {
		body, err := httpGet(address)
		if err == nil && strings.Contains(body, "allocation") {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-timeout:
			t.Fatalf("%s responded with %q (%v)", address, body, err)
		}
	}
}

func httpGet(address string) (string, error) {
	response, err := http.Get(address)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

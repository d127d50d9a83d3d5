package deploy

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
)

// newRunAs returns a run of the files with -p.
func (f *fixture) newRunAs(name string) *testRun {
	loaded, err := composefile.Load(f.t.Context(), composefile.Options{Name: name, Files: []string{filepath.Join(f.dir, "compose.yaml")}})
	f.must(err)
	r := f.newRunOf(nil)
	config := r.config
	config.Name = name
	r.Engine, r.in.Source = New(config), &composefile.Translator{Project: loaded, Files: r.in.Files}
	return r
}

func (f *fixture) claims(id string) project.Claims { return project.ClaimsOf(f.job(id)) }

const routedShop = `name: shop
services:
  web: {image: app, container_name: front, ports: ["8080:80"], x-cluster: {host: shop.home.lan, port: 80}}
`

func TestCopyGetsOwnHostPortAndContainerName(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		expect := func(id, want string) {
			t.Helper()
			if c := f.claims(id); fmt.Sprint(c.Hosts, c.Ports, c.ContainerNames) != want {
				t.Errorf("%s claims %+v, want %s", id, c, want)
			}
		}
		f.write("compose.yaml", routedShop)
		f.must(f.newRunAs("shop").up())
		f.must(f.newRunAs("staging").up())
		expect("staging-web", "[staging-shop.home.lan] [] [staging-front]")

		// The names stay while the original is gone, and one that the files gain is not taken either.
		f.must(f.newRunAs("shop").down(DownRequest{}))
		f.must(f.newRunAs("staging").down(DownRequest{}))
		f.write("compose.yaml", strings.Replace(routedShop, "shop.home.lan", "[shop.home.lan, new.home.lan, staging.home.lan]", 1))
		f.must(f.newRunAs("staging").up())
		expect("staging-web", "[staging-shop.home.lan staging-new.home.lan staging.home.lan] [] [staging-front]")
		f.write("compose.yaml", routedShop)
		f.must(f.newRunAs("shop").up())
		expect("shop-web", "[shop.home.lan] [8080] [front]")

		f.handedOver = "shop.home.lan"
		f.must(f.newRunAs("staging").up())
		expect("staging-web", "[shop.home.lan] [] [staging-front]")
	})
}

func TestOnlyLaterCopyOfSameApplicationGivesWay(t *testing.T) {
	for name, test := range map[string]struct{ first, second, secondFiles string }{
		"the original after its copy": {"staging", "shop", routedShop},
		"another application":         {"shop", "blog", strings.Replace(routedShop, "image: app", "image: crash", 1)},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.write("compose.yaml", routedShop)
				f.must(f.newRunAs(test.first).up())
				f.write("compose.yaml", test.secondFiles)
				plan, err := f.newRunAs(test.second).plan(project.Request{})
				if f.must(err); !plan.Record.Copy.IsZero() {
					t.Errorf("copy = %+v, want the conflicts left to the servers", plan.Record.Copy)
				}
			})
		})
	}
}

func TestCopyDoesNotAnswerInNetworkOfOriginal(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `name: shop
networks: {back: {name: Backend}, proxy: {external: true}}
services:
  db: {image: app, networks: [back, proxy]}
`)
		expect := func(id, want string) {
			t.Helper()
			got := ""
			for _, a := range f.job(id).TaskGroups[0].Attachments() {
				got += fmt.Sprint(a.Name, a.Aliases)
			}
			if got != want {
				t.Errorf("networks of %s = %s, want %s", id, got, want)
			}
		}
		f.must(f.newRunAs("shop").up())
		plan, err := f.newRunAs("staging").plan(project.Request{})
		if f.must(err); len(plan.Confirmations) != 1 || !strings.Contains(plan.Confirmations[0].Question, `external network "proxy"`) {
			t.Errorf("confirmations = %v, want one about proxy", plan.Confirmations)
		}
		f.must(f.newRunAs("staging").up())
		expect("staging-db", "staging_back[db staging-db-1]staging_proxy[db staging-db-1]proxy[staging-db staging-db-1]")
		f.must(f.newRunAs("shop").down(DownRequest{}))
		f.must(f.newRunAs("shop").up())
		expect("shop-db", "backend[db shop-db-1]proxy[db shop-db-1]")
	})
}

func TestCopyAsksOnceBeforeItWritesToDataOfOriginal(t *testing.T) {
	const nfs = `{driver_opts: {type: nfs, o: "addr=nas.test", device: ":/export/%s"}}`
	for name, test := range map[string]struct{ volume, mount, want string }{
		"own volume":    {"{}", "data:/data", ""},
		"copied path":   {"{}", "./data:/data", ""},
		"named volume":  {"{name: rows}", "data:/data", `volume "rows"`},
		"only read":     {"{name: rows}", "data:/data:ro", ""},
		"host path":     {"{}", "/srv/shop:/data", "/srv/shop"},
		"own host path": {"{}", "/srv/${COMPOSE_PROJECT_NAME}:/data", ""},
		"share":         {fmt.Sprintf(nfs, "shop"), "data:/data", "nfs://nas.test/export/shop"},
		"own share":     {fmt.Sprintf(nfs, "${COMPOSE_PROJECT_NAME}"), "data:/data", ""},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.write("compose.yaml", fmt.Sprintf("volumes: {data: %s}\nservices: {db: {image: app, volumes: [%q]}}", test.volume, test.mount))
				f.must(f.newRunAs("shop").up())
				plan, err := f.newRunAs("staging").plan(project.Request{})
				f.must(err)
				if got := fmt.Sprint(plan.Confirmations); (got == "[]") != (test.want == "") || !strings.Contains(got, test.want) {
					t.Errorf("confirmations = %s, want %q", got, test.want)
				}
				f.must(f.newRunAs("staging").up())
				for _, name := range []string{"staging", "shop"} {
					plan, err := f.newRunAs(name).plan(project.Request{})
					if f.must(err); len(plan.Confirmations) > 0 {
						t.Errorf("confirmations of the next plan of %s = %v, want none", name, plan.Confirmations)
					}
				}
			})
		})
	}
}

func TestCopyIsRefusedWithClaimThatHasNoSubstitute(t *testing.T) {
	for want, text := range map[string]string{
		"services.web.labels: project \"shop\" has the same rule": "services: {web: {image: app, labels: ['traefik.http.routers.web.rule=PathPrefix(`/`)']}}",
		"services.web.networks: project \"shop\" has the LAN address 192.0.2.9": `
networks: {lan: {driver: macvlan, driver_opts: {parent: eth0}, ipam: {config: [{subnet: 192.0.2.0/24}]}}}
services: {web: {image: app, networks: {lan: {ipv4_address: 192.0.2.9}}}}`,
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.write("compose.yaml", text)
			f.must(f.newRunAs("shop").up())
			if err := f.newRunAs("staging").up(); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("error = %v, want %s", err, want)
			}
		})
	}
}

func TestCopyAsksBeforeItWritesToDataOfRemovedOriginal(t *testing.T) {
	for name, test := range map[string]struct{ volume, mount, want string }{
		"own volume":   {"{}", "data:/data", ""},
		"named volume": {"{name: rows}", "data:/data", `volume "rows"`},
		"host path":    {"{}", "/srv/shop:/data", "/srv/shop"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.write("compose.yaml", fmt.Sprintf("name: shop\nvolumes: {data: %s}\nservices: {db: {image: app, volumes: [%q]}}", test.volume, test.mount))
				f.must(f.newRunAs("shop").up())
				f.must(f.newRunAs("shop").down(DownRequest{}))
				plan, err := f.newRunAs("staging").plan(project.Request{})
				f.must(err)
				if got := fmt.Sprint(plan.Confirmations); (got == "[]") != (test.want == "") || !strings.Contains(got, test.want) {
					t.Errorf("confirmations = %s, want %q", got, test.want)
				}
				f.must(f.newRunAs("staging").up())
				r := f.newRunAs("staging")
				if plan, err = r.plan(project.Request{}); err != nil || len(plan.Confirmations) > 0 {
					t.Errorf("next plan = %+v, %v; want no confirmation", plan, err)
				}
				removal, err := r.PlanDown(r.ctx, DownRequest{Volumes: true})
				if f.must(err); slices.Contains(removal.Volumes, "rows") {
					t.Errorf("down -v of the copy deletes %v, which includes the original's", removal.Volumes)
				}
			})
		})
	}
}

func TestCopyAsksBeforeItWritesToExternalVolumeOfRemovedOriginal(t *testing.T) {
	for name, test := range map[string]struct {
		volume, mount string
		removed       []string
		asks          bool
	}{
		"project removed":     {volume: "rows", mount: "data:/data", asks: true},
		"service removed":     {volume: "rows", mount: "data:/data", removed: []string{"shop-db"}, asks: true},
		"only read":           {volume: "rows", mount: "data:/data:ro"},
		"one for each":        {volume: "${COMPOSE_PROJECT_NAME}-rows", mount: "data:/data"},
		"name only by chance": {volume: "devices", mount: "data:/data", asks: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				for _, name := range []string{"rows", "shop-rows", "dev-rows", "devices"} {
					_, err := f.newRunOf(nil).connection.CreateVolume(t.Context(), &cluster.Volume{Name: name, Class: "nas"})
					f.must(err)
				}
				f.write("compose.yaml", fmt.Sprintf("name: shop\nvolumes: {data: {external: true, name: %q}}\n"+
					"services: {web: {image: app}, db: {image: app, volumes: [%q]}}", test.volume, test.mount))
				f.must(f.newRunAs("shop").up())
				f.must(f.newRunAs("shop").down(DownRequest{Jobs: test.removed}))
				plan, err := f.newRunAs("dev").plan(project.Request{})
				f.must(err)
				if got := fmt.Sprint(plan.Confirmations); (got != "[]") != test.asks || test.asks && !strings.Contains(got, test.volume) {
					t.Errorf("confirmations = %s, want one about the volume: %t", got, test.asks)
				}
				f.must(f.newRunAs("dev").up())
				if plan, err = f.newRunAs("dev").plan(project.Request{}); err != nil || len(plan.Confirmations) > 0 {
					t.Errorf("next plan = %+v, %v; want no confirmation", plan, err)
				}
			})
		})
	}
}

// Version 0.4.0 rewrites a record of format 1 or 2 without Copy, and refuses a later format.
func TestOnlyRecordOfCopyIsClosedToOlderVersions(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", routedShop)
		f.must(f.newRunAs("shop").up())
		f.must(f.newRunAs("staging").up())
		f.must(f.newRunAs("staging").down(DownRequest{}))
		f.expect(`compose/shop: .*"Format":1`, `compose/staging: .*"Format":3`)
	})
}

func TestCopyIsRefusedUntilServersAreUpgraded(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.oldServers = true
		f.write("compose.yaml", strings.Replace(routedShop, "container_name: front, ", "", 1))
		f.must(f.newRunAs("shop").up())
		if err := f.newRunAs("staging").up(); !strings.Contains(fmt.Sprint(err), `apart from project "shop"`) {
			t.Errorf("error = %v, want a refusal", err)
		}
		f.expect("!staging")
		f.must(f.newRunAs("shop").up())
	})
}

//go:build linux

package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const virtualIP = "10.77.0.200"

// TestRollingReboot reboots three servers that run replicated PostgreSQL, a local volume and a web
// service behind a virtual IP. The client s1 stays up: it commits rows, sends requests and receives alerts.
func TestRollingReboot(t *testing.T) {
	r := &rebootTest{shopProject: shopProject{volumeSteps{bootGuests(t, vm.UserModeSystemd, 3)}}}
	r.step("install", r.install)
	r.step("deploy", r.deploy)
	r.receiveAlerts()
	r.step("all", r.rebootAll)
	r.step("stays-off", r.loseHost)
}

type rebootTest struct {
	shopProject

	mu     sync.Mutex
	alerts []string
}

// install makes the guests servers with an ingress.
func (r *rebootTest) install() {
	config := fmt.Sprintf("ingress {\naddress = \"%s/24\"\ndomains = [\"test\"]\n}\nacl { enabled = false }\n", virtualIP)
	install := func(g *guest, token string) error {
		_, err := g.Run(r.context(), fmt.Sprintf("mkdir -p /etc/cluster.d; echo '%s' >/etc/cluster.d/reboot.hcl; agent install %s '%s'", config, g.Link.Address(), token))
		return err
	}
	first := r.guests[0]
	r.check(install(first, ""))
	r.awaitScript(first, "cluster join-token server")
	token := r.run(first, "cluster join-token server")
	r.onEach(r.guests[1:], func(g *guest) error { return install(g, token) })
	observer, err := r.servers.Node("s1")
	r.check(err)
	r.check(os.WriteFile(filepath.Join(observer.Dir, "agent.hcl"), []byte("plugin \"docker\" {\n  config { engine = \"built-in\" }\n}\n"), 0o644))
	r.check(observer.Join(fleet.Client, r.run(first, "cluster join-token client")))
	r.awaitNodes()
	r.cli("node eligibility -disable s1")
}

func (r *rebootTest) deploy() {
	const files = "-f shop/compose.yaml -f shop/replicated.yaml -f shop/services.yaml"
	r.pushImage("postgres", "17")
	r.pushImage("shell", "1")
	vm.RunTool(r.t, "cp", "-r", "e2e/hosts/testdata/storage/shop", r.dir)
	r.cli("compose %s up", files)
	r.query("CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid())")
	r.awaitInSync("shop_data")
	r.check(os.WriteFile(filepath.Join(r.dir, "shop/.env"), []byte("CLIENT_NODE=s1"), 0o644))
	r.cli("node eligibility -enable s1")
	r.cli("compose %s -f shop/client.yaml up", files)
	r.cli("node eligibility -disable s1")
	r.awaitCommit(func(commit) bool { return true })
	r.await("the web service", r.get)
	r.awaitNoProblems()
}

func (r *rebootTest) awaitNoProblems() {
	r.t.Helper()
	r.await("no problems", func(ctx context.Context) error {
		out, err := r.server().CLI(ctx, "problems")
		if err != nil {
			timeutil.Sleep(ctx, time.Second)
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
}

// receiveAlerts adds a channel whose delay is much shorter than a reboot.
func (r *rebootTest) receiveAlerts() {
	listener, err := r.server().Listen(r.t.Context(), "tcp", r.server().Address().String()+":0")
	r.check(err)
	receiver := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body) // a part of it is an alert too
		r.mu.Lock()
		defer r.mu.Unlock()
		r.alerts = append(r.alerts, string(body))
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = receiver.Serve(listener) })
	r.t.Cleanup(func() { receiver.Close(); serving.Wait() })
	r.run(r.guests[0], "cluster notify add -delay 10s hook webhook http://%s/", listener.Addr())
}

func (r *rebootTest) received() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.alerts, "\n")
}

// get requests a page at the virtual IP, on a new connection.
func (r *rebootTest) get(ctx context.Context) error {
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: r.server().DialContext, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+virtualIP+"/file", nil)
	if err != nil {
		return err
	}
	request.Host = "shop.test"
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || string(body) != "from the image\n" {
		return errors.Join(err, fmt.Errorf("%s: %.200s", response.Status, body))
	}
	return nil
}

// holderOfVirtualIP returns the MAC address to which the client sends its requests.
func (r *rebootTest) holderOfVirtualIP() (mac string) {
	err := r.server().Do(func() error {
		table, err := os.ReadFile("/proc/thread-self/net/arp")
		for line := range strings.Lines(string(table)) {
			if fields := strings.Fields(line); fields[0] == virtualIP {
				mac = fields[3]
			}
		}
		return err
	})
	if err != nil {
		r.t.Error(err)
	}
	return mac
}

// startRequests sends requests until stop is called, which fails the test if any has failed.
func (r *rebootTest) startRequests() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var sending sync.WaitGroup
	var sent int
	var failures []error
	sending.Go(func() {
		for ; timeutil.Sleep(ctx, 100*time.Millisecond); sent++ {
			start, before := time.Now().UTC().Format("15:04:05.000"), r.holderOfVirtualIP()
			if err := r.get(context.WithoutCancel(ctx)); err != nil {
				failures = append(failures, fmt.Errorf("%s, with the virtual IP at %s and then at %s: %w", start, before, r.holderOfVirtualIP(), err))
			}
		}
	})
	return func() {
		cancel()
		sending.Wait()
		if r.logf("%d of %d requests have failed", len(failures), sent); len(failures) > 0 {
			r.t.Error(errors.Join(failures...))
		}
	}
}

// awaitShutdown returns the next guest that shuts down, and leaves it off.
func (r *rebootTest) awaitShutdown() (down *guest) {
	r.t.Helper()
	r.await("a host to shut down", func(ctx context.Context) error {
		if down = r.find((*guest).HasShutDown); down != nil {
			return nil
		}
		status, _, err := r.server().API().Maintenance(ctx, api.Query{})
		if err == nil && status.Reboot != nil && status.Reboot.Status == api.RebootFailed {
			r.t.Fatalf("the reboot has failed: %+v", status.Reboot)
		}
		timeutil.Sleep(ctx, pollInterval)
		return errors.Join(err, fmt.Errorf("the maintenance is %+v", status))
	})
	r.check(down.PowerCut())
	r.logf("%s has shut down", down.name)
	return down
}

func (r *rebootTest) bootIDs() (ids []string) {
	for _, g := range r.guests {
		ids = append(ids, r.run(g, "cat /proc/sys/kernel/random/boot_id"))
	}
	return ids
}

// startReboot runs the command on a guest, where it ends at the latest with that guest's reboot.
func (r *rebootTest) startReboot(g *guest, args string) {
	r.run(g, "setsid cluster node reboot %s </dev/null &>/run/reboot.log & until [ -s /run/reboot.log ]; do sleep 0.1; done; grep Rebooting /run/reboot.log || { cat /run/reboot.log; false; }", args)
}

func (r *rebootTest) rebootAll() {
	for _, g := range r.guests {
		r.run(g, "touch /run/reboot-required")
	}
	r.await("node status to ask for the reboot", func(ctx context.Context) error {
		out, err := r.server().CLI(ctx, "node", "status")
		if !strings.Contains(out, "A reboot is required on a, b and c") {
			timeutil.Sleep(ctx, time.Second)
			return errors.Join(err, errors.New(out))
		}
		return nil
	})
	before, stop := r.bootIDs(), r.startRequests()
	defer stop()
	r.startReboot(r.guests[1], "-all -if-required")
	for range r.guests {
		r.boot(r.awaitShutdown())
	}
	result := r.cli("node reboot -monitor")
	r.logf("%s", result)
	for _, want := range []string{"s1: skipped", "shop/db", "shop/notes", "shop/web    none", "Rebooted 3 hosts"} {
		if !strings.Contains(result, want) {
			r.t.Errorf("the result lacks %q", want)
		}
	}
	if after := r.bootIDs(); slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
		r.t.Errorf("the boot IDs were %q, and are %q", before, after)
	}
	finished := time.Now()
	r.awaitCommit(func(c commit) bool { return c.at.After(finished) })
	r.checkOrders()
	r.cli("volume compare shop_data")
	if boots := strings.Fields(r.cli("compose -p shop exec -T notes cat /notes/boots")); len(boots) != 2 || boots[0] == boots[1] {
		r.t.Errorf("the service with the local volume has started in the boots %q, want once before the reboot and once after it", boots)
	}
	r.awaitNoProblems()
	if alerts := r.received(); alerts != "" {
		r.t.Errorf("alerts were sent:\n%s", alerts)
	}
}

func (r *rebootTest) loseHost() {
	before := r.bootIDs()
	r.startReboot(r.guests[0], "-timeout 90s b c a")
	lost := r.awaitShutdown()
	r.await("the alert", func(ctx context.Context) error {
		if alerts := r.received(); !strings.Contains(alerts, "Critical: Node b is down") {
			timeutil.Sleep(ctx, time.Second)
			return fmt.Errorf("the alerts are %q", alerts)
		}
		return nil
	})
	if out, err := r.tryCLI("node reboot -monitor"); err == nil || !strings.Contains(out, "node b did not return in time") || !strings.Contains(out, "Not touched: c, a") {
		r.t.Errorf("got the error %v, want a reboot that has stopped at b:\n%s", err, out)
	}
	r.boot(lost)
	r.run(lost, "until cluster node reboot -cancel; do sleep 1; done")
	r.awaitNoProblems()
	if after := r.bootIDs(); after[0] != before[0] || after[2] != before[2] {
		r.t.Errorf("the boot IDs were %q, and are %q: only that of b may change", before, after)
	}
	r.checkOrders()
}

package ingressctl

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/timeutil"
)

// The node logs the error and keeps serving without a virtual IP.
func TestHostAddressIsRejectedAsVirtualIP(t *testing.T) {
	const mark = "CLUSTER_TEST_OWN_ADDRESS"
	if own := os.Getenv(mark); own != "" { // the child process, in its own network namespace
		var output bytes.Buffer
		c := Config{Agent: &config.Agent{Ingress: config.Ingress{Address: own}}, Logger: slog.New(slog.NewTextHandler(&output, nil))}
		if err := (&Controller{cfg: c}).runVirtualIP(t.Context()); err != nil || !strings.Contains(output.String(), own) {
			t.Errorf("runVirtualIP = %v with log %q; want nil and a message about %s", err, &output, own)
		}
		return
	}
	host, err := lan.New(t, lan.Config{}).Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := host.Command(t.Context(), self, "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), mark+"="+netip.PrefixFrom(host.Address(), 24).String())
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS: "+t.Name()) {
		t.Errorf("%v: %s", err, out)
	}
}

// The host releases the virtual IP while the backend works on a request that arrived there.
func TestResponseIsSentAfterVirtualIPMoves(t *testing.T) {
	const mark = "CLUSTER_TEST_INGRESS_DIR"
	if dir := os.Getenv(mark); dir != "" { // the child process, in its own network namespace
		t.Fatal(ingress.Serve(t.Context(), ingress.Config{Dir: dir, Log: slog.Default()}))
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	network := lan.New(t, lan.Config{})
	holder, err := network.Machine("holder")
	check(err)
	other, err := network.Machine("other")
	check(err)

	listener, err := other.Listen(ctx, "tcp", other.Address().String()+":0")
	check(err)
	backend := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if out, err := holder.Command(ctx, "ip", "address", "del", r.URL.Path[1:], "dev", "eth0").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		io.WriteString(w, "released")
	})}
	go backend.Serve(listener)
	defer backend.Close()

	self, err := os.Executable()
	check(err)
	proxy := ingress.Client{Dir: t.TempDir()}
	child := holder.Command(ctx, self, "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), mark+"="+proxy.Dir)
	check(child.Start())
	defer func() { cancel(); child.Wait() }()
	routes := ingress.RoutingConfig{Entries: []ingress.Listener{{Name: route.EntryHTTP, Protocol: route.HTTP, Port: 80}}, Table: route.Table{
		Routers:  []route.Router{{Name: "web", Protocol: route.HTTP, Rule: "PathPrefix(`/`)", Service: "web"}},
		Services: map[string]route.Service{"web": {Endpoints: []route.Endpoint{{ID: "web", Address: netip.MustParseAddrPort(listener.Addr().String())}}}}}}
	for err = proxy.Configure(ctx, routes); err != nil && timeutil.Sleep(ctx, 10*time.Millisecond); {
		err = proxy.Configure(ctx, routes)
	}
	check(err)

	client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DialContext: other.DialContext, DisableKeepAlives: true}}
	for _, vip := range []netip.Prefix{netip.MustParsePrefix("10.77.0.200/24"), netip.MustParsePrefix("fd77::200/64")} {
		check(holder.Command(ctx, "ip", "address", "add", vip.String(), "dev", "eth0", "nodad").Run())
		response, err := client.Get("http://" + netip.AddrPortFrom(vip.Addr(), 80).String() + "/" + vip.String())
		check(err)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if string(body) != "released" {
			t.Errorf("the response at %s is %q, with the error %v", vip.Addr(), body, err)
		}
	}
}

package alloccmd

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

var portSpecs = map[string]portSpec{
	"5432": {5432, "5432"}, "15432:05432": {15432, "5432"}, ":5432": {0, "5432"}, "0:5432": {0, "5432"}, "db": {0, "db"}, "8080:http2": {8080, "http2"},
	"": {}, ":": {}, "0": {}, "65536": {}, "80:": {}, "x:80": {}, "65536:80": {}, "1:-2": {}, "1:2:3": {}, "53/udp": {},
}

func TestParsePortSpec(t *testing.T) {
	for text, want := range portSpecs {
		if got, err := parsePortSpec(text); got != want || (err != nil) != (want == portSpec{}) {
			t.Errorf("%q: got %+v, %v, want %+v", text, got, err, want)
		}
	}
}

func FuzzParsePortSpec(f *testing.F) {
	for text := range portSpecs {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if spec, err := parsePortSpec(text); err == nil {
			if again, err := parsePortSpec(fmt.Sprintf("%d:%s", spec.local, spec.remote)); err != nil || again != spec {
				t.Errorf("%q: %+v became %+v, %v", text, spec, again, err)
			}
		}
	})
}

func TestPortForwardExplainsWhyItCannotStart(t *testing.T) {
	s := clitest.NewSession(t, PortForward)
	s.Fake.Server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != api.PortForwardTargets.Path || r.URL.Query().Get("name") == "old" {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		fmt.Fprint(w, `{"Resolved": {"Name": "db"}}`)
	})
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for args, want := range map[string]string{
		"db 1:2:3":                 "expected PORT or LOCAL:PORT",
		"-listen laptop db :1":     "expected an IP address",
		"-address 127.0.0.1 db :1": "use -listen 127.0.0.1",
		"old :1":                   "runs a version without port forwarding",
		fmt.Sprintf("db :1 %d:5432", taken.Addr().(*net.TCPAddr).Port): "choose another local port with LOCAL:5432",
	} {
		if out, status := s.Run(append([]string{"port-forward"}, strings.Fields(args)...)...); status != exitcode.Error || !strings.Contains(out, want) {
			t.Errorf("%s: status %d, want %q:\n%s", args, status, want, out)
		}
	}
}

package sshsetup

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
)

// emptyHost is the output of inspectScript on a new host with two networks.
const emptyHost = `system Linux
machine aarch64
hostname debian
systemctl /usr/bin/systemctl
address 2: eth0    inet 10.0.2.15/24 brd 10.0.2.255 scope global eth0\       valid_lft forever
address 3: eth1    inet 192.168.56.4/24 scope global eth1\       valid_lft forever
route default via 10.0.2.2 dev eth0 proto dhcp
data /var/lib/cluster
`

func TestMakePlan(t *testing.T) {
	ours, other, self := [32]byte{1}, [32]byte{2}, cluster.ID{7}
	installed := func(f *facts) {
		f.units, f.configFiles = []string{"cluster.service", "cluster-tasks.service", "cluster-names.service"}, []string{"cluster.hcl"}
		f.execStart = "/usr/local/bin/cluster agent -config /etc/cluster.d $CLUSTER_FLAGS"
	}
	member := func(f *facts) {
		installed(f)
		f.hasIdentity, f.authority, f.isServer, f.nodeID = true, ours, true, self
		f.settings = settings{name: "kept", remoteAPI: true, advertise: "eth1"}.file()
	}
	bootstrap := func(r *Request) { *r = Request{Bootstrap: true} }
	at := netip.MustParseAddr
	const fresh = "arm64, 3 units, [00-setup.hcl cluster.hcl] "
	for name, test := range map[string]struct {
		change func(*facts, *Request)
		want   string // the plan, or a part of the error
	}{
		"a client":                             {func(*facts, *Request) {}, fresh + "{ false  }"},
		"a server":                             {func(_ *facts, r *Request) { r.Server = true }, fresh + "{ true  }"},
		"a taken host name":                    {func(_ *facts, r *Request) { r.Reserved = []string{"Debian"} }, fresh + "{web false  }"},
		"both names taken":                     {func(_ *facts, r *Request) { r.Reserved = []string{"debian", "web", "debian-2"} }, fresh + "{debian-3 false  }"},
		"localhost":                            {func(f *facts, _ *Request) { f.hostname = "localhost.localdomain" }, fresh + "{web false  }"},
		"its own name":                         {func(f *facts, r *Request) { f.nodeID, r.Members[self] = self, "debian" }, fresh + "{ false  }"},
		"a taken -name":                        {func(_ *facts, r *Request) { r.Name = "kept" }, "another node is named kept"},
		"SSH over eth0":                        {func(f *facts, r *Request) { bootstrap(r); f.sshAddress = at("10.0.2.15") }, fresh + "{ true  }"},
		"SSH over eth1":                        {func(f *facts, r *Request) { bootstrap(r); f.sshAddress = at("192.168.56.4") }, fresh + "{ true eth1 }"},
		"a joining node picks its own address": {func(f *facts, _ *Request) { f.sshAddress = at("192.168.56.4") }, fresh + "{ false  }"},
		"a cloud VM": {func(f *facts, r *Request) {
			bootstrap(r)
			f.sshAddress, f.directAddresses = at("10.0.2.15"), []netip.Addr{at("203.0.113.7")}
		}, fresh + "{ true  203.0.113.7}"},
		"the package": {func(f *facts, _ *Request) {
			installed(f)
			f.execStart, f.foreignBinary = "/usr/bin/cluster agent -config /etc/cluster.d", true
		}, ", 0 units, [00-setup.hcl] { false  }"},
		"its own data_dir":    {func(_ *facts, r *Request) { r.Config = map[string]string{"a.hcl": `data_dir = "/srv"`} }, "arm64, 3 units, [00-setup.hcl a.hcl] { false  }"},
		"an interrupted join": {func(f *facts, _ *Request) { installed(f); f.settings, f.env = settings{}.file(), joinPrefix+"x" }, "arm64, 0 units, [] { false  }"},

		"a member":               {func(f *facts, _ *Request) { member(f) }, ", 0 units, [] { false  }"},
		"a member's new address": {func(f *facts, r *Request) { member(f); r.Advertise = "eth0" }, ", 0 units, [00-setup.hcl] {kept true eth0 }"},
		"init before its login":  {func(f *facts, r *Request) { member(f); bootstrap(r) }, ", 0 units, [] { false  }"},
		"init of a manual setup": {func(f *facts, r *Request) { member(f); bootstrap(r); f.settings = "" }, "already belongs to a cluster"},
		"init while logged in":   {func(_ *facts, r *Request) { r.Bootstrap = true }, "logged in to another cluster"},
		"another cluster":        {func(f *facts, _ *Request) { member(f); f.authority = other }, "belongs to another cluster"},
		"a removed member":       {func(f *facts, r *Request) { member(f); r.Members = nil }, "was removed"},
		"a client as a server":   {func(f *facts, r *Request) { member(f); f.isServer, r.Server = false, true }, "keeps its role"},
		"data without identity":  {func(f *facts, r *Request) { bootstrap(r); f.hasRaftData = true }, "no readable node certificate"},
		"a damaged identity":     {func(f *facts, _ *Request) { f.hasIdentity = true }, "no readable node certificate"},

		"macOS":            {func(f *facts, _ *Request) { f.system = "Darwin" }, "need Linux"},
		"MIPS":             {func(f *facts, _ *Request) { f.machine = "mips" }, "not supported"},
		"no systemd":       {func(f *facts, _ *Request) { f.hasSystemd = false }, "does not run systemd"},
		"another program":  {func(f *facts, _ *Request) { f.foreignBinary = true }, "is another program"},
		"another unit":     {func(f *facts, _ *Request) { installed(f); f.execStart = "/opt/x" }, "remove that unit"},
		"flags in a unit":  {func(f *facts, _ *Request) { installed(f); f.execStart += " -data-dir /srv" }, "custom flags"},
		"flags in the env": {func(f *facts, _ *Request) { f.env = "CLUSTER_FLAGS=-data-dir /srv" }, "sets CLUSTER_FLAGS"},
	} {
		f, r := parseFacts(emptyHost), Request{Authority: ours, Members: map[cluster.ID]string{self: "kept"}}
		test.change(&f, &r)
		p, err := makePlan(Destination{host: "web"}, f, r)
		got := fmt.Sprintf("%s, %d units, %v %v", p.arch, len(p.units), sortedKeys(p.config), parseSettings(p.config[settingsFile]))
		if err == nil && got != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, test.want)
		}
	}
}

func TestSettingsAreValidConfiguration(t *testing.T) {
	want := settings{name: "web-1", remoteAPI: true, advertise: "eth1", advertiseHTTP: "2001:db8::1"}
	file := filepath.Join(t.TempDir(), settingsFile)
	if err := os.WriteFile(file, []byte(want.file()), 0o600); err != nil {
		t.Fatal(err)
	}
	c := config.Default(false, os.Getenv)
	if warnings, err := c.Load([]string{file}); err != nil || len(warnings) > 0 {
		t.Fatal(warnings, err)
	}
	if got := (settings{c.Name, c.Remote(), c.Advertise.Serf, c.Advertise.HTTP}); got != want || parseSettings(want.file()) != want {
		t.Errorf("the agent reads %v, and parseSettings %v; want %v", got, parseSettings(want.file()), want)
	}
}

func TestOtherEnvironmentIsKept(t *testing.T) {
	if got := withoutFirstStart("A=1\n" + bootstrapLine + "\n" + joinPrefix + "secret\nB=2"); got != "A=1\nB=2\n" {
		t.Errorf("got %q, want only A=1 and B=2", got)
	}
}

func FuzzParseFacts(f *testing.F) {
	f.Add(emptyHost)
	f.Add(emptyHost + "start  \nunit cluster.service\nroute dev\nidentity yes\nca x\nsettings name = \"")
	f.Add(emptyHost + "start  \n")
	f.Fuzz(func(t *testing.T, output string) {
		_, _ = makePlan(Destination{host: "web"}, parseFacts(output), Request{Bootstrap: true}) // must not panic
	})
}

func TestWarnsWithoutBuiltInRuntime(t *testing.T) {
	for machine, want := range map[string]bool{"x86_64": false, "armv7l": false, "riscv64": true, "i686": true} {
		if got := platformWarning(facts{machine: machine}); (got != "") != want {
			t.Errorf("%s: got %q, want warning = %v", machine, got, want)
		}
	}
}

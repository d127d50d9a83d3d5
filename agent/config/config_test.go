package config

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
)

var testHost = hostInfo{hostname: "box", dataHome: "/home/u/.local/share/cluster"}

func loadTexts(t testing.TB, texts ...string) (Agent, []Warning, error) {
	t.Helper()
	c := defaultsFor(testHost, false)
	d := &configDecoder{}
	for i, text := range texts {
		if err := c.decode(d, string(rune('a'+i))+".hcl", []byte(text)); err != nil {
			return c, d.warnings, err
		}
	}
	return c, d.warnings, c.Finish()
}

func TestConfigDefaults(t *testing.T) {
	c, warnings, err := loadTexts(t)
	if err != nil || warnings != nil {
		t.Fatal(err, warnings)
	}
	if c.DataDir != testHost.dataHome || !c.Server.Enabled.On() || !c.Client.Enabled.On() || c.Bootstrap {
		t.Errorf("defaults = %+v, want a server and client that does not bootstrap", c)
	}
	if got := c.HTTPAddresses(); !slices.Equal(got, []string{"127.0.0.1:4646"}) {
		t.Errorf("HTTP listens on %v, want only 127.0.0.1:4646", got)
	}
	if c.RPCAddress() != "0.0.0.0:4647" || c.SerfAddress() != "0.0.0.0:4648" {
		t.Error(c.RPCAddress(), c.SerfAddress())
	}
	if dev := defaultsFor(testHost, true); dev.DataDir != "" || dev.Bind != "127.0.0.1" || dev.Plugins.RawExec.Config["enabled"] != true {
		t.Errorf("dev defaults = %+v, want no data directory, loopback and raw_exec", dev)
	}
	if root := defaultsFor(hostInfo{root: true, dataHome: "/root/x"}, false); root.DataDir != "/var/lib/cluster" {
		t.Error(root.DataDir)
	}
}

// TestConfigSyntax decodes the settings in each supported syntax.
func TestConfigSyntax(t *testing.T) {
	const blocks = `
# comments of // all kinds
data_dir = "/srv/x"   // here
bind_addr = "127.0.0.2" /* and
there */
datacenter = "dc2"
name = "n-1"
log_level = "debug"
log_json = true
ports { http = 1 rpc = 2 serf = 3 }
addresses { rpc = "192.0.2.1" }
advertise { rpc = "10.0.0.1:5000", serf = "host.example" }
server { enabled = true  bootstrap_expect = 1 }
client {
  enabled = true
  node_class = "big"
  node_pool = "p"
  meta { rack = "r1" "quoted.key" = 7 }
  reserved { cpu = 500 memory = 256 disk = 1024 reserved_ports = "22,80-90" }
  min_dynamic_port = 30000
  max_dynamic_port = 30100
  max_kill_timeout = "1m"
  gc_interval = "2m"
  gc_disk_usage_threshold = 90.5
  cpu_total_compute = "4000"
  host_volume "data" { path = "/srv/data" }
  host_network "lan" { interface = "eth1" }
  host_network "vpn" { cidr = "10.9.0.0/16" reserved_ports = "22,80-90" }
}
client { meta { zone = "z" } host_volume "media" { path = "/srv/media" read_only = true } }
plugin "raw_exec" { config { enabled = true } }
plugin "docker" { config { volumes { enabled = true } allow_privileged = false extra_labels = ["*"] gc { image = false } pids_limit = -1 } }
plugin "docker" { config { volumes { selinuxlabel = "z" } } }
telemetry { prometheus_metrics = true }
disable_update_check = true
`
	const text = `{"data_dir": "/srv/x", "bind_addr": "127.0.0.2", "datacenter": "dc2", "name": "n-1", "log_level": "debug", "log_json": true,
"ports": {"http": 1, "rpc": 2, "serf": 3}, "addresses": [{"rpc": "192.0.2.1"}],
"advertise": {"rpc": "10.0.0.1:5000", "serf": "host.example"}, "server": {"enabled": true, "bootstrap_expect": 1},
"client": [{"enabled": true, "node_class": "big", "node_pool": "p", "meta": {"rack": "r1", "quoted.key": "7"},
 "reserved": {"cpu": 500, "memory": 256, "disk": 1024, "reserved_ports": "22,80-90"}, "min_dynamic_port": 30000, "max_dynamic_port": 30100,
 "max_kill_timeout": 60000000000, "gc_interval": "2m", "gc_disk_usage_threshold": 90.5, "cpu_total_compute": 4000},
 {"meta": {"zone": "z"}, "node_class": null, "host_volume": [{"data": {"path": "/srv/data"}}, {"media": [{"path": "/srv/media", "read_only": true}]}],
  "host_network": {"lan": {"interface": "eth1"}, "vpn": {"cidr": "10.9.0.0/16", "reserved_ports": "22,80-90"}}}],
"plugin": [{"raw_exec": [{"config": [{"enabled": true}]}]},
 {"docker": {"config": {"volumes": {"enabled": true, "selinuxlabel": "z"}, "allow_privileged": false, "extra_labels": ["*"], "gc": {"image": false}, "pids_limit": -1}}}],
"telemetry": {"prometheus_metrics": true}, "disable_update_check": true}`
	want, warnings, err := loadTexts(t, blocks)
	if err != nil || warnings != nil {
		t.Fatal(err, warnings)
	}
	got, warnings, err := loadTexts(t, text)
	if err != nil || warnings != nil {
		t.Fatal(err, warnings)
	}
	for _, c := range []*Agent{&got, &want} { // positions differ
		c.Plugins.RawExec.pos, c.Plugins.Docker.pos = position{}, position{}
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("JSON gives\n%+v\nHCL gives\n%+v", got, want)
	}
	docker := map[string]any{"volumes": map[string]any{"enabled": true, "selinuxlabel": "z"}, "allow_privileged": false,
		"extra_labels": []any{"*"}, "gc": map[string]any{"image": false}, "pids_limit": int64(-1)}
	if !reflect.DeepEqual(want.Plugins.Docker.Config, docker) {
		t.Errorf("docker plugin config = %v, want %v", want.Plugins.Docker.Config, docker)
	}
	c := want.Client
	if !maps.Equal(c.Meta, map[string]string{"rack": "r1", "quoted.key": "7", "zone": "z"}) || c.MaxKillTimeout != time.Minute || c.MaxGracePeriod != time.Minute ||
		c.Reserved != (Reserved{CPU: 500, MemoryMB: 256, DiskMB: 1024, ReservedPorts: "22,80-90"}) || c.CPUTotalCompute != 4000 || !want.Bootstrap {
		t.Errorf("got %+v, want the settings of the file", want)
	}
	if !maps.Equal(c.HostVolumes, map[string]HostVolume{"data": {Path: "/srv/data"}, "media": {Path: "/srv/media", ReadOnly: true}}) {
		t.Errorf("host volumes = %+v, want data and media", c.HostVolumes)
	}
	if !maps.Equal(c.HostNetworks, map[string]HostNetwork{"lan": {Interface: "eth1"}, "vpn": {CIDR: "10.9.0.0/16", ReservedPorts: "22,80-90"}}) {
		t.Errorf("host networks = %+v, want lan and vpn", c.HostNetworks)
	}
	if !slices.Equal(want.HTTPAddresses(), []string{"127.0.0.2:1"}) || want.RPCAddress() != "192.0.2.1:2" || want.Level().String() != "DEBUG" {
		t.Error(want.HTTPAddresses(), want.RPCAddress(), want.Level())
	}
}

func TestConfigLaterWins(t *testing.T) {
	c, _, err := loadTexts(t, "datacenter = \"a\"\nclient { meta { a = \"1\" b = \"1\" } }", "client { meta { b = \"2\" } }\ndatacenter = \"b\"")
	if err != nil || c.Datacenter != "b" || !maps.Equal(c.Client.Meta, map[string]string{"a": "1", "b": "2"}) {
		t.Errorf("got %+v %v, want the later datacenter and merged metadata", c, err)
	}
	for text, want := range map[string][2]bool{
		"":                             {true, true},
		"server { enabled = true }":    {true, false},
		"client { enabled = true }":    {false, true},
		"server { bootstrap_expect=1}": {true, true},
		"server { enabled = true }\nclient { enabled = true }": {true, true},
	} {
		if c, _, err := loadTexts(t, text); err != nil || c.Server.Enabled.On() != want[0] || c.Client.Enabled.On() != want[1] {
			t.Errorf("%q: server %t, client %t, %v; want %v", text, c.Server.Enabled.On(), c.Client.Enabled.On(), err, want)
		}
	}
}

func TestConfigStrings(t *testing.T) {
	for text, want := range map[string]string{
		`name = "a\tb\"c\\d\u00e9\/"`:           "a\tb\"c\\dé/",
		`name = "${node.x} {{ y }}"`:            "${node.x} {{ y }}",
		"name = <<EOF\n one\n two\nEOF\n":       " one\n two\n",
		"name = <<-EOF\n  one\n   two\n  EOF\n": "one\n two\n",
	} {
		var c Agent
		if err := c.decode(&configDecoder{}, "x.hcl", []byte(text)); err != nil || c.Name != want {
			t.Errorf("%s is %q, %v, want %q", text, c.Name, err, want)
		}
	}
}

// TestConfigErrors covers every error message for a configuration.
func TestConfigErrors(t *testing.T) {
	deep := strings.Repeat("a {", 50)
	for text, want := range map[string]string{
		"variable \"x\" {\n}\njob \"web\" {\n}":                        "read configuration: a.hcl is a job file, not an agent configuration: use it with `cluster job run`",
		"services:\n  web:\n    image: x":                              "read configuration: a.hcl is a Compose file, not an agent configuration: see `cluster agent -h` to run without a configuration file",
		"datacentre = \"x\"":                                           `read configuration: a.hcl:1: unknown key "datacentre": did you mean "datacenter"?`,
		"\n\nclient {\n  enabld = true\n}":                             `read configuration: a.hcl:4: unknown key "enabld" in client: did you mean "enabled"?`,
		"client { reserved { nothing = 1 } }":                          `read configuration: a.hcl:1: unknown key "nothing" in client.reserved`,
		"plugin \"docker\" {\n  volumes {\n    enabled = true\n  }\n}": `read configuration: a.hcl:2: unknown key "volumes" in plugin.docker: driver options belong in a config block: config { volumes … }`,
		"ports { http = \"x\" }":                                       `read configuration: a.hcl:1: ports.http is "x": expected an integer`,
		"ports { http = 1.5 }":                                         `read configuration: a.hcl:1: ports.http is "1.5": expected an integer`,
		"ports = 7":                                                    `read configuration: a.hcl:1: ports is "7": expected a block`,
		"name = {}":                                                    `read configuration: a.hcl:1: name is a block: expected a string`,
		"name = [1]":                                                   `read configuration: a.hcl:1: name is a list: expected a string`,
		"log_json = 7":                                                 `read configuration: a.hcl:1: log_json is "7": expected true or false`,
		"client { meta = 7 }":                                          `read configuration: a.hcl:1: client.meta is "7": expected a block`,
		"client { gc_disk_usage_threshold = \"much\" }":                `read configuration: a.hcl:1: client.gc_disk_usage_threshold is "much": expected a number`,
		"client { gc_interval = \"soon\" }":                            `read configuration: a.hcl:1: client.gc_interval is "soon": expected a duration such as "30s"`,
		"client { gc_interval = true }":                                `read configuration: a.hcl:1: client.gc_interval is "true": expected a duration such as "30s"`,
		"name = value":                                                 `read configuration: a.hcl:1: "value" is not a valid value: strings must be quoted`,
		"name = ":                                                      `read configuration: a.hcl:1: unexpected end of file: expected a value`,
		"name":                                                         `read configuration: a.hcl:1: unexpected end of file: expected ` + "`= VALUE` or a block after \"name\"",
		"client {":                                                     `read configuration: a.hcl:1: unexpected end of file: a block has no closing brace`,
		"client { } }":                                                 `read configuration: a.hcl:1: unexpected "}": expected a name`,
		"a.7 = 1":                                                      `read configuration: a.hcl:1: unexpected "7": expected a name after the dot`,
		"name = -x":                                                    `read configuration: a.hcl:1: unexpected "x": expected a number`,
		"name = [1 2]":                                                 `read configuration: a.hcl:1: unexpected "2": expected a comma or ` + "`]`",
		`name = "\q"`:                                                  `read configuration: a.hcl:1: the string contains the unknown escape sequence ` + "`\\q`",
		`{"name": "x"} y`:                                              `read configuration: a.hcl:1: unexpected "y": expected the end of the file`,
		deep:                                                           `read configuration: a.hcl:1: blocks are nested more than 32 levels deep`,
		"name = " + strings.Repeat("[", 50):                            `read configuration: a.hcl:1: lists are nested more than 32 levels deep`,
		strings.Repeat("a ", 50):                                       `read configuration: a.hcl:1: blocks are nested more than 32 levels deep`,

		`name = "a b"`:                 `check configuration: name is "a b": expected up to 128 letters, digits, dots, dashes and underscores`,
		`datacenter = ""`:              `check configuration: datacenter is "": expected up to 128 letters, digits, dots, dashes and underscores`,
		`client { node_class = "/" }`:  `check configuration: client.node_class is "/": expected up to 128 letters, digits, dots, dashes and underscores`,
		`client { node_pool = "all" }`: `check configuration: client.node_pool is "all": this name is reserved for the pool of all nodes; choose another`,
		`client { meta { "" = "x" } }`: `check configuration: client.meta has an entry without a name: expected name = "value"`,
		`region = "eu"`:                `check configuration: region is "eu": only the region "global" is supported`,
		`log_level = "loud"`:           `check configuration: log_level is "loud": expected DEBUG, INFO, WARN or ERROR`,
		"server { bootstrap_expect = 1 }\nclient { enabled = true }": `check configuration: server is not enabled: bootstrapping a cluster requires server { enabled = true }`,
		`server { enabled = false }`:                                 `check configuration: neither server nor client is enabled: set at least server { enabled = true }`,
		`server { bootstrap_expect = 3 }`:                            `check configuration: server.bootstrap_expect is 3: a cluster is bootstrapped by a single server: expected 1`,
		`bind_addr = "localhost"`:                                    `check configuration: bind_addr is "localhost": expected an IP address such as 192.0.2.7, without a port`,
		`bind_addr = "1.2.3.4:5"`:                                    `check configuration: bind_addr is "1.2.3.4:5": expected an IP address such as 192.0.2.7, without a port`,
		`bind_addr = "{{ GetPrivatIP }}"`:                            `check configuration: bind_addr is "{{ GetPrivatIP }}": bind_addr:1: function "GetPrivatIP" not defined: expected an address or a template such as {{ GetInterfaceIP "eth0" }}`,
		`advertise { rpc = "{{ GetInterfaceIP" }`:                    `check configuration: advertise.rpc is "{{ GetInterfaceIP": advertise.rpc:1: unclosed action: expected an address or a template such as {{ GetInterfaceIP "eth0" }}`,
		`advertise { rpc = "fe80::1%eth0" }`:                         `check configuration: advertise.rpc is "fe80::1%eth0": this is a link-local address: expected an address that other nodes can reach`,
		`advertise { rpc = "[::]:4647" }`:                            `check configuration: advertise.rpc is "[::]:4647": this address is not routable: expected an address that other nodes can reach`,
		`addresses { rpc = "x" }`:                                    `check configuration: addresses.rpc is "x": expected an IP address such as 192.0.2.7, without a port`,
		`addresses { http = "x" }`:                                   `check configuration: addresses.http is "x": expected an IP address such as 192.0.2.7, without a port`,
		`server { change_log = "changes.json" }`:                     `check configuration: server.change_log is "changes.json": expected an absolute file path, such as /var/log/cluster/changes.json`,
		`tls { http = true cert_file = "x" }`:                        `check configuration: tls.key_file is missing: tls.cert_file requires its private key`,
		`tls { http = true verify_https_client = true }`:             `check configuration: tls.ca_file is missing: tls.verify_https_client requires CA certificates to verify clients with`,
		`advertise { rpc = "0.0.0.0" }`:                              `check configuration: advertise.rpc is "0.0.0.0": this address is not routable: expected an address that other nodes can reach`,
		`advertise { rpc = "host:99999" }`:                           `check configuration: advertise.rpc is "host:99999": the port must be between 1 and 65535`,
		`advertise { serf = "a b" }`:                                 `check configuration: advertise.serf is "a b": expected HOST or HOST:PORT`,
		`ports { http = -1 }`:                                        `check configuration: ports.http is -1: expected a port between 1 and 65535, or 0 for any free one`,
		`ports { tunnel = 4647 }`:                                    `check configuration: ports.rpc and ports.tunnel are both 4647: the ports must differ`,
		`ports { http = 4647 }`:                                      `check configuration: ports.http and ports.rpc are both 4647: the ports must differ`,
		`client { min_dynamic_port = 40000 }`:                        `check configuration: client.min_dynamic_port is 40000 and client.max_dynamic_port is 32000: expected a range between 1 and 65535`,
		`client { backup { to = "backups" } }`:                       `check configuration: client.backup has to "backups" and env_file "": to must be an absolute directory path, such as /mnt/backup, or s3://BUCKET/PREFIX, and env_file an absolute file path`,
		`client { backup { to = "s3://backups/" keep = 0 } }`:        `check configuration: client.backup has interval 24h0m0s, keep 0 and keep_for 0s: interval must be at least 1m, keep at least 1, and keep_for a duration or 0`,
		`client { backup { time_zone = "Europe/Berlin" } }`:          `check configuration: client.backup has a time_zone but no cron: add an expression, such as cron = "0 3 * * *"`,
		`client { backup { cron = "@daily" interval = "6h" } }`:      `check configuration: client.backup has both interval and cron: remove one of them`,
		`server { backup { cron = "*/5 * 3 * * * *" } }`:             `check configuration: server.backup.cron is "*/5 * 3 * * * *": backups must be at least 1m apart`,
		`server { backup { cron = "0 3 30 2 *" } }`:                  `check configuration: server.backup: read cron expression "0 3 30 2 *": it never matches`,
		`server { backup { cron = "@daily" time_zone = "X" } }`:      `check configuration: server.backup: read time zone "X": not found; use a name such as "Europe/Berlin"`,
		`client { backup { recipients = ["AGE-SECRET-KEY-1"] } }`:    "check configuration: client.backup.recipients: recipient 1 is a private key: use its public key, which `age-keygen -y FILE` prints",
		`client { backup { volumes = ["[db"] } }`:                    `check configuration: client.backup.volumes has "[db": expected volume names, with * as a wildcard`,
		`client { reserved { reserved_ports = "90-80" } }`:           `check configuration: client.reserved.reserved_ports is "90-80": expected ports and ranges such as 22,80-90`,
		`client { reserved { cpu = -1 } }`:                           `check configuration: client.reserved.cpu is -1: expected 0 or more`,
		`client { gc_disk_usage_threshold = 0 }`:                     `check configuration: client.gc_disk_usage_threshold is 0: expected a percentage above 0 and up to 100`,
		`client { gc_disk_usage_threshold = "NaN" }`:                 `check configuration: client.gc_disk_usage_threshold is NaN: expected a percentage above 0 and up to 100`,
		`client { max_kill_timeout = "-1s" }`:                        `check configuration: client.max_kill_timeout is -1s and client.gc_interval is 1m0s: neither may be negative`,
	} {
		if _, _, err := loadTexts(t, text); err == nil || err.Error() != want {
			t.Errorf("%.60s\n got %v\nwant %s", text, err, want)
		}
	}
	// The scanner's messages depend on its version, so check only that they have a position.
	for _, text := range []string{"name = \"open", "name = <<EOF\nx", "a ; b", "\x00", "name = \"\xff\""} {
		if _, _, err := loadTexts(t, text); err == nil || !strings.HasPrefix(err.Error(), "read configuration: a.hcl:") {
			t.Errorf("%q: %v, want an error with the file name", text, err)
		}
	}
}

func TestConfigWarnings(t *testing.T) {
	c, warnings, err := loadTexts(t, "acl { enabled = true }\n\naudit { whatever { } }\nclient {\n bridge_network_name = \"x\"\n options = { a = 1 }\n}\nplugin \"nix\" { }\nplugin \"docker\" { args = [1] }\n"+
		"client { reserved { cores = \"0, 2-3\" } }\nclient { reserved { cores = \"two\" } }\nclient { reserved { cores = [0, 1] } }")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, w := range warnings {
		got = append(got, w.String())
	}
	want := []string{
		"a.hcl:3: audit is not supported yet and has no effect",
		"a.hcl:5: client.bridge_network_name is not supported yet and has no effect",
		"a.hcl:6: client.options is not supported yet and has no effect",
		"a.hcl:8: plugin.nix is not supported yet and has no effect",
		"a.hcl:9: plugin.docker.args is not supported yet and has no effect",
		`a.hcl:11: client.reserved.cores is "two" and has no effect: use core numbers and ranges, such as cores = "0,2-3"`,
		`a.hcl:12: client.reserved.cores is a list and has no effect: use core numbers and ranges, such as cores = "0,2-3"`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("warnings:\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if c.Client.Reserved.Cores != "0,2-3" {
		t.Errorf("reserved cores = %q, want \"0,2-3\"", c.Client.Reserved.Cores)
	}
}

// A custom driver is configured like the built-in ones.
func TestCustomDriverConfig(t *testing.T) {
	type options struct {
		Shell string `config:"shell"`
	}
	dir := t.TempDir()
	load := func(text string) (Agent, []Warning, error) {
		file := filepath.Join(dir, "a.hcl")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c := defaultsFor(testHost, false)
		c.Drivers = []driver.Plugin{{Name: "script", Options: options{}, Open: func(driver.Host) (driver.Driver, error) { return nil, nil }}}
		warnings, err := c.Load([]string{file})
		if err == nil {
			err = c.Finish()
		}
		return c, warnings, err
	}
	c, warnings, err := load("plugin \"script\" {\n config { shell = \"bash\" }\n}\nplugin \"nix\" { }")
	if err != nil || c.Plugins.Others["script"].Config["shell"] != "bash" || len(c.Plugins.Others) != 1 {
		t.Errorf("got %+v, %v; want only the script plugin", c.Plugins.Others, err)
	}
	if len(warnings) != 1 || warnings[0].Text != "plugin.nix is not supported yet and has no effect" {
		t.Errorf("warnings = %v, want one about plugin.nix", warnings)
	}
	_, _, err = load("\nplugin \"script\" {\n config { shel = \"bash\" }\n}")
	if want := "check configuration: " + dir + `/a.hcl:2: plugin "script": unknown option "shel" (did you mean "shell"?)`; err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

// No key may appear in two tags of one struct.
func TestConfigKeysAreUnique(t *testing.T) {
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		seen := map[string]bool{}
		for i := range typ.NumField() {
			f := typ.Field(i)
			for _, tag := range []string{"hcl", "later", "moot"} {
				for _, key := range strings.Fields(f.Tag.Get(tag)) {
					if seen[key] {
						t.Errorf("%s has %q twice", typ, key)
					}
					seen[key] = true
				}
			}
			if f.Type.Kind() == reflect.Struct && f.Name != "_" {
				check(f.Type)
			}
		}
	}
	check(reflect.TypeFor[Agent]())
}

// FuzzConfig checks that no file causes a panic, and that every parse error names the file.
func FuzzConfig(f *testing.F) {
	for _, seed := range []string{"", "{", `{"client": [{"meta": {"a": "b"}}]}`, "client { meta { a = \"b\" } }", "plugin \"docker\" { config { a { b = [1, {c = 2}] } a { d = null } } }",
		"name = <<-EOF\n x\nEOF\n", "a.b.c = -1e9", `name = "${x ? "a" : 'b'}"`, "client { max_kill_timeout = 99999999999999999999 }", "ports { http = 99999999999999999999 }"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, err := loadTexts(t, text); err != nil && !strings.HasPrefix(err.Error(), "check configuration: ") && !strings.HasPrefix(err.Error(), "read configuration: a.hcl") {
			t.Errorf("%q: %v, want a read or check error", text, err)
		}
	})
}

// Files that worked with the first release must still work, whatever they have for keys that it
// ignored.
func TestInvalidLenientSettingsOnlyWarn(t *testing.T) {
	for text, want := range map[string]string{
		`client { host_network "lan" { } }`:                                    `client.host_network.lan selects no address: set interface = "eth1" or cidr = "192.168.1.0/24"`,
		`client { host_network "lan" { cidr = "192.168.1.1" } }`:               `client.host_network.lan.cidr is "192.168.1.1": expected a range such as 192.168.1.0/24`,
		`client { host_network "a b" { interface = "x" } }`:                    `client.host_network "a b" has an invalid name: expected up to 128 letters, digits, dashes, dots and underscores`,
		`client { host_network "default" { interface = "x" } }`:                `client.host_network.default: this name is reserved for the node's own address, which bind_addr sets; choose another`,
		`client { host_network "l" { interface = "x" reserved_ports = "0" } }`: `client.host_network.l.reserved_ports is "0": expected ports and ranges such as 22,80-90`,
		`client { host_network = "lan" }`:                                      `client.host_network is "lan": expected a block`,
		`client { host_volume "data" { path = "data" } }`:                      `client.host_volume.data.path is "data": expected an absolute path, such as /srv/data`,
		`client { host_volume "data" { pathe = "/data" } }`:                    `unknown key "pathe" in client.host_volume.data: did you mean "path"?`,
		`client { artifact { http_max_size = "much" } }`:                       `client.artifact.http_max_size is "much": expected a size such as 10GB`,
		`client { artifact { http_read_timeout = "0s" } }`:                     `client.artifact.http_read_timeout is 0s and client.artifact.decompression_file_count_limit is 100000: both must be greater than 0`,
		`client { artifact { decompression_file_count_limit = 0 } }`:           `client.artifact.http_read_timeout is 30m0s and client.artifact.decompression_file_count_limit is 0: both must be greater than 0`,
		`client { template { disable_file_sandbox = "perhaps" } }`:             `client.template.disable_file_sandbox is "perhaps": expected true or false`,
		`server { oidc_issuer = "me" }`:                                        `server.oidc_issuer is "me": expected a URL such as https://cluster.example.com:4646`,
	} {
		c, warnings, err := loadTexts(t, "\n"+text)
		if err != nil || len(warnings) != 1 || warnings[0].String() != "a.hcl:2: "+want+". It has no effect" {
			t.Errorf("%s\n got %v, %v\nwant %s", text, warnings, err, want)
		}
		if without, _, _ := loadTexts(t); !reflect.DeepEqual(c.Client, without.Client) || !reflect.DeepEqual(c.Server, without.Server) {
			t.Errorf("%s changed the configuration, want no effect: %+v", text, c.Client)
		}
	}
	for _, text := range []string{
		"client {\n host_volume \"bad\" { path = \"x\" }\n host_volume \"good\" { path = \"/srv\" }\n}",
		`{"client": {"host_volume": {"bad": {"path": "x"}, "good": {"path": "/srv"}}}}`,
		`{"client": {"host_volume": [{"bad": {"path": "x"}}, {"good": {"path": "/srv"}}]}}`,
	} {
		if c, warnings, err := loadTexts(t, text); err != nil || len(warnings) != 1 || !maps.Equal(c.Client.HostVolumes, map[string]HostVolume{"good": {Path: "/srv"}}) {
			t.Errorf("got %s\n gives %v, %v, %v\nwant only the valid volume and one warning", text, c.Client.HostVolumes, warnings, err)
		}
	}
}

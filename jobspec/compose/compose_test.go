package compose

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"reflect"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// memoryFiles has the content of files by path. A directory's content is "/".
type memoryFiles map[string]string

func (m memoryFiles) Kind(path string) FileKind {
	switch content, exists := m[path]; {
	case !exists:
		return Missing
	case content == "/":
		return Directory
	}
	return File
}

func (m memoryFiles) Read(path string) ([]byte, error) {
	if m.Kind(path) != File {
		return nil, fs.ErrNotExist
	}
	return []byte(m[path]), nil
}

func (m memoryFiles) Hash(files []ShippedFile) (string, error) {
	sum := sha256.New()
	for _, f := range files {
		fmt.Fprintln(sum, f.Name, m[f.Path])
	}
	return fmt.Sprintf("%x", sum.Sum(nil)), nil
}

const secret = "hunter2"

// newInput loads the project "p". The variable SECRET is set, and its value is the only one that does
// not count as literal.
func newInput(t testing.TB, text string) Input {
	t.Helper()
	project, err := loader.LoadWithContext(context.Background(), types.ConfigDetails{WorkingDir: ".", Environment: types.Mapping{"SECRET": secret},
		ConfigFiles: []types.ConfigFile{{Filename: "compose.yaml", Content: []byte(text)}}},
		func(o *loader.Options) { o.SetProjectName("p", true); o.ResolvePaths = false })
	if err != nil {
		t.Fatal(err)
	}
	literals := map[string]bool{}
	add := func(texts ...string) {
		for _, text := range texts {
			literals[text] = !strings.Contains(text, secret)
		}
	}
	for _, s := range project.Services {
		add(s.Command...)
		add(s.Entrypoint...)
		add(s.Environment.ToMapping().Values()...)
		add(s.Labels.AsList()...)
	}
	return Input{Project: project, Literals: literals, Record: Record{Home: "/home/user"},
		Files: memoryFiles{".": "/", ".env": "", "conf": "/", "data": "/", "app.ini": "x", "key.txt": secret, "key.der": "\xff" + secret}}
}

// parse returns a translated job, which must be valid.
func parse(t testing.TB, j *Job) *cluster.Job {
	t.Helper()
	parsed, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: j.ID, Text: j.HCL}})
	if err != nil {
		t.Fatalf("%v\n%s", err, j.HCL)
	}
	return parsed.Job
}

// describe returns the jobs on one line each, with single spaces, and then the problems.
func describe(t *testing.T, r *Result) string {
	t.Helper()
	var lines []string
	fatal := false
	for _, p := range r.Problems {
		fatal = fatal || p.Fatal
		lines = append(lines, fmt.Sprintf("%s %s: %s", map[bool]string{true: "error", false: "warning"}[p.Fatal], strings.Join(p.Key, "."), p.Text))
	}
	for _, j := range r.Jobs {
		if !fatal {
			parse(t, j)
		}
		lines = append(lines, strings.Join(strings.Fields(string(j.HCL)), " "))
	}
	return strings.Join(lines, "\n")
}

// expect checks that text has each wanted part, and lacks those that start with "!". Problems must be wanted.
func expect(t *testing.T, text string, want ...string) {
	t.Helper()
	for _, severity := range []string{"error ", "warning "} {
		if !strings.Contains(strings.Join(want, "\n"), severity) {
			want = append(want, "!"+severity)
		}
	}
	for _, part := range want {
		if absent, negated := strings.CutPrefix(part, "!"); strings.Contains(text, absent) == negated {
			t.Errorf("want %s in:\n%s", part, text)
		}
	}
}

func TestServiceKeys(t *testing.T) {
	for keys, want := range map[string][]string{
		``: {`memory_hard_limit = -1`, `cpu = 50 memory = 64`, `attempts = 0 mode = "fail" only_on_failure = true`, `reschedule { attempts = 0 unlimited = false }`,
			`attach "p_default" { aliases = ["s", "p-s-1"] }`, `kill_timeout = "10s"`, `!stop_first`},
		`restart: unless-stopped`: {`mode = "delay"`, `!only_on_failure`, `!reschedule`},
		`restart: "on-failure:3"`: {`attempts = 3 interval = "8760h" delay = "1s" mode = "fail" only_on_failure = true`},
		`restart: sometimes`:      {`error services.s.restart: unknown policy`},
		`deploy: {restart_policy: {condition: on-failure, delay: 10s}}`: {`interval = "5m" delay = "10s" mode = "delay" only_on_failure = true`},

		`mem_limit: 1g`:                        {`memory = 1024`, `!memory_hard_limit`},
		`mem_limit: 1g, mem_reservation: 100m`: {`memory = 100`, `memory_hard_limit = 1024`},
		`deploy: {resources: {limits: {cpus: "0.1", pids: 9}, reservations: {cpus: "0.25", devices: [{driver: nvidia, count: 2, capabilities: [gpu]}]}}}`: {
			`cpu_limit = 0.1 pids_limit = 9`, `cpu = 250`, `device "nvidia/gpu" { count = 2 }`},

		`ports: ["127.0.0.1:8080:80", "53:53", "53:53/udp", "9000"]`: {`port "tcp80" { static = 8080 to = 80 host_ip = "127.0.0.1" protocol = "tcp" }`,
			`port "port53" { static = 53 to = 53 host_ip = "0.0.0.0" }`, `port "tcp9000" { to = 9000`, `stop_first = true`},
		`ports: ["80:80"], deploy: {replicas: 2}`: {`count = 2`, `!stop_first`},
		`ports: ["1000-3000:1000-3000"]`:          {`error services.s.ports: 2001 ports exceed`},
		`network_mode: host, ports: ["80:80"]`:    {`network_mode = "host"`, `!network {`, `warning services.s.ports`},
		`network_mode: none`:                      {`network { mode = "none" }`},
		`network_mode: "container:other"`:         {`error services.s.network_mode`},
		`container_name: My_App, hostname: a_b`:   {`aliases = ["s", "my_app", "a_b"]`, `hostname = "a-b"`, `warning services.s.hostname`},
		`dns: [1.1.1.1]`:                          {`dns { servers = ["1.1.1.1"] }`},

		`deploy: {replicas: 4, update_config: {parallelism: 0, delay: 20s, failure_action: rollback, order: stop-first}}`: {
			`max_parallel = 4 min_healthy_time = "20s"`, `auto_revert = true stop_first = true`},
		`deploy: {update_config: {delay: 1s}}`:                 {`min_healthy_time = "2s"`},
		`deploy: {update_config: {delay: 1s, monitor: 500ms}}`: {`min_healthy_time = "1s"`},
		`deploy: {update_config: {delay: 1s, monitor: 5s}}`:    {`min_healthy_time = "5s"`},
		`deploy: {placement: {constraints: ["node.labels.disk == ssd", "node.platform.arch!=aarch64"], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 1}}`: {
			`attribute = "${meta.disk}" value = "ssd"`, `operator = "!=" value = "arm64"`, `operator = "distinct_property" value = "1"`, `spread { attribute = "${meta.zone}" }`},
		`deploy: {placement: {constraints: ["engine.labels.x == y"]}}`: {`error services.s.deploy.placement.constraints`},
		`deploy: {placement: {constraints: ["node.labels.10g == y"]}}`: {`attribute = "$${meta.10g}"`},
		`deploy: {mode: global}`:                   {`type = "system"`, `!reschedule`},
		`deploy: {mode: global}, volumes: [/data]`: {`error services.s.volumes: a global service`},

		`x-cluster: {host: [a.org, b.org], node: n1}, expose: [9000, 8000]`: {`port = "8000" tags = ["ingress.host=a.org,b.org"]`, `"${node.unique.name}" value = "n1"`},
		`x-cluster: {hots: a.org}`: {`error services.s.x-cluster.hots: unknown key`},
		`x-cluster: {port: 80}`:    {`error services.s.x-cluster.port`},
		`labels: {traefik.enable: true, traefik.docker.network: x, traefik.http.services.s.loadbalancer.server.port: 81, own: x}`: {
			`port = "81"`, `"traefik.enable=true"`, `labels = { own = "x" }`, `!traefik.docker`},

		`entrypoint: [], command: a "b c"`:                                            {`entrypoint = [""] args = ["a", "b c"]`},
		`environment: {a.b: "%{x} \"\n", for: 1}`:                                     {`env = { "a.b" = "%%{x} \"\n" "for" = "1" }`},
		`healthcheck: {test: [NONE]}`:                                                 {`healthchecks { disable = true }`},
		`cap_add: [CAP_NET_ADMIN], ulimits: {nproc: 5}, pid: host`:                    {`cap_add = ["net_admin"]`, `nproc = "5:5"`, `pid_mode = "host"`},
		`tmpfs: ["/run:size=1m,exec,uid=1"]`:                                          {`tmpfs_options { exec = true size = 1048576 uid = 1 }`},
		`tmpfs: ["/run:gid=2,uid=0,nr_inodes=9", "/tmp:uid=app"]`:                     {`tmpfs_options { gid = 2 }`, `warning services.s.tmpfs./run`, `error services.s.tmpfs./tmp`},
		`logging: {options: {max-size: 200m, max-file: "3"}}`:                         {`logs { max_files = 3 max_file_size = 200 }`, `ephemeral_disk { size = 900 }`},
		`cpuset: "0", networks: {default: {ipv6_address: "fd00::2"}}`:                 {`warning services.s.cpuset: has no effect`, `warning services.s.networks.default.ipv6_address`},
		`use_api_socket: true`:                                                        {`error services.s.use_api_socket: is not supported`},
		`volumes: [{type: image, source: other, target: /x}]`:                         {`error services.s.volumes./x: mounts of type image`},
		`volumes: ["/var/run/docker.sock:/var/run/docker.sock"]`:                      {`"${attr.driver.docker.version}" operator = "is_set"`, `!stop_first`},
		`volumes: ["/etc/localtime:/etc/localtime", "/media:/m:ro"]`:                  {`warning services.s.volumes./m: /media is read on whichever node`, `!stop_first`},
		`volumes: ["/media:/m:ro", "/config:/config"]`:                                {`"/media:/m:ro"`, `!warning`},
		`volumes: ["./conf:/conf:ro"]`:                                                {`"local/files/conf-0c326c:/conf:ro"`, `source = "image://compose-files/p-s:`, `!volume_mount`},
		`volumes: ["/run/media/disk:/media"]`:                                         {`stop_first = true`},
		`volumes: [".:/src:ro"]`:                                                      {`warning services.s.volumes./src: .env is shipped`},
		`volumes: [{type: bind, source: ./absent, target: /x, read_only: true}]`:      {`error services.s.volumes./x: absent does not exist`},
		`deploy: {endpoint_mode: dnsrr}`:                                              {`aliases = ["s", "p-s-1"] endpoint_mode = "dnsrr"`},
		`deploy: {endpoint_mode: vip}`:                                                {`!endpoint_mode`},
		`deploy: {endpoint_mode: other}`:                                              {`warning services.s.deploy.endpoint_mode`},
		`expose: [80], labels: {traefik.http.middlewares.m.basicauth.users: $SECRET}`: {`warning services.s.labels.traefik.http.middlewares.m.basicauth.users: its interpolated value is visible`},
		`volumes: ["./absent:/conf:ro"]`:                                              {`warning services.s.volumes./conf: absent does not exist`},
		`volumes: ["./app.ini:/app.ini"]`:                                             {`subpath = "file" destination = "/app.ini"`, `stop_first = true`},
		`volumes: [{type: bind, source: ./absent, target: /x}]`:                       {`error services.s.volumes./x: absent does not exist`},
		`volumes: [/cache], deploy: {replicas: 2}`:                                    {`per_alloc = true`, `populate = true`},
		`volumes: [".:/src", "./data/x:/x:ro", "../up:/up", "~/d:/d"]`:                {`subpath = "data/x"`, `volume "p_up-`, `"/home/user/d:/d"`, `!artifact`},
	} {
		t.Run(keys, func(t *testing.T) {
			expect(t, describe(t, Translate(newInput(t, "services: {s: {image: i, "+keys+"}}"))), want...)
		})
	}
}

func TestSecretValuesStayOutOfJobs(t *testing.T) {
	r := Translate(newInput(t, `
services:
  s:
    image: i
    command: [serve, "--password=${SECRET}", "$${HOME}"]
    environment: {PLAIN: x, URL: "db://u:${SECRET}@db", "odd name": $SECRET}
    labels: {token: $SECRET}
    healthcheck: {test: "check ${SECRET}"}
    secrets: [text, binary, env, named, {source: outside, target: /key, uid: "5", mode: 0400}]
    configs: [inline]
secrets:
  text: {file: key.txt}
  binary: {file: key.der}
  env: {environment: SECRET}
  outside: {external: true}
  named: {external: true, name: key_v2}
configs:
  inline: {content: "password ${SECRET}"}
`))
	expect(t, describe(t, r), "!"+secret, `PLAIN = "x"`, `URL = "${secret.compose.URL}"`, `"${secret.compose.command.arg1}"`, `path = "nomad/jobs/p-s"`,
		"base64Decode", `perms = "0400" uid = 5`, `:/run/secrets/text:ro"`, `:/inline:ro"`)
	for key, want := range map[string]Item{
		"URL": {Value: "db://u:hunter2@db"}, "command.arg2": {Value: "${HOME}", Literal: true}, "healthcheck.arg0": {Value: "check hunter2"},
		"secrets.text": {Value: secret, File: "key.txt"}, "secrets.binary": {Value: "/2h1bnRlcjI=", File: "key.der", Base64: true},
		"secrets.env": {Value: secret}, "configs.inline": {Value: "password hunter2"}, "secrets.outside": {External: true},
		"secrets.key_v2": {External: true},
	} {
		if got := r.Jobs[0].Items[key]; got != want {
			t.Errorf("item %s is %+v, want %+v", key, got, want)
		}
	}
}

func TestJobsAreOrderedByDependencies(t *testing.T) {
	r := Translate(newInput(t, `
services:
  app: {image: i, links: ["db:database"], depends_on: {migrate: {condition: service_completed_successfully, restart: true}}}
  migrate: {image: i, depends_on: {db: {condition: service_healthy}}}
  db: {image: i}
  agent: {image: i, network_mode: "service:db", restart: always}
`))
	var order []string
	for _, j := range r.Jobs {
		order = append(order, strings.Join(j.Services, "+"))
	}
	want := []Dependency{{Service: "db", Condition: types.ServiceConditionStarted}, {Service: "migrate", Condition: types.ServiceConditionCompletedSuccessfully, Restart: true}}
	if got := strings.Join(order, " "); got != "db+agent migrate app" || !reflect.DeepEqual(r.Job("app").DependsOn, want) {
		t.Errorf("order is %s, and app depends on %+v", got, r.Job("app").DependsOn)
	}
	expect(t, describe(t, r), `job "p-migrate" { type = "batch"`, `["db", "p-db-1", "database"]`, `lifecycle { hook = "poststart" sidecar = true }`)
}

func TestOwnNetworksComeBeforeExternalOnes(t *testing.T) {
	r := Translate(newInput(t, `{services: {s: {image: i, networks: [a, z]}}, networks: {a: {external: true}, z: {internal: true}}}`))
	expect(t, describe(t, r), `attach "p_z" { aliases = ["s", "p-s-1"] internal = true } attach "a" {`)
}

func TestPortClashIsAnError(t *testing.T) {
	expect(t, describe(t, Translate(newInput(t, `services: {a: {image: i, ports: ["80:80"]}, b: {image: i, ports: ["127.0.0.1:80:80"]}, c: {image: i, ports: ["80:80/udp"]}}`))),
		`error services.b.ports.80: service "a" also publishes port 80`, "!services.c")
}

func TestOwnTraefikKeepsItsLabels(t *testing.T) {
	in := newInput(t, `services: {proxy: {image: "traefik:v3", command: --providers.docker}, web: {image: i, expose: [80], labels: ["traefik.http.routers.w.rule=Host(`+"`w.org`"+`)"]}}`)
	expect(t, describe(t, Translate(in)), "!tags", "warning services.proxy: Traefik's Docker provider")
	in.UseIngress = true
	r := Translate(in)
	expect(t, describe(t, r), "tags", `!job "p-proxy"`, "warning services.proxy: the ingress replaces")
	if hosts := r.Job("web").Hosts; !reflect.DeepEqual(hosts, []string{"w.org"}) {
		t.Errorf("hosts are %v", hosts)
	}
}

func TestHostPathsTieServicesToOneNode(t *testing.T) {
	in := newInput(t, `services: {writer: {image: i, volumes: ["/srv/app:/data", "/var/log:/log"]}, reader: {image: i, volumes: ["/srv/app/x:/x:ro"]}, free: {image: i}}`)
	in.Record.Node = cluster.ID{1}
	r := Translate(in)
	for service, want := range map[string]bool{"writer": true, "reader": true, "free": false} {
		if got := strings.Contains(string(r.Job(service).HCL), in.Record.Node.String()); got != want {
			t.Errorf("%s is tied to the node: %v", service, got)
		}
	}
	in.Offline = true
	expect(t, describe(t, Translate(in)), `"${meta.compose_p}" operator = "is_set"`)
	in.PathsAsVolumes = true
	r = Translate(in)
	expect(t, describe(t, r), `subpath = "x"`, `"/var/log:/log"`, `!"/srv/app`)

	in.PathsAsVolumes, in.Record = false, r.Record
	if again := Translate(in); describe(t, again) != describe(t, r) {
		t.Errorf("without the flag, the recorded volumes are not used:\n%s", describe(t, again))
	}
}

func TestAnotherCheckoutKeepsWhatMountsBecame(t *testing.T) {
	first := Translate(newInput(t, `services: {s: {image: i, volumes: ["./app.ini:/app.ini", "./data/db:/db", "./conf:/conf:ro"]}}`))
	in := newInput(t, `services: {s: {image: i, volumes: ["./app.ini:/app.ini:ro", "./data/db:/db", "./conf:/conf:ro"]}, backup: {image: i, volumes: ["./data:/data"]}}`)
	in.Record, in.Files = first.Record, memoryFiles{"app.ini": "/"}
	r := Translate(in)
	expect(t, describe(t, r), `subpath = "file"`, "error services.s.volumes./conf: conf does not exist here", "warning services.backup.volumes./data: data/db is stored in a separate volume")
	if !reflect.DeepEqual(r.Job("s").Volumes, first.Job("s").Volumes) {
		t.Errorf("volumes changed from %v to %v", first.Job("s").Volumes, r.Job("s").Volumes)
	}
}

func TestWideningAMountDoesNotHideItsData(t *testing.T) {
	in := newInput(t, `services: {s: {image: i, volumes: ["./data:/srv"]}}`)
	in.Record = Translate(newInput(t, `services: {s: {image: i, volumes: ["./data/db:/srv/db"]}}`)).Record
	expect(t, describe(t, Translate(in)), "error services.s.volumes./srv: data/db is stored in volume")
}

func TestInactiveSourceMountLeavesFilesShipped(t *testing.T) {
	in := newInput(t, `services: {s: {image: i, volumes: ["./conf:/conf:ro"]}, lint: {image: i, profiles: [tools], volumes: [".:/src"]}}`)
	expect(t, describe(t, Translate(in)), "artifact", "!volume_mount")
}

func TestSecretKeysChangeWithTheirVersion(t *testing.T) {
	in := newInput(t, `services: {s: {image: i, environment: {PW: $SECRET}}}`)
	in.Record.SecretVersions = map[string]int{"p-s": 2}
	expect(t, describe(t, Translate(in)), `PW = "${secret.compose.PW.v2}"`)
}

func TestRecordedImagesAndRevisionsChangeOnlyTheirJob(t *testing.T) {
	in := newInput(t, `services: {a: {image: "db:1"}, b: {image: other}}`)
	before := Translate(in)
	in.Record = Record{Images: map[string]Image{"db:1": {Reference: "db:1@sha256:" + strings.Repeat("0", 64), Volumes: []string{"/data"}}}, Revisions: map[string]int{"p-a": 2}}
	after := Translate(in)
	expect(t, describe(t, after), `image = "db:1@sha256:`, `compose_revision = "2"`, "!anonymous_volumes")
	if string(before.Job("b").HCL) != string(after.Job("b").HCL) {
		t.Error("the other job has changed")
	}
}

func TestOneOffHasNetworksButNoNamesOrPorts(t *testing.T) {
	in := newInput(t, `services: {s: {image: i, restart: always, ports: ["80:80"], volumes: ["./data:/data"], deploy: {replicas: 2}}}`)
	in.OneOff = &OneOff{Suffix: "x", Service: in.Project.Services["s"]}
	expect(t, describe(t, &Result{Jobs: []*Job{Translate(in).OneOff}}), `job "p-s-run-x" { type = "batch"`, `attach "p_default" {}`, "volume_mount", "!port", "!count", "!delay")
}

func TestNewerRecordIsRefused(t *testing.T) {
	if _, err := DecodeRecord(`{"Format": 99}`); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("got %v", err)
	}
}

// Whatever a value contains, the task gets exactly that: from the job, or else from its variable.
func FuzzValuesStayVerbatim(f *testing.F) {
	for _, value := range []string{"", `"\`, "${x}", "$${x}", "%{ if }", "%%{", "$", "a\r\n", "e\u0301", "\u2028", "\x80", "}\n}"} {
		f.Add("KEY", value)
	}
	for _, name := range []string{"a.b-c", "2FA_KEY", "hosts.0", "hosts.00", "hosts.0.1", "a.1e3"} {
		f.Add(name, "${x}")
	}
	in := newInput(f, "services: {s: {image: i}}")
	f.Fuzz(func(t *testing.T, name, value string) {
		s := in.Project.Services["s"]
		s.Environment, s.Command = types.MappingWithEquals{name: &value}, []string{value}
		in.Project.Services["s"], in.Literals = s, map[string]bool{name + "=" + value: true, value: true}
		r := Translate(in)
		if len(r.Problems) > 0 || !itemKey.MatchString(name) || strings.ContainsRune(value, 0) || len(name) > 100 || len(value) > 1000 {
			return
		}
		task := parse(t, r.Jobs[0]).TaskGroups[0].Tasks[0]
		for key, got := range map[string]any{name: task.Env[name], "command.arg0": task.Config["args"].([]any)[0]} {
			if got != value && (got != "${secret.compose."+key+"}" || r.Jobs[0].Items[key].Value != value) {
				t.Errorf("%s is %q, want %q", key, got, value)
			}
		}
	})
}

func TestRouteWithoutPortPrefersHTTP(t *testing.T) {
	const host, tcp = "x-cluster: {host: a.org}", `labels: {traefik.enable: "true", traefik.tcp.routers.a.rule: "HostSNI(\x60*\x60)"}`
	for _, c := range []struct {
		keys, image string
		want        []string
	}{
		{host, "22/tcp 3000/tcp", []string{`port = "3000"`, "warning ", "leads to port 3000, but the service also exposes 22:"}},
		{host + `, ports: ["2200:22"]`, "22/tcp 3000/tcp", []string{`port = "3000"`, "warning "}},
		{host + ", expose: [8000]", "80/tcp", []string{`port = "8000"`}},
		{host, "53/udp 80/tcp 443/tcp", []string{`port = "80"`}},
		{host, "2222/tcp", []string{`port = "2222"`, "warning ", "not usually HTTP"}},
		{host, "", []string{`port = "80"`, "warning ", "exposes no port"}},
		{tcp, "5432/tcp 8008/tcp", []string{`port = "5432"`, "warning ", "also exposes 8008"}},
	} {
		in := newInput(t, `services: {s: {image: app, `+c.keys+`}}`)
		in.Record.Images = map[string]Image{"app": {Reference: "app", Ports: strings.Fields(c.image)}}
		expect(t, describe(t, Translate(in)), c.want...)
	}
}

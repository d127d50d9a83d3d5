package composefile

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/jobspec/compose"
)

// load writes the files into the new working directory "shop", and loads the project there.
func load(t *testing.T, o Options, files map[string]string) (*Project, error) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	o.Environ = append(o.Environ, "PWD="+dir)
	return Load(t.Context(), o)
}

func mustLoad(t *testing.T, o Options, files map[string]string) *Project {
	t.Helper()
	p, err := load(t, o, files)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

var layeredProject = map[string]string{
	"compose.yaml": `include: [sub/compose.yaml]
x-base: &base
  restart: always
services:
  web:
    <<: *base
    extends: {file: base/common.yaml, service: common}
    command: serve --password ${PASSWORD} 'two words' $$HOME
    env_file: web.env
    environment:
      PLAIN: 1.50
      MIXED: a${PASSWORD}
      INHERITED:
      SAME: ${UNSET}
    volumes:
      - ./data:/data
      - ${PWD}/pwd:/pwd
      - ~/home:/home
      - /srv/x:/absolute
      - ../up:/up
`,
	"compose.override.yaml": "services:\n  web:\n    user: app\n",
	"base/common.yaml":      "services:\n  common:\n    image: i\n    environment: [LISTED=x]\n    volumes: [./conf:/conf]\n",
	"sub/compose.yaml":      "services:\n  db:\n    image: i\n    container_name: the-db\n    volumes: [./db:/db]\n  agent:\n    image: i\n    network_mode: container:the-db\n",
	".env":                  "PASSWORD=hunter2\n",
	"web.env":               "FROM_FILE=x\n",
}

func TestOnlyValuesWrittenLiterallyAreLiterals(t *testing.T) {
	p := mustLoad(t, Options{Environ: []string{"INHERITED=x"}}, layeredProject)
	web := p.Services["web"]
	var literal []string
	for _, text := range slices.Concat([]string(web.Command), web.Environment.ToMapping().Values()) {
		if p.Literals[text] {
			literal = append(literal, text)
		}
	}
	if got, want := strings.Join(literal, "|"), "serve|--password|two words|$HOME|LISTED=x|PLAIN=1.5"; got != want {
		t.Errorf("literals are %s, want %s", got, want)
	}
	if want := "compose.yaml:14: the variable UNSET is not set"; len(p.Warnings) != 1 || !strings.HasPrefix(p.Warnings[0], want) {
		t.Errorf("warnings are %q", p.Warnings)
	}
}

func TestPathsKeepTheFormTheyWereWrittenIn(t *testing.T) {
	p := mustLoad(t, Options{}, layeredProject)
	var sources []string
	for _, v := range slices.Concat(p.Services["web"].Volumes, p.Services["db"].Volumes) {
		sources = append(sources, v.Source)
	}
	if got, want := strings.Join(sources, " "), "base/conf data pwd ~/home /srv/x ../up sub/db"; got != want {
		t.Errorf("sources are %s, want %s", got, want)
	}
	if mode := p.Services["agent"].NetworkMode; mode != "service:db" {
		t.Errorf("network mode is %s", mode)
	}
}

func TestKeysAreLocated(t *testing.T) {
	p := mustLoad(t, Options{}, layeredProject)
	for key, want := range map[string]string{
		"web command": "compose.yaml:8", "web volumes /home": "compose.yaml:18", "web restart": "compose.yaml:3", "web user": "compose.override.yaml:3",
		"web image": "base/common.yaml:3", "db volumes": "sub/compose.yaml:5", "db absent": "sub/compose.yaml:2",
	} {
		if got := p.Locate(strings.Fields("services " + key)); got != filepath.FromSlash(want) {
			t.Errorf("%s is at %s, want %s", key, got, want)
		}
	}
}

func TestComposeVariablesAndProfilesApply(t *testing.T) {
	files := map[string]string{
		".env":   "COMPOSE_FILE=a.yaml:b.yaml\nCOMPOSE_PROJECT_NAME=named\nCOMPOSE_PROFILES=one\n",
		"a.yaml": "services: {a: {image: i, profiles: [one]}, b: {image: i, profiles: [two]}}",
		"b.yaml": "services: {c: {image: i, profiles: [three]}}",
	}
	if p := mustLoad(t, Options{Services: []string{"c"}}, files); p.Name != "named" || !slices.Equal(p.ServiceNames(), []string{"a", "c"}) {
		t.Errorf("project %s has %v", p.Name, p.ServiceNames())
	}
}

func TestFilesWorkAsPeopleSaveThem(t *testing.T) {
	const text = "services:\r\n  web:\r\n    image: nginx\r\n    environment: {A: é}\r\n"
	wide := "\xff\xfe"
	for _, unit := range utf16.Encode([]rune(text)) {
		wide += string([]byte{byte(unit), byte(unit >> 8)})
	}
	for name, saved := range map[string]string{"CRLF": text, "byte-order mark": "\ufeff" + text, "UTF-16": wide, "JSON": `{"services": {"web": {"image": "nginx", "environment": {"A": "é"}}}}`} {
		if p, err := load(t, Options{}, map[string]string{"docker-compose.yml": saved}); err != nil || !p.Literals["A=é"] {
			t.Errorf("%s: %v", name, err)
		}
	}
	if p := mustLoad(t, Options{Files: []string{"-"}, Stdin: strings.NewReader(text)}, map[string]string{"other": ""}); p.Name != "shop" || p.Locate([]string{"services", "web"}) != "<stdin>:2" {
		t.Errorf("from standard input: project %s", p.Name)
	}
}

func TestBadInputGetsAClearError(t *testing.T) {
	bomb := "x-0: &a0 [x, x]\n"
	for i := range 40 {
		bomb += fmt.Sprintf("x-%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	const valid = "services: {web: {image: i}}"
	for want, files := range map[string]map[string]string{
		"found no compose.yaml":                {"README": ""},
		"compose.yaml: yaml":                   {"compose.yaml": "services:\n\tweb: {}"},
		"compose.yaml:4: services.web":         {"compose.yaml": "services:\n  web:\n    image: i\n    prots: []\n"},
		`compose.yaml:2: service "web" depend`: {"compose.yaml": "services:\n  web:\n    image: i\n    depends_on: [db]\n"},
		"compose.yaml:3: error while interpol": {"compose.yaml": "services:\n  web:\n    image: ${TAG:?set it}\n"},
		"empty":                                {"compose.yaml": ""},
		"exceeds the limit of 1 MB":            {"compose.yaml": valid + strings.Repeat(" ", projectdir.MaxFileSize)},
		"save it as UTF-8":                     {"compose.yaml": valid, ".env": "\xff\xfeA\x00=\x00"},
		"include cycle":                        {"compose.yaml": "include: [compose.yaml]"},
		"its aliases are expanded":             {"compose.yaml": bomb + valid},
	} {
		if _, err := load(t, Options{}, files); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// Any text is loaded or refused, and whatever is loaded can be translated and its problems located.
func FuzzLoad(f *testing.F) {
	f.Add("services: {a: {image: i, ports: ['1-2:3'], volumes: ['./a:/a', /b], x-cluster: {host: [a]}}}")
	f.Add(`services: {a: {image: i, volumes: [/b], x-cluster: {before-backup: "a 'b c' >d", after-backup: [a, 1]}}}`)
	f.Add("x: &x {<<: *x}\nservices: {a: {extends: a}, b: {network_mode: 'service:b', volumes_from: [b]}}")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "file") || strings.Contains(text, "include") || strings.Contains(text, "seccomp") { // they would read this host's files
			return
		}
		p, err := load(t, Options{}, map[string]string{"compose.yaml": text})
		if err != nil {
			return
		}
		for _, problem := range compose.Translate(compose.Input{Project: p.Project, Literals: p.Literals, Files: noFiles{}}).Problems {
			if at := p.Locate(problem.Key); !strings.HasPrefix(at, "compose.yaml") {
				t.Errorf("%v is at %q", problem, at)
			}
		}
	})
}

type noFiles struct{ compose.Files }

func (noFiles) Kind(string) compose.FileKind { return compose.Missing }

package template

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// fakeEnvironment holds the inputs of a test's templates.
type fakeEnvironment struct {
	env       map[string]string
	files     map[string]string
	variables []*cluster.Variable
	services  []*cluster.ServiceRegistration
	nodes     []cluster.FoundNode
	refused   map[string]string // by lookup name
	unknown   bool              // all lookups are unresolved
}

func (e *fakeEnvironment) World() Environment {
	return Environment{
		Env: func(name string) (string, bool) { value, has := e.env[name]; return value, has },
		File: func(path string) ([]byte, error) {
			if text, has := e.files[path]; has {
				return []byte(text), nil
			}
			return nil, errors.New(path + " does not exist")
		},
		Find: e.find,
		Now:  time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC),
	}
}

func (e *fakeEnvironment) find(l cluster.Lookup) (*cluster.LookupResult, bool) {
	if e.unknown {
		return nil, false
	}
	found := &cluster.LookupResult{Refused: e.refused[l.Name]}
	if found.Refused != "" {
		return found, true
	}
	if l.Namespace == "default" {
		l.Namespace = "" // the task's own namespace
	}
	for _, v := range e.variables {
		if v.Namespace == l.Namespace && (l.Kind == cluster.LookupVariable && v.Path == l.Name ||
			(l.Kind == cluster.LookupVariables || l.Kind == cluster.LookupPaths) && strings.HasPrefix(v.Path, l.Name)) {
			found.Variables = append(found.Variables, v)
		}
	}
	for _, s := range e.services {
		if l.Kind == cluster.LookupServices || l.Kind == cluster.LookupService && l.Name == s.ServiceName {
			found.Services = append(found.Services, s)
		}
	}
	if l.Kind == cluster.LookupService && l.Name == "elsewhere" {
		found.Fallback = []*cluster.ServiceRegistration{{ID: "9", ServiceName: l.Name, Namespace: "infra", Passing: true}}
	}
	if l.Kind == cluster.LookupNodes {
		found.Nodes = e.nodes
	}
	return found, true
}

func variableOf(path string, items ...string) *cluster.Variable {
	v := &cluster.Variable{Path: path, Items: map[string]string{}}
	for i := 0; i < len(items); i += 2 {
		v.Items[items[i]] = items[i+1]
	}
	return v
}

// shopEnvironment returns the inputs of the templates in testdata.
func shopEnvironment() *fakeEnvironment {
	web := variableOf("nomad/jobs/web", "user", "ann", "password", "geheim")
	db := variableOf("kv/db", "password", "1234")
	db.ModifyIndex = 7
	one, two := cluster.ID{1}, cluster.ID{2}
	return &fakeEnvironment{
		env:   map[string]string{"PORT": "8080", "EMPTY": "", "attr.unique.network.ip-address": "10.0.0.9", "node.unique.name": "two"},
		files: map[string]string{"local/ca.pem": "CA"},
		variables: []*cluster.Variable{
			variableOf("app/config", "port", "80", "host", "h"), variableOf("app/motd", "value", "hello"), db, web, variableOf("web~2Ed/tls", "cert", "PEM"),
		},
		services: []*cluster.ServiceRegistration{
			{ID: "1", ServiceName: "db", Address: "10.0.0.1", Port: 5432, Passing: true, Tags: []string{"rw", "a"}, NodeID: one, Datacenter: "east", JobID: "data",
				Meta: map[string]string{"zone": "a.1", "shard": "7"}, Weights: &cluster.ServiceWeights{Passing: 10, Warning: 2}},
			{ID: "2", ServiceName: "db", Address: "10.0.0.2", Port: 5433, Tags: []string{"ro"}, NodeID: two, Datacenter: "west", JobID: "data"},
			{ID: "3", ServiceName: "web", Address: "10.0.0.2", Port: 80, Passing: true, NodeID: two},
		},
		nodes: []cluster.FoundNode{
			{ID: one, Name: "one", Address: "10.0.0.1", Datacenter: "east", Meta: map[string]string{"rack": "r1"}},
			{ID: two, Name: "two", Address: "10.0.0.2", Datacenter: "west"},
		},
	}
}

func TestFunctions(t *testing.T) {
	tested := map[string]bool{}
	for _, name := range []string{"functions.txt", "sprig.txt"} {
		text, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if line == "" || strings.HasPrefix(line, "# ") {
				continue
			}
			source, want, ok := strings.Cut(line, " => ")
			if !ok {
				t.Fatalf("%s:%d: no =>", name, i+1)
			}
			want = strings.NewReplacer(`\n`, "\n", "█", " ").Replace(want)
			got, err := Render(t.Context(), Template{Text: source}, shopEnvironment().World())
			text := string(got.Text)
			if err != nil {
				text = "error: " + err.Error()
			}
			if text != want || got.Text == nil && err == nil {
				t.Errorf("%s:%d: %s\n gives %q\n  want %q\n%v", name, i+1, source, text, want, got.Missing)
			}
			for _, word := range regexp.MustCompile(`\w+`).FindAllString(source, -1) {
				tested[word] = true
			}
		}
	}
	for _, name := range functionNames() {
		if !tested[name] {
			t.Errorf("no line of testdata tests %s", name)
		}
	}
}

// TestGaps checks that missing fields are reported if they are printed, but not if they are only
// tested.
func TestGaps(t *testing.T) {
	w := &fakeEnvironment{variables: []*cluster.Variable{variableOf("db", "user", "ann", "empty", "")}}
	for text, want := range map[string]string{
		`{{ with nomadVar "db" }}{{ .user }}{{ .empty }}{{ end }}`:                                            "",
		"{{ with nomadVar \"db\" }}\n{{ .passwort }}{{ end }}":                                                "line 2: no value for .passwort",
		`{{ with secret "kv/data/db" }}{{ .Data.data.password }}{{ end }}`:                                    "",
		`{{ with secret "db" }}{{ .Data.password }} {{ .Data.user }}{{ end }}`:                                "line 1: no value for .Data.password",
		`{{ $v := nomadVar "db" }}{{ $v.password }}{{ (nomadVar "db").password }}`:                            `line 1: no value for $v.password, line 1: no value for (nomadVar "db").password`,
		`{{ with nomadVar "db" }}{{ .password | toJSON }}{{ .user | toJSON }}{{ .empty | toUpper }}{{ end }}`: "line 1: no value for .password",
		`{{ with nomadVar "db" }}{{ toJSON .password }}{{ printf "%s:%s" .user .pass }}{{ end }}`:             "line 1: no value for .password, line 1: no value for .pass",
		`{{ with secret "db" }}{{ .Data.password | toJSON }}{{ end }}`:                                        "line 1: no value for .Data.password",
		`{{ with nomadVar "db" }}{{ if .password }}x{{ end }}{{ with .password }}{{ . }}{{ end }}{{ end }}`:   "",
		`{{ with nomadVar "db" }}{{ or .password "none" }}{{ .password | sprig_default "x" }}{{ end }}`:       "",
	} {
		got, err := Render(t.Context(), Template{Text: text}, w.World())
		if gaps := strings.Join(got.Gaps, ", "); err != nil || len(got.Missing) == 0 && gaps != want {
			t.Errorf("%s: %v, the gaps are %q, want %q", text, err, gaps, want)
		}
	}
}

package route

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestCorpus parses the tags of real jobs. Each enabled service must be routed for a request that
// its own rule describes, and each tag without effect must be reported.
func TestCorpus(t *testing.T) {
	root := os.Getenv("CLUSTER_CORPUS")
	if root == "" {
		t.Skip("CLUSTER_CORPUS is not set: it names a directory of real job files")
	}
	files, err := filepath.Glob(filepath.Join(root, "valid", "*.json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no jobs in %s: %v", root, err)
	}
	services, tags, silent, served := 0, 0, 0, 0
	for _, file := range files {
		var parts []ServiceRoutes
		var entries []string
		for _, o := range offersOf(t, file) {
			part, problems := ParseTags(o)
			parts = append(parts, part)
			asks := 0
			for i, tag := range o.Tags {
				key := strings.ToLower(tag)
				if !strings.HasPrefix(key, prefixTraefik) && !strings.HasPrefix(key, prefixFabio) {
					continue
				}
				asks++
				named := slices.ContainsFunc(problems, func(p Problem) bool { return p.Tag == i+1 || p.Tag == 0 })
				if named {
					continue
				}
				silent++
				if fields := strings.SplitN(strings.TrimSpace(strings.SplitN(key, "=", 2)[0]), ".", 5); len(fields) == 5 {
					if w, _, found := findKey(fields[2], fields[4]); !found || w.set == nil {
						t.Errorf("%s: tag %s has no effect and no warning", filepath.Base(file), tag)
					}
				}
			}
			if tags += asks; asks == 0 {
				continue
			}
			if services++; !part.Served() && len(problems) == 0 {
				t.Errorf("%s: service %s is not routed, and no problem is reported", filepath.Base(file), o.From)
			}
			for _, a := range part.routers {
				entries = append(entries, a.Entries...)
			}
		}
		table, problems := BuildTable(parts, entries)
		m, fault := Compile(table)
		if len(fault) > 0 {
			t.Errorf("%s: %v", filepath.Base(file), fault)
		}
		for i := range table.Routers {
			if r := &table.Routers[i]; r.Protocol == HTTP {
				served++
				found := m.HTTP(r.entryPoints()[0], requestFor(t, r), netip.MustParseAddr("203.0.113.9"))
				if found != r && (found == nil || found.Priority < r.Priority) {
					t.Errorf("%s: %s does not get the request that its rule %s describes (%v)", filepath.Base(file), r.Name, r.Rule, problems)
				}
			}
		}
	}
	if served == 0 {
		t.Error("no service is routed")
	}
	t.Logf("%d services with %d tags, %d of them without a warning, give %d HTTP routes", services, tags, silent, served)
}

var variable = regexp.MustCompile(`\$\{NOMAD_([A-Z]+)_\w+\}`)

// offersOf returns the services of a job in JSON, with its variables replaced by plausible values.
func offersOf(t *testing.T, file string) []TaggedService {
	t.Helper()
	type service struct {
		Name string
		Tags []string
	}
	var job struct {
		ID         string
		TaskGroups []struct {
			Name     string
			Services []service
			Tasks    []struct {
				Name     string
				Services []service
			}
		}
	}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &job)
	}
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	var all []TaggedService
	for _, group := range job.TaskGroups {
		add := func(task string, services []service) {
			known := strings.NewReplacer("${NOMAD_JOB_NAME}", job.ID, "${NOMAD_GROUP_NAME}", group.Name, "${NOMAD_TASK_NAME}", task)
			for _, s := range services {
				o := TaggedService{Origin: Origin{"default", job.ID, known.Replace(s.Name), 1}, Group: group.Name}
				for _, tag := range s.Tags {
					tag = variable.ReplaceAllStringFunc(known.Replace(tag), func(v string) string {
						return map[string]string{"PORT": "20000", "IP": "10.0.0.1"}[variable.FindStringSubmatch(v)[1]]
					})
					o.Tags = append(o.Tags, tag)
				}
				o.Endpoints = []Endpoint{{Address: netip.MustParseAddrPort("10.0.0.1:20000"), ID: group.Name}}
				all = append(all, o)
			}
		}
		add(group.Name, group.Services)
		for _, task := range group.Tasks {
			add(task.Name, task.Services)
		}
	}
	return all
}

// requestFor returns a request that matches the first case of the router's rule.
func requestFor(t *testing.T, router *Router) *http.Request {
	rule, _, fault := parse(HTTP, router.Rule)
	if fault != nil {
		t.Fatalf("%s: %s", router.Rule, fault.in(router.Rule))
	}
	r := httptest.NewRequest("GET", "/", nil)
	r.Host = "nobody.example"
	for _, m := range disjunctiveCases(rule)[0] {
		switch m.name {
		case "Host":
			r.Host = m.args[0]
		case "Path", "PathPrefix":
			r.URL.Path = m.args[0]
		case "Method":
			r.Method = m.args[0]
		}
	}
	return r
}

package agent

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"text/template"

	"github.com/cluster/cluster/agent/certificate"
	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/metrics"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/server/api"
)

var rewritePage = flag.Bool("rewrite", false, "regenerate the metrics reference")

const (
	metricsPage   = "../docs/reference/metrics.md"
	metricsSource = "metrics.md" // the page's prose and sections, as a template
)

// TestMetricsPage checks that the metrics reference is current. With -rewrite, which `go generate`
// passes, it writes the page first.
func TestMetricsPage(t *testing.T) {
	metrics := parseMetrics(scrapeAgent(t) + string(figure.Text(conditionalMetrics())))
	unlisted := maps.Clone(metrics)
	source, err := template.New(metricsSource).Funcs(template.FuncMap{
		"labels": func(name string) string { return codeList(metrics[name].labels) },
		// table lists the remaining metrics with these prefixes, without the labels of the metric base.
		"table": func(base string, prefixes ...string) string {
			heading, common := "labels", []string(nil)
			if base != "" {
				heading, common = "additional labels", metrics[base].labels
			}
			rows := "| name | type | " + heading + " | meaning |\n|---|---|---|---|"
			for _, prefix := range prefixes {
				for _, name := range slices.Sorted(maps.Keys(unlisted)) {
					if m := metrics[name]; strings.HasPrefix(name, prefix) {
						own := slices.DeleteFunc(slices.Clone(m.labels), func(label string) bool { return slices.Contains(common, label) })
						if len(own)+len(common) != len(m.labels) || m.help == "" {
							t.Errorf("%s lacks a help text, or one of the labels %v", name, common)
						}
						rows += fmt.Sprintf("\n| `%s` | %s | %s | %s |", name, m.kind, codeList(own), m.help)
						delete(unlisted, name)
					}
				}
			}
			return rows
		},
	}).ParseFiles(metricsSource)
	if err != nil {
		t.Fatal(err)
	}
	var want strings.Builder
	if err := source.Execute(&want, nil); err != nil {
		t.Fatal(err)
	}
	for name := range unlisted {
		t.Errorf("add %s to a table in agent/%s, then run `go generate` in the repository root", name, metricsSource)
	}
	for text, file := range metricLiterals(t) {
		if !strings.Contains(want.String(), text) {
			t.Errorf("%s has a metric or label with %q that this test does not see: add it to conditionalMetrics", file, text)
		}
	}
	if *rewritePage && !t.Failed() {
		if err := os.WriteFile(metricsPage, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, _ := os.ReadFile(metricsPage); string(have) != want.String() {
		t.Errorf("%s is stale: run `go generate` in the repository root (edit the help texts or agent/%s, not the page)", metricsPage, metricsSource)
	}
}

// scrapeAgent returns the metrics of an idle agent that is both server and client.
func scrapeAgent(t *testing.T) (text string) {
	path := tmpfsDir(t)
	synctest.Test(t, func(t *testing.T) {
		dir, err := datadir.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		b := &simNode{t: t, dir: dir, log: new(strings.Builder), driver: &fakeDriver{t: t}}
		b.start()
		defer b.stop()
		client := b.listeners["127.0.0.1:4646"].HTTPClient()
		defer client.CloseIdleConnections()
		for range 2 { // the first request creates the request metrics
			response, err := client.Get("http://127.0.0.1:4646/v1/metrics?format=prometheus")
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			if text = string(body); err != nil || response.StatusCode != 200 {
				t.Fatalf("read metrics: %s: %v: %s", response.Status, err, text)
			}
			synctest.Wait()
		}
	})
	return text
}

// conditionalMetrics returns the metrics that depend on the host, on jobs or on an ingress.
func conditionalMetrics() []figure.Sample {
	node := &cluster.Node{}
	alloc := &cluster.Allocation{Job: &cluster.Job{}}
	task := work.TaskSample{Alloc: alloc, Task: &cluster.Task{}, Stats: driver.Stats{Disk: &cluster.Traffic{}, Network: &cluster.Traffic{}}}
	host := cluster.HostStats{CPU: []cluster.HostCPU{{}}, DiskStats: []cluster.HostDisk{{}}}
	traffic := map[cluster.Metric]float64{cluster.MetricRead: 0, cluster.MetricWritten: 0, cluster.MetricReceived: 0, cluster.MetricSent: 0}
	route := ingress.RouteState{Requests: ingress.Requests{ByStatus: map[string]uint64{"2xx": 1}}, Endpoints: []ingress.EndpointState{{}}}
	queued := &cluster.JobSummary{Summary: map[string]cluster.GroupSummary{"g": {Queued: 1}}}
	child := func(kind string) *cluster.Job {
		return &cluster.Job{ID: "a/" + kind + "-1", ParentID: "a", TaskGroups: []cluster.TaskGroup{{Name: "g", Tasks: []cluster.Task{{Resources: cluster.Resources{CPU: 1}}}}}}
	}
	return slices.Concat(
		metrics.Host(host, traffic, node),
		metrics.JobSummary(child("periodic"), queued, ""), metrics.JobSummary(child("dispatch"), queued, ""),
		metrics.Tasks([]work.TaskSample{task}, map[*cluster.Allocation][]cluster.CheckStatus{alloc: {{}}}, node),
		ingress.State{Routes: []ingress.RouteState{route}, Entries: []ingress.EntryState{{}}}.Metrics(),
		metrics.Problems([]api.Problem{{}}),
		metrics.Replica(&cluster.Volume{}, cluster.Replica{Status: cluster.ReplicaStatus{Resyncing: true, MountPath: "/"}}, ""),
		certificate.Metrics([]cluster.CertificateStatus{{}}),
	)
}

type documentedMetric struct {
	kind, help string
	labels     []string // sorted
}

// parseMetrics reads the Prometheus text format.
func parseMetrics(text string) map[string]*documentedMetric {
	labelName := regexp.MustCompile(`[{,](\w+)="`)
	all := map[string]*documentedMetric{}
	var current *documentedMetric
	for line := range strings.SplitSeq(text, "\n") {
		switch fields := strings.SplitN(line, " ", 4); {
		case strings.HasPrefix(line, "# HELP "):
			if all[fields[2]] == nil {
				all[fields[2]] = &documentedMetric{help: fields[3]}
			}
			current = all[fields[2]]
		case strings.HasPrefix(line, "# TYPE "):
			current.kind = fields[3]
		default:
			for _, match := range labelName.FindAllStringSubmatch(line, -1) {
				if label := match[1]; label != "le" && label != "quantile" && !slices.Contains(current.labels, label) {
					current.labels = append(current.labels, label)
					slices.Sort(current.labels)
				}
			}
		}
	}
	return all
}

func codeList(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}

// metricLiterals returns the name fragments and help texts in all functions that return metrics, each
// with its file. They reveal metrics that exist only under a condition that this test does not create.
func metricLiterals(t *testing.T) map[string]string {
	nameOrHelp := regexp.MustCompile(`^[a-z0-9_]+$|\.$`)
	all := map[string]string{}
	err := filepath.WalkDir("..", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := os.ReadFile(name)
		if err != nil || !strings.Contains(string(text), "figure.Sample") {
			return err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Type.Results == nil {
				continue
			}
			results := text[files.Position(f.Type.Results.Pos()).Offset:files.Position(f.Type.Results.End()).Offset]
			if !strings.Contains(string(results), "figure.Sample") {
				continue
			}
			for node := range ast.Preorder(f) {
				if literal, ok := node.(*ast.BasicLit); ok {
					if value, _ := strconv.Unquote(literal.Value); nameOrHelp.MatchString(value) {
						all[value] = name
					}
				}
			}
		}
		return nil
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d literals: %v", len(all), err)
	}
	return all
}

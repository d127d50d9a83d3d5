package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const prometheusConfig = `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [rules.yml]
alerting:
  alertmanagers: [{static_configs: [{targets: [%q]}]}]
scrape_configs:
  - job_name: cluster
    metrics_path: /v1/metrics
    params: {format: [prometheus]}
    authorization: {credentials: %q}
    static_configs: [{targets: [%q]}]
`

// alertJob has a command and a memory request to fill in.
const alertJob = `job %q {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "raw_exec"
      config { command = %q }
      resources { memory = %d }
    }
  }
}`

// TestPrometheusFiresAlerts runs a Prometheus server with the manual's alert rules, which use Nomad's
// metric names, and receives its alerts in place of an Alertmanager.
func TestPrometheusFiresAlerts(t *testing.T) {
	endToEnd(t)
	if _, err := exec.LookPath("prometheus"); err != nil {
		t.Skip("needs prometheus, which .ci/setup installs")
	}
	w := tempEnv(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(args ...string) string {
		t.Helper()
		out, errs, err := w.run(args...)
		if err != nil {
			t.Fatalf("%v: %v: %s", args, err, errs)
		}
		return strings.TrimSpace(out)
	}
	write := func(name, text string) string {
		path := filepath.Join(w.dir, name)
		must(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	must(w.launch("one"))
	must(w.awaitReady())
	address, err := w.httpAddress("one")
	must(err)
	run("job", "run", "-detach", write("fine.hcl", fmt.Sprintf(alertJob, "fine", "true", 20)))
	run("job", "run", "-detach", write("fails.hcl", fmt.Sprintf(alertJob, "fails", "false", 20)))
	run("job", "run", "-detach", write("huge.hcl", fmt.Sprintf(alertJob, "huge", "true", 9_000_000)))
	run("acl", "policy", "apply", "metrics", write("policy.hcl", `agent { policy = "read" }`))
	token := run("acl", "token", "create", "-policy", "metrics", "-t", "{{.SecretID}}")

	var mu sync.Mutex
	fired := map[string]bool{}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var alerts []struct{ Labels map[string]string }
		if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
			return // Prometheus was killed while it sent them
		}
		mu.Lock()
		defer mu.Unlock()
		for _, a := range alerts {
			if a.Labels["code"] != "disk-filling" { // depends on the host
				fired[strings.TrimSpace(a.Labels["alertname"]+" "+a.Labels["exported_job"]+a.Labels["object"])] = true
			}
		}
	}))
	defer receiver.Close()

	manual, err := os.ReadFile("../docs/operations/monitoring.md")
	must(err)
	rules := regexp.MustCompile("(?s)```yaml\n(groups:.*?)```").FindSubmatch(manual)
	if rules == nil {
		t.Fatal("the manual has no alert rules")
	}
	write("rules.yml", regexp.MustCompile(`for: \w+`).ReplaceAllString(string(rules[1]), "for: 0s"))
	config := write("prometheus.yml", fmt.Sprintf(prometheusConfig, receiver.Listener.Addr(), token, strings.TrimPrefix(address, "http://")))
	var log strings.Builder
	prometheus := exec.Command("prometheus", "--config.file", config, "--storage.tsdb.path", t.TempDir(), "--web.listen-address", "127.0.0.1:0")
	prometheus.Stderr = &log
	must(prometheus.Start())

	want := []string{"EvaluationsBlocked", "JobFailed fails", "JobQueued huge", "Problem fails", "Problem huge"}
	var got []string
	err = w.wait("the alerts", func() bool {
		mu.Lock()
		defer mu.Unlock()
		got = slices.Sorted(maps.Keys(fired))
		return len(got) >= len(want)
	})
	prometheus.Process.Kill()
	prometheus.Wait()
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got the alerts %q and %v, want %q\n%s", got, err, want, &log)
	}
}

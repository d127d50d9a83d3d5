package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

// hostsJob has one allocation and many services with twenty rules each. Each host name starts with
// the job's name.
const hostsJob = `variable "name" {}
variable "services" {
  default = 50
}
job "hosts" {
  id   = var.name
  name = var.name
  group "hosts" {
    update {
      min_healthy_time = "0s"
    }
    network {
      port "http" {}
    }
    dynamic "service" {
      for_each = range(var.services)
      content {
        name     = "${var.name}-${service.value}"
        port     = "http"
        provider = "nomad"
        tags     = [for i in range(20) : "traefik.http.routers.${var.name}-${service.value}-${i}.rule=Host(` + "`${var.name}-${service.value}-${i}.example.org`" + `)"]
      }
    }
    task "hosts" {
      driver = "raw_exec"
      config {
        command = %q
        args    = ["-version", var.name]
      }
    }
  }
}
`

// TestTenThousandRoutes gives an ingress 10,000 rules of 500 services. The first, middle and last
// routes work, so does one that is added later, and the proxy's memory and idle CPU stay low. It
// logs the cost of that addition, which BenchmarkTable and BenchmarkApplyConfig measure in parts.
// It is spread over passes through all routes: building the table 20 %, compiling it 13 %, encoding and
// decoding the node's record 16 %, garbage collection 11 %, certificates 8 % and the catalog 5 %.
func TestTenThousandRoutes(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	const jobs = 10
	w := tempEnv(t)
	plain := freePort(t)
	for name, text := range map[string]string{"one.hcl": fmt.Sprintf("ingress {\n  http = %d\n  https = %d\n}\n", plain, freePort(t)), "hosts.hcl": fmt.Sprintf(hostsJob, binaries.hello)} {
		if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.launch("one"); err != nil {
		t.Fatal(err)
	}
	if err := w.awaitReady(); err != nil {
		t.Fatal(err)
	}
	submit := func(name string, services int) time.Time {
		t.Helper()
		if out, errs, err := w.run("job", "run", "-detach", "-var", "name="+name, "-var", fmt.Sprint("services=", services), "hosts.hcl"); err != nil {
			t.Fatal(out, errs, err)
		}
		return time.Now()
	}
	client := &http.Client{Timeout: 5 * time.Second}
	last := ""
	served := func(host string) bool {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/", plain), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Host = host
		response, err := client.Do(request)
		if err != nil {
			last = err.Error()
			return false
		}
		defer response.Body.Close()
		output, err := io.ReadAll(response.Body)
		last = fmt.Sprintf("%s: %s, %v", response.Status, output, err)
		job, _, _ := strings.Cut(host, "-")
		return err == nil && response.StatusCode == http.StatusOK && strings.HasSuffix(string(output), "version "+job+"\n")
	}
	live := func(host string) {
		t.Helper()
		if err := w.wait(host+" to be served", func() bool { return served(host) }); err != nil {
			job, _, _ := strings.Cut(host, "-")
			status, _, _ := w.run("job", "why", job)
			state, _, _ := w.run("ingress", "status")
			own, _ := os.ReadFile(filepath.Join(w.dir, "one", "ingress", "log.0"))
			t.Fatalf("%v; the last response was %.1000s\n%s\n%s\n%s", err, last, status, state, own)
		}
	}
	start := submit("alone", 1)
	live("alone-0-19.example.org")
	t.Logf("the only job is served %v after it was submitted", time.Since(start))
	start = time.Now()
	for i := range jobs {
		submit(fmt.Sprint("job", i), 50)
	}
	for _, host := range []string{"job0-0-0.example.org", "job5-25-10.example.org", "job9-49-19.example.org"} {
		live(host)
	}
	t.Logf("10,000 routes are served %v after the first was submitted", time.Since(start))
	for i := range jobs { // keep the earlier jobs' cost out of the next measurement
		live(fmt.Sprintf("job%d-49-19.example.org", i))
	}
	serving, agent := ingressPID(t, w), w.agentPID(w.agents["one"].Process.Pid)
	used := func() time.Duration { return cpuTime(t, serving) + cpuTime(t, agent) }
	if cost, err := awaitIdleCPU(w, time.Second, 200*time.Millisecond, used); err != nil {
		t.Errorf("%v: the idle agent and ingress use %v of CPU in 1 s", err, cost)
	}
	before := used()
	start = submit("late", 1)
	live("late-0-19.example.org")
	t.Logf("one more route is served after %v and %v of CPU", time.Since(start), used()-before)

	cost, err := awaitIdleCPU(w, 3*time.Second, 30*time.Millisecond, func() time.Duration { return cpuTime(t, serving) }) // 1 % of a core
	if err != nil {
		t.Errorf("%v: the idle proxy uses %v of CPU in 3 s", err, cost)
	}
	size := residentBytes(t, serving) >> 20
	t.Logf("the idle proxy uses %v of CPU in 3 s, and %d MB", cost, size)
	if size > 300 {
		t.Errorf("the proxy uses %d MB, want at most 300", size)
	}
}

// awaitIdleCPU waits until used grows by less than limit within one period, and returns its growth
// in the last period.
func awaitIdleCPU(w *testEnv, length, limit time.Duration, used func() time.Duration) (cost time.Duration, err error) {
	err = w.wait("calm", func() bool {
		before := used()
		<-time.After(length)
		cost = used() - before
		return cost < limit
	})
	return cost, err
}

// ingressPID returns the process ID of the ingress proxy.
func ingressPID(t *testing.T, w *testEnv) int {
	t.Helper()
	out, errs, err := w.run("ingress", "status", "-json")
	if err != nil {
		t.Fatal(errs, err)
	}
	var nodes []struct{ State struct{ PID int } }
	if err := json.Unmarshal([]byte(out), &nodes); err != nil || len(nodes) != 1 {
		t.Fatalf("read %d ingresses: %v", len(nodes), err)
	}
	return nodes[0].State.PID
}

// cpuTime returns the CPU time that a process has used.
func cpuTime(t *testing.T, pid int) (used time.Duration) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // the process name can contain anything
	for _, field := range fields[11:13] {                                               // utime and stime
		ticks, err := strconv.Atoi(field)
		if err != nil {
			t.Fatal(err)
		}
		used += time.Duration(ticks) * 10 * time.Millisecond
	}
	return used
}

// residentBytes returns the resident memory of a process.
func residentBytes(t *testing.T, pid int) int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		t.Fatal(err)
	}
	pages, err := strconv.Atoi(strings.Fields(string(text))[1])
	if err != nil {
		t.Fatal(err)
	}
	return pages * os.Getpagesize()
}

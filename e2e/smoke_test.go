package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// TestSmoke runs a service on three agents on loopback, resolves it by DNS, and kills the first
// leader with its tasks. It needs no privileges, and is the end-to-end test of `make test`.
func TestSmoke(t *testing.T) {
	t.Parallel()
	check(t, testhost.TrackSources(clusterPackage))
	check(t, testhost.TrackSources(helloPackage))
	w := tempEnv(t)
	run := func(args ...string) string {
		t.Helper()
		stdout, stderr, err := w.run(args...)
		if err != nil {
			t.Fatalf("cluster %s: %v\n%s%s", strings.Join(args, " "), err, stdout, stderr)
		}
		return stdout
	}
	dnsServers := map[string]string{}
	for i, name := range []string{"one", "two", "three"} {
		port := freePort(t)
		dnsServers[name] = fmt.Sprintf("127.0.0.1:%d", port)
		w.writeFile(t, name+".hcl", fmt.Sprintf("ports {\n  dns = %d\n}\n", port))
		flags := []string{"-name", name}
		if i > 0 {
			flags = append(flags, "-join", strings.TrimSpace(run("join-token", "server")))
		}
		check(t, w.launch(name, flags...))
		check(t, w.awaitReady())
	}
	check(t, w.wait("three voters", func() bool {
		return strings.Count(run("operator", "raft", "list-peers"), "true") == 3
	}))

	job, err := filepath.Abs("testdata/machines/web.hcl")
	check(t, err)
	run("job", "run", "-var", "program="+binaries.hello, job)
	for _, server := range dnsServers {
		awaitEndpoints(t, w, server, 3)
	}

	onFirstNode := func(p process) bool {
		cwd, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", p.pid))
		return strings.HasPrefix(cwd, filepath.Join(w.dir, "one")+"/")
	}
	if tasks := w.tasks(binaries.hello); !slices.ContainsFunc(tasks, onFirstNode) {
		t.Fatalf("no task runs on the first node: %+v", tasks)
	}
	check(t, w.crash("one", "both"))
	w.kill(onFirstNode)

	// Three endpoints that all respond include a replacement for the killed task.
	awaitEndpoints(t, w, dnsServers["two"], 3)
	awaitEndpoints(t, w, dnsServers["three"], 3)
	down := regexp.MustCompile(` one .* down`)
	check(t, w.wait("the killed node to be down", func() bool {
		nodes, _, _ := w.run("node", "status")
		return down.MatchString(nodes)
	}))
}

// awaitEndpoints waits until the DNS server lists that many endpoints of the service "web" and all
// of them serve its page.
func awaitEndpoints(t *testing.T, w *testEnv, dnsServer string, want int) {
	t.Helper()
	var response []byte
	err := w.wait(fmt.Sprintf("%d working endpoints at %s", want, dnsServer), func() bool {
		var err error
		response, err = exec.Command(binaries.hello, "-dns", dnsServer, "-resolve", "web.cluster.internal").CombinedOutput()
		endpoints := strings.Fields(string(response))
		return err == nil && len(endpoints) == want && !slices.ContainsFunc(endpoints, func(address string) bool {
			return exec.Command(binaries.hello, "-get", "http://"+address+"/").Run() != nil
		})
	})
	if err != nil {
		t.Fatalf("%v; the last response was:\n%s", err, response)
	}
}

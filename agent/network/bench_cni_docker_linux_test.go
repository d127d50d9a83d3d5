package network

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// networkProvider is another program that creates container networks on the test host.
type networkProvider interface {
	join(namespace string, port Port) // creates a network, and publishes port unless it is zero
	leave(namespace string)
}

// cni runs the bridge, host-local and portmap plugins from CNI_PATH.
type cni struct {
	*testHost
	path string
	data string
	last map[string]json.RawMessage // the bridge plugin's result, by namespace
}

func newCNI(host *testHost) networkProvider {
	path := os.Getenv("CNI_PATH")
	if path == "" {
		host.Skip("CNI_PATH is not set")
	}
	return &cni{host, path, host.TempDir(), map[string]json.RawMessage{}}
}

func (c *cni) join(namespace string, port Port) {
	c.last[namespace] = c.plugin("ADD", namespace, "bridge", nil, Port{})
	if port.Port != 0 {
		c.plugin("ADD", namespace, "portmap", c.last[namespace], port)
	}
}

func (c *cni) leave(namespace string) {
	c.plugin("DEL", namespace, "portmap", c.last[namespace], Port{Port: 1, To: 1})
	c.plugin("DEL", namespace, "bridge", nil, Port{})
}

func (c *cni) plugin(command, namespace, name string, previous json.RawMessage, port Port) json.RawMessage {
	c.Helper()
	config := map[string]any{"cniVersion": "1.0.0", "name": "bench", "type": name}
	if name == "bridge" {
		config["bridge"], config["isGateway"], config["ipMasq"] = "cni0", true, true
		config["ipam"] = map[string]any{"type": "host-local", "dataDir": c.data, "routes": []any{map[string]string{"dst": "0.0.0.0/0"}},
			"ranges": []any{[]any{map[string]string{"subnet": "10.90.0.0/16"}}}}
	} else {
		config["prevResult"], config["capabilities"] = previous, map[string]bool{"portMappings": true}
		config["runtimeConfig"] = map[string]any{"portMappings": []any{map[string]any{"hostPort": port.Port, "containerPort": port.To, "protocol": "tcp"}}}
	}
	text, err := json.Marshal(config)
	check(c, err)
	cmd := exec.Command(filepath.Join(c.path, name))
	cmd.Env = append(os.Environ(), "CNI_COMMAND="+command, "CNI_CONTAINERID="+filepath.Base(namespace), "CNI_NETNS="+namespace, "CNI_IFNAME=eth0", "CNI_PATH="+c.path)
	cmd.Stdin = bytes.NewReader(text)
	out, err := cmd.Output()
	if err != nil {
		c.Fatalf("%s %s: %v\n%s", name, command, err, out)
	}
	return out
}

// docker is a private Docker Engine on the test host.
type docker struct {
	*testHost
	http.Client
}

func newDocker(host *testHost) *docker {
	if testing.Short() {
		host.Skip("needs root")
	}
	for _, program := range []string{"dockerd", "docker", "containerd", "iptables"} {
		if _, err := exec.LookPath(program); err != nil {
			host.Skip(err)
		}
	}
	dir, err := os.MkdirTemp("", "d") // socket paths must be short
	check(host, err)
	host.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	engine := exec.Command("dockerd", "--data-root", dir+"/data", "--exec-root", dir+"/run", "--pidfile", dir+"/pid", "--host", "unix://"+socket, "--userland-proxy=false")
	check(host, engine.Start())
	host.Cleanup(func() {
		check(host, errors.Join(engine.Process.Signal(os.Interrupt), engine.Wait()))
		host.command("ip", "link", "del", "docker0")
	})
	host.Setenv("DOCKER_HOST", "unix://"+socket)
	d := &docker{testHost: host, Client: http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", socket)
	}}}}
	for deadline := time.Now().Add(time.Minute); exec.Command("docker", "version").Run() != nil; <-time.After(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			host.Fatal("Docker Engine did not start")
		}
	}
	host.command("sh", "-c", `tar -ch $(ldd /bin/sleep | grep -o '/[^ :]*' | sort -u) /bin/sleep 2>/dev/null | docker import - bench`)
	return d
}

// container starts a container and returns its ID and network namespace.
func (d *docker) container(flags ...string) (id, namespace string) {
	d.Helper()
	id = strings.TrimSpace(d.command("docker", slices.Concat([]string{"run", "-d"}, flags, []string{"bench", "/bin/sleep", "1000"})...))
	d.Cleanup(func() { d.command("docker", "rm", "-f", id) })
	return id, fmt.Sprintf("/proc/%s/ns/net", strings.TrimSpace(d.command("docker", "inspect", "-f", "{{.State.Pid}}", id)))
}

func (d *docker) post(path string, body any) {
	d.Helper()
	text, err := json.Marshal(body)
	check(d, err)
	answer, err := d.Post("http://engine"+path, "application/json", bytes.NewReader(text))
	check(d, err)
	defer answer.Body.Close()
	if response, _ := io.ReadAll(answer.Body); answer.StatusCode >= 300 {
		d.Fatalf("%s: %s", path, response)
	}
}

// BenchmarkCNIAndDocker measures a network's lifecycle for comparison with BenchmarkJoinLeave. The
// CNI network has one port. The Docker network has none, because Docker cannot add ports to a
// running container.
func BenchmarkCNIAndDocker(b *testing.B) {
	measure := func(b *testing.B, join, leave func()) {
		var joins, both []time.Duration
		for b.Loop() {
			start := time.Now()
			join()
			joins = append(joins, time.Since(start))
			leave()
			both = append(both, time.Since(start))
		}
		slices.Sort(joins)
		slices.Sort(both)
		b.ReportMetric(joins[len(joins)/2].Seconds()*1000, "p50-join-ms")
		b.ReportMetric(both[len(both)/2].Seconds()*1000, "p50-ms")
	}
	b.Run("cni", func(b *testing.B) {
		host := newTestHost(b)
		c := newCNI(host)
		namespace := filepath.Join(b.TempDir(), "namespace")
		measure(b, func() {
			check(b, ensureNamespace(namespace, nil))
			c.join(namespace, Port{Port: 8080, To: 80})
		}, func() {
			c.leave(namespace)
			check(b, removeNamespace(namespace))
		})
		host.command("ip", "link", "del", "cni0")
	})
	b.Run("docker", func(b *testing.B) {
		d := newDocker(newTestHost(b))
		id, _ := d.container("--network", "none")
		d.post("/networks/none/disconnect", map[string]any{"Container": id})
		measure(b, func() { d.post("/networks/bridge/connect", map[string]any{"Container": id}) },
			func() { d.post("/networks/bridge/disconnect", map[string]any{"Container": id}) })
	})
}

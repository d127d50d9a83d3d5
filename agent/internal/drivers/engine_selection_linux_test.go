package drivers

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/internal/testhost"
)

// openContainerDriver opens the container driver for a data directory, and returns its state and
// the log.
func openContainerDriver(t *testing.T, dir, socket, configured string) (state cluster.DriverState, log string) {
	t.Helper()
	options, _, err := docker.DecodeOptions(map[string]any{"endpoint": "unix://" + socket, "engine": configured})
	if err != nil {
		t.Fatal(err)
	}
	var text bytes.Buffer
	s := &Set{cfg: Config{Dir: datadir.Dir(dir), Logger: slog.New(slog.NewTextHandler(&text, nil)), Resolvers: new(nodedns.ContainerResolver).Addresses}}
	drv, err := s.openContainers(docker.Config{Options: options, Dir: s.cfg.Dir.Docker(), Resolvers: s.cfg.Resolvers, Logger: s.cfg.Logger}, &Supervisor{Client: new(supervise.Client)})
	if err != nil {
		t.Fatal(err)
	}
	log = text.String()
	return drv.Fingerprint(t.Context()), log
}

// Engine detection runs before DNS is available, which must not cause a warning.
func TestEngineDetectionLogsNoWarning(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "engine.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	engine := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Api-Version", "1.44")
		if strings.Contains(r.URL.Path, "/networks/") {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, `{"message": "none", "ServerVersion": "28.0.0", "OSType": "linux"}`)
	})}
	served := make(chan error)
	go func() { served <- engine.Serve(listener) }()
	t.Cleanup(func() {
		engine.Close()
		<-served
	})
	state, log := openContainerDriver(t, t.TempDir(), socket, "")
	if !state.Healthy || state.Attributes["driver.docker.version"] != "28.0.0" || log != "" {
		t.Errorf("state = %+v, want healthy with version 28.0.0 and an empty log; log:\n%s", state, log)
	}
}

// The stopped engine still has the volumes of a node that is configured for the built-in runtime.
func TestStoppedEngineWithVolumesBlocksSwitch(t *testing.T) {
	testhost.NeedsNamespaces(t)
	dir := t.TempDir()
	stale := filepath.Join(dir, "stale.sock")
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: stale, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	listener.SetUnlinkOnClose(false)
	listener.Close()
	err = errors.Join(os.Mkdir(filepath.Join(dir, "docker"), 0o700), os.WriteFile(filepath.Join(dir, "engine"), []byte("docker\n"), 0o600),
		os.WriteFile(filepath.Join(dir, "docker/volumes"), []byte(`["shop-db"]`), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for _, socket := range []string{stale, filepath.Join(dir, "none.sock")} {
		want := fmt.Sprintf("the Docker Engine at unix://%s is not responding, and holds volumes of this node's tasks (shop-db): start it, restart the agent, and stop it once the agent logs that the volumes were migrated", socket)
		state, log := openContainerDriver(t, dir, socket, "built-in")
		if state.Healthy || !strings.HasSuffix(state.HealthDescription, want) || !strings.Contains(log, want) || strings.Contains(log, "using the built-in container runtime") {
			t.Errorf("state = %+v, want unhealthy with %q and no fallback; log:\n%s", state, want, log)
		}
	}
}

func TestUnavailableRuntimeIsReported(t *testing.T) {
	dir := t.TempDir()
	state, log := openContainerDriver(t, dir, filepath.Join(dir, "none.sock"), "built-in")
	if state.Detected || !strings.Contains(log, "this node cannot run containers") || strings.Contains(log, "using the built-in container runtime") {
		t.Errorf("state = %+v, want undetected with a warning and no fallback; log:\n%s", state, log)
	}
}

// TestEngineSelection follows one node while engines are installed, stopped and configured.
func TestEngineSelection(t *testing.T) {
	file := filepath.Join(t.TempDir(), "engine")
	detected := func(engineName string, final bool) func() (string, bool) {
		return func() (string, bool) { return engineName, final }
	}
	for _, c := range []struct {
		what, configured string
		detect           func() (string, bool)
		busy             error
		want             string
	}{
		{"no container runtime", "", detected("docker", false), nil, "docker"},
		{"built-in runtime becomes available", "", detected("built-in", true), nil, "built-in"},
		{"engine becomes available", "", detected("docker", true), nil, "built-in"},
		{"set in the configuration, with running tasks", "docker", detected("built-in", true), errEngineUnchanged, "built-in"},
		{"set in the configuration", "docker", detected("built-in", true), nil, "docker"},
		{"engine unreachable and not configured", "", detected("built-in", true), nil, "docker"},
	} {
		got, err := selectEngine(file, c.configured, c.detect, func(from, to string) (string, error) {
			if c.busy != nil || to == "" {
				return from, c.busy
			}
			return to, nil
		})
		if got != c.want || !errors.Is(err, c.busy) {
			t.Errorf("%s: %s, %v; want %s", c.what, got, err, c.want)
		}
	}
}

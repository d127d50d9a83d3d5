// This file kills the Docker containers of fenced allocations.

package supervise

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// engineTimeout limits the requests to the container engine.
	engineTimeout = 5 * time.Second

	// allocLabel is set on all containers of an allocation, and allocEnv in all their processes.
	allocLabel = "com.hashicorp.nomad.alloc_id"
	allocEnv   = "NOMAD_ALLOC_ID"

	maxEngineResponse = 8 << 20 // bytes
)

// engineSocket returns the path of the container engine's socket.
func engineSocket() string {
	if path, ok := strings.CutPrefix(os.Getenv("DOCKER_HOST"), "unix://"); ok {
		return path
	}
	return "/var/run/docker.sock"
}

// killContainers kills the allocation's containers through the engine. A missing engine is not an
// error.
func killContainers(ctx context.Context, socket, alloc string) error {
	if _, err := os.Stat(socket); err != nil {
		return nil
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	do := func(method, path string) ([]byte, error) {
		q, err := http.NewRequestWithContext(ctx, method, "http://engine"+path, nil)
		if err != nil {
			return nil, err
		}
		resp, err := transport.RoundTrip(q)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxEngineResponse))
		if err == nil && resp.StatusCode/100 != 2 && resp.StatusCode != http.StatusConflict && resp.StatusCode != http.StatusNotFound {
			err = fmt.Errorf("status %d: %.200q", resp.StatusCode, body)
		}
		return body, err
	}
	filters, err := json.Marshal(map[string][]string{"label": {allocLabel + "=" + alloc}})
	if err != nil {
		return err
	}
	listing, err := do(http.MethodGet, "/containers/json?filters="+url.QueryEscape(string(filters)))
	var found []struct{ Id string }
	if err == nil {
		err = json.Unmarshal(listing, &found)
	}
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}
	for _, c := range found {
		if _, err := do(http.MethodPost, "/containers/"+url.PathEscape(c.Id)+"/kill?signal=KILL"); err != nil {
			return fmt.Errorf("kill container %.12s: %w", c.Id, err)
		}
	}
	return nil
}

// containerID matches a container ID in a cgroup path.
var containerID = regexp.MustCompile(`[0-9a-f]{64}`)

// killByAllocEnv kills the processes that started with the allocation's ID in their environment,
// and all others in the same containers. It returns how many it found.
func killByAllocEnv(alloc string) (int, error) {
	all, err := listProcesses()
	if err != nil {
		return 0, err
	}
	containers := map[string]bool{}
	marked := map[int]bool{}
	want := []byte(allocEnv + "=" + alloc)
	for _, p := range all {
		env, err := os.ReadFile("/proc/" + strconv.Itoa(p.pid) + "/environ")
		if err != nil || !p.isAlive() {
			continue
		}
		for entry := range bytes.SplitSeq(env, []byte{0}) {
			if bytes.Equal(entry, want) {
				marked[p.pid] = true
				if id := containerOf(p.pid); id != "" {
					containers[id] = true
				}
				break
			}
		}
	}
	found := 0
	for _, p := range all {
		if !marked[p.pid] && (len(containers) == 0 || !containers[containerOf(p.pid)]) {
			continue
		}
		fd, err := openProcess(p.pid, p.start)
		if err != nil {
			continue
		}
		found++
		unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
		unix.Close(fd)
	}
	return found, nil
}

// containerOf returns the ID of the process's container, or "" if none is visible.
func containerOf(pid int) string {
	groups, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil {
		return ""
	}
	return string(containerID.Find(groups))
}

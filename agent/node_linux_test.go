package agent

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// TestTasksWaitForServicesOfTheAgentThatRuns starts an agent twice in one process, as after a backup was restored: its tasks wait for services that
// the second hears of.
func TestTasksWaitForServicesOfTheAgentThatRuns(t *testing.T) {
	path, log := t.TempDir(), new(strings.Builder)
	synctest.Test(t, func(t *testing.T) {
		dir, err := datadir.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		b := &bubble{t: t, dice: rand.New(rand.NewPCG(1, 0)), dir: dir, log: log, machine: &memoryMachine{t: t}}
		made := b.config()
		for _, service := range []string{"first", "second"} {
			b.doors = map[string]*memconn.Listener{}
			r, err := openAgent(t.Context(), made)
			if err != nil {
				t.Fatal(err)
			}
			r.directory.Update(&gossip.View{Version: 1, Members: []gossip.Member{agenttest.Member(1, cluster.Record{Endpoints: []cluster.Endpoint{
				{Namespace: "default", Service: service, Address: netip.MustParseAddr("10.0.0.1"), Port: 80, Passing: true}}}, cluster.MemberAlive)}})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := r.drivers["wait"].Start(ctx, driver.Task{Name: "await", Namespace: "default", Config: map[string]any{"services": []any{service}}}, nil); err != nil {
				t.Errorf("wait for the %s service: %v", service, err)
			}
			cancel()
			if err := r.Run(ctx); err != nil {
				t.Errorf("end agent: %v", err)
			}
		}
	})
}

// TestASocketThatComesLateAnswersAsOthersDo: pages too.
func TestASocketThatComesLateAnswersAsOthersDo(t *testing.T) {
	path, err := os.MkdirTemp("", "late") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(path)
	r := &running{machineConfig: machineConfig{dir: datadir.Dir(path), listen: listen, logger: slog.New(slog.DiscardHandler)}, api: http.NotFoundHandler()}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.serveLate(ctx) }()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		for {
			conn, err := new(net.Dialer).DialContext(ctx, "unix", r.dir.Socket())
			if err == nil || ctx.Err() != nil {
				return conn, err
			}
			<-time.After(time.Millisecond)
		}
	}}, Timeout: time.Minute}
	answer, err := client.Get("http://localhost/ui/")
	if err != nil {
		t.Fatal(err)
	}
	answer.Body.Close()
	if kind := answer.Header.Get("Content-Type"); !strings.HasPrefix(kind, "text/html") {
		t.Errorf("it has no pages, but %q", kind)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestSocketIsItsUsersAndOperators(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sock")
	listener, err := listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	about, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	want := os.FileMode(0o600)
	if gid, there := operatorsGroup(); there {
		want = 0o660
		if got := about.Sys().(*syscall.Stat_t).Gid; int(got) != gid {
			t.Errorf("the socket belongs to group %d, want %d", got, gid)
		}
	}
	if about.Mode().Perm() != want {
		t.Errorf("the socket's mode is %v, want %v", about.Mode(), want)
	}
}

package wait

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// fakeNames is a mutable service catalog with a single node.
type fakeNames struct {
	mu        sync.Mutex
	endpoints []cluster.Endpoint
	changed   chan struct{}
}

func (n *fakeNames) Catalog() *cluster.Catalog {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cluster.NewCatalog([]cluster.Member{{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{1}, Endpoints: slices.Clone(n.endpoints)}}})
}

func (n *fakeNames) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n *fakeNames) setEndpoint(e cluster.Endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e.Address = netip.MustParseAddr("192.0.2.7")
	n.endpoints = append(slices.DeleteFunc(n.endpoints, func(o cluster.Endpoint) bool { return o.Service == e.Service && o.Namespace == e.Namespace }), e)
	close(n.changed)
	n.changed = make(chan struct{})
}

func newTask(services ...any) driver.Task {
	return driver.Task{ID: "a/await/1", Name: "await", Namespace: "shop", Config: map[string]any{"services": services}}
}

func TestStartWaitsForServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNames{changed: make(chan struct{})}
		d := New(n)
		var lastNotice []string
		done := make(chan error, 1)
		go func() {
			done <- d.Start(t.Context(), newTask("DB", "cache"), func(text string) { lastNotice = append(lastNotice, text) })
		}()
		synctest.Wait()
		n.setEndpoint(cluster.Endpoint{Namespace: "shop", Service: "db"})
		n.setEndpoint(cluster.Endpoint{Namespace: "default", Service: "cache", Passing: true})
		time.Sleep(time.Minute)
		n.setEndpoint(cluster.Endpoint{Namespace: "shop", Service: "db", Passing: true})
		time.Sleep(time.Minute)
		select {
		case err := <-done:
			t.Fatalf("Start returned before the service cache was ready: %v", err)
		default:
		}
		n.setEndpoint(cluster.Endpoint{Namespace: "shop", Service: "cache", Passing: true})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want := []string{`waiting for service "DB", which has no running allocation, and service "cache", which has no running allocation`,
			`waiting for service "DB", which has no healthy allocation, and service "cache", which has no running allocation`,
			`waiting for service "cache", which has no running allocation`}
		if !slices.Equal(lastNotice, want) {
			t.Errorf("notices:\n%s\nwant %q", strings.Join(lastNotice, "\n"), want)
		}
		if exit, err := d.Wait(t.Context(), "a/await/1"); err != nil || !exit.Successful() {
			t.Errorf("exit = %+v, %v; want success", exit, err)
		}
	})
}

func TestWaitIsCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	d := New(&fakeNames{changed: make(chan struct{})})
	if err := d.Prepare(ctx, newTask("db"), nil); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want context.Canceled", err)
	}
	if err := d.Start(t.Context(), driver.Task{Name: "await", Config: map[string]any{"service": "db"}}, nil); !errors.Is(err, driver.ErrInvalid) {
		t.Errorf("unknown option: error = %v, want ErrInvalid", err)
	}
}

func TestCheckTask(t *testing.T) {
	prestart := &cluster.Lifecycle{Hook: cluster.HookPrestart}
	for _, c := range []struct {
		services  []any
		lifecycle *cluster.Lifecycle
		want      string
	}{
		{[]any{"db"}, prestart, "[]"},
		{[]any{}, prestart, `option "services" is empty`},
		{nil, prestart, `services`},
		{[]any{"Web"}, prestart, `the group waits for service "Web", which it provides itself`},
		{[]any{"db"}, nil, `no other task waits for this one`},
		{[]any{"db"}, &cluster.Lifecycle{Hook: cluster.HookPrestart, Sidecar: true}, `no other task waits for this one`},
	} {
		g := &cluster.TaskGroup{Services: []cluster.Service{{Name: "web"}}}
		config := map[string]any{"services": c.services}
		if c.services == nil {
			config = nil
		}
		if got := fmt.Sprint(CheckTask(g, &cluster.Task{Name: "await", Lifecycle: c.lifecycle, Config: config})); !strings.Contains(got, c.want) {
			t.Errorf("%v: %s, want %s", c.services, got, c.want)
		}
	}
}

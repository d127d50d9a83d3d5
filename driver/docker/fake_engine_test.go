//go:build unix

package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

// fakeEngine is a fake Docker Engine with one container and injectable failures.
type fakeEngine struct {
	path             string // of its socket
	server           *httptest.Server
	cancel           context.CancelFunc // cancels pending requests
	hangs            atomic.Bool        // never respond to any request
	failing          atomic.Bool        // respond to every request with an error
	stallStreams     atomic.Bool        // never respond to wait and log requests
	stalledCalls     atomic.Int32       // number of requests stalled that way
	stalePausedCount atomic.Int32       // number of inspections that wrongly report the container as paused

	mu     sync.Mutex
	task   driver.Task
	output outputLabel
	ended  bool
	log    func(http.ResponseWriter) // writes the container's log
	exited chan struct{}             // closed when the container exits
}

func newFakeEngine(t *testing.T) *fakeEngine {
	t.Helper()
	dir, err := os.MkdirTemp("", "fake") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	f := &fakeEngine{path: filepath.Join(dir, "sock"), exited: make(chan struct{}), task: drivertest.Task(t, "web")}
	f.output = outputLabel{Dir: f.task.AllocDir, Name: "web", LogConfig: f.task.LogConfig}
	f.serve(t)
	t.Cleanup(f.shutdown)
	return f
}

func (f *fakeEngine) serve(t *testing.T) {
	t.Helper()
	os.Remove(f.path)
	listener, err := net.Listen("unix", f.path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	f.cancel = cancel
	f.server = httptest.NewUnstartedServer(f)
	f.server.Config.BaseContext = func(net.Listener) context.Context { return ctx }
	f.server.Listener.Close()
	f.server.Listener = listener
	f.server.Start()
}

// shutdown stops the engine. It first aborts all requests, including new ones, because closing the
// server waits for them.
func (f *fakeEngine) shutdown() {
	f.cancel()
	f.server.Close()
}

// exitContainer makes the container exit with the given log.
func (f *fakeEngine) exitContainer(log func(http.ResponseWriter)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended, f.log = true, log
	close(f.exited)
}

func (f *fakeEngine) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	switch {
	case f.hangs.Load():
		abortRequest(req)
	case f.failing.Load():
		http.Error(w, `{"message":"the graph driver is broken"}`, http.StatusInternalServerError)
		return
	}
	f.mu.Lock()
	ended, log := f.ended, f.log
	f.mu.Unlock()
	output, _ := json.Marshal(f.output)
	paused := strings.HasSuffix(req.URL.Path, "/c1/json") && f.stalePausedCount.Add(-1) >= 0
	labels := map[string]string{labelTask: f.task.ID, labelOutput: string(output)}
	state := map[string]any{"Status": "running", "Running": true, "Paused": paused}
	if ended {
		state = map[string]any{"Status": "exited", "ExitCode": 4, "FinishedAt": "2026-01-02T03:04:05.6Z"}
	}
	_, verb, _ := strings.Cut(req.URL.Path, "/v1.41")
	switch verb {
	case "": // ping
		w.Header().Set("Api-Version", "1.41")
	case "/info":
		fmt.Fprint(w, `{"ServerVersion":"fake"}`)
	case "/containers/json":
		json.NewEncoder(w).Encode([]any{map[string]any{"Id": "c1", "Labels": labels, "State": state["Status"]}})
	case "/containers/c1/json":
		json.NewEncoder(w).Encode(map[string]any{"Id": "c1", "State": state, "Config": map[string]any{"Labels": labels}})
	case "/containers/c1/unpause":
		http.Error(w, `{"message":"cannot resume a running process"}`, http.StatusInternalServerError)
	case "/containers/c1/wait":
		if f.stallStreams.Load() {
			f.stalledCalls.Add(1)
			abortRequest(req)
		}
		w.(http.Flusher).Flush()
		select {
		case <-f.exited:
			fmt.Fprint(w, `{"StatusCode":4}`)
		case <-req.Context().Done():
			abortRequest(req)
		}
	case "/containers/c1/logs":
		if !ended && f.stallStreams.Load() {
			f.stalledCalls.Add(1)
			abortRequest(req)
		}
		w.(http.Flusher).Flush()
		if !ended {
			select {
			case <-f.exited:
			case <-req.Context().Done():
				abortRequest(req)
			}
			return
		}
		log(w)
	default:
		http.Error(w, `{"message":"no such thing"}`, http.StatusNotFound)
	}
}

// abortRequest drops the connection without a response, once the request is canceled.
func abortRequest(req *http.Request) {
	<-req.Context().Done()
	panic(http.ErrAbortHandler)
}

func (f *fakeEngine) driver(t *testing.T, limit time.Duration) *Driver {
	t.Helper()
	return newTestDriver(t, Config{Options: testOptions("unix://" + f.path), Dir: t.TempDir(), CallTimeout: limit})
}

func TestNoEngine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "none")
	d := newTestDriver(t, Config{Options: testOptions("unix://" + path), Dir: t.TempDir()})
	state := d.Fingerprint(t.Context())
	if state.Detected || state.Healthy || !strings.Contains(state.HealthDescription, "not found at unix://"+path+"; is Docker installed") ||
		!strings.Contains(state.HealthDescription, `engine = "built-in"`) {
		t.Errorf("got %+v, want an undetected driver with a remedy", state)
	}
	task := drivertest.Task(t, "web")
	setProbeCommand(&task, "serve")
	if err := d.Start(t.Context(), task, nil); !errors.Is(err, errUnavailable) || errors.Is(err, driver.ErrInvalid) {
		t.Errorf("start: %v, want errUnavailable", err)
	}
}

// TestEngineHangs calls every driver method on an engine that never responds.
func TestEngineHangs(t *testing.T) {
	f := newFakeEngine(t)
	for _, before := range []string{"from the beginning", "later"} {
		f.hangs.Store(false)
		d := f.driver(t, 300*time.Millisecond)
		if before == "later" {
			drivertest.Await(t, "the engine is detected", func() bool { return d.Fingerprint(t.Context()).Healthy })
		}
		f.hangs.Store(true)
		waiting, cancel := context.WithCancel(t.Context())
		var waits, calls sync.WaitGroup
		for range 5 {
			waits.Go(func() {
				if _, err := d.Wait(waiting, f.task.ID); !errors.Is(err, context.Canceled) {
					t.Errorf("%s: the wait returned %v, want context.Canceled", before, err)
				}
			})
		}
		task := f.task
		setProbeCommand(&task, "serve")
		for name, call := range map[string]func() error{
			"start":   func() error { return d.Start(t.Context(), task, nil) },
			"prepare": func() error { return d.Prepare(t.Context(), task, nil) },
			"signal":  func() error { return d.Signal(t.Context(), task.ID, "SIGHUP") },
			"destroy": func() error { return d.Destroy(t.Context(), task.ID) },
			"stats":   func() error { _, err := d.Stats(t.Context(), task.ID); return err },
		} {
			calls.Go(func() {
				err := call()
				if !errors.Is(err, errUnavailable) || !strings.Contains(err.Error(), "did not respond within 300ms; check whether dockerd is hung") {
					t.Errorf("%s: %s: %v, want a timeout error", before, name, err)
				}
			})
		}
		calls.Wait()
		if state := d.Fingerprint(t.Context()); !state.Detected || state.Healthy || !strings.Contains(state.HealthDescription, "is hung") {
			t.Errorf("%s: %+v, want an unhealthy driver", before, state)
		}
		cancel()
		waits.Wait()
	}
}

func TestEngineDisconnectsWithConcurrentWaiters(t *testing.T) {
	const many = 8
	f := newFakeEngine(t)
	f.stallStreams.Store(true)
	d := f.driver(t, testTimeout)
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range many {
		callers.Go(func() {
			for ctx.Err() == nil {
				if err := d.waitForExit(ctx, "c1"); err == nil {
					t.Error("waitForExit succeeded, want an error")
				}
			}
		})
	}
	for range 5 {
		drivertest.Await(t, "all waiters have connected", func() bool { return f.stalledCalls.Load() >= many })
		f.shutdown()
		f.stalledCalls.Store(0)
		f.serve(t)
	}
	cancel()
	callers.Wait()
}

// TestExitIsDetectedByPolling uses an engine that never responds to wait and log requests.
func TestExitIsDetectedByPolling(t *testing.T) {
	for disabled, calls := range map[bool]int32{false: 2, true: 1} {
		f := newFakeEngine(t)
		f.stallStreams.Store(true)
		f.output.Disabled = disabled
		d := f.driver(t, testTimeout)
		d.pollInterval = 20 * time.Millisecond
		done := waitFor(t, d, f.task.ID)
		drivertest.Await(t, "the driver waits", func() bool { return f.stalledCalls.Load() == calls })
		f.exitContainer(func(w http.ResponseWriter) { w.Write(frame(1, "2026-01-02T03:04:05.1Z last words\n")) })
		o := <-done
		if o.err != nil || o.exit.Code != 4 {
			t.Errorf("result = %+v, want exit code 4", o)
		}
		if got := drivertest.Output(t, f.task, "stdout"); !disabled && got != "last words\n" {
			t.Errorf("output %q, want \"last words\"", got)
		}
	}
}

// TestWaitSurvivesEngineOutage has the task exit while the engine is down.
func TestWaitSurvivesEngineOutage(t *testing.T) {
	f := newFakeEngine(t)
	d := f.driver(t, testTimeout)
	if state := d.Fingerprint(t.Context()); !state.Healthy || state.Attributes["driver.docker.version"] != "fake" {
		t.Fatalf("got %+v, want a healthy driver", state)
	}
	done := waitFor(t, d, f.task.ID)
	f.shutdown()
	if state := d.Fingerprint(t.Context()); !state.Detected || state.Healthy {
		t.Errorf("state without the engine = %+v, want detected but unhealthy", state)
	}
	f.failing.Store(true)
	f.serve(t)
	if state := d.Fingerprint(t.Context()); !state.Detected || state.Healthy || !strings.Contains(state.HealthDescription, "graph driver") {
		t.Errorf("state with a failing engine = %+v, want its error", state)
	}
	f.exitContainer(func(w http.ResponseWriter) { w.Write(frame(1, "2026-01-02T03:04:05.1Z last words\n")) })
	f.failing.Store(false)
	o := <-done
	if o.err != nil || o.exit.Code != 4 || o.exit.At.Year() != 2026 {
		t.Errorf("result = %+v, want exit code 4 with the engine's time", o)
	}
	if got := drivertest.Output(t, f.task, "stdout"); got != "last words\n" {
		t.Errorf("output %q, want \"last words\"", got)
	}
}

func TestCorruptEngineLogIsReported(t *testing.T) {
	for _, nonsense := range []string{"garbage that is no frame", string(frame(3, "invalid character in log file")), string(frame(1, "no time"))} {
		f := newFakeEngine(t)
		d := f.driver(t, testTimeout)
		done := waitFor(t, d, f.task.ID)
		f.exitContainer(func(w http.ResponseWriter) {
			w.Write(frame(1, "2026-01-02T03:04:05.1Z fine\n"))
			w.Write([]byte(nonsense))
		})
		o := <-done
		if o.err != nil || o.exit.Code != 4 || !strings.Contains(o.exit.Message, "the last output was lost") {
			t.Errorf("result = %+v, want exit code 4 and a message about lost output", o)
		}
		if got := drivertest.Output(t, f.task, "stdout"); got != "fine\n" {
			t.Errorf("output %q, want \"fine\"", got)
		}
	}
}

// TestUnfreezeRetriesOnStalePausedState covers a container that was resumed by a signal, which the
// engine briefly still reports as paused.
func TestUnfreezeRetriesOnStalePausedState(t *testing.T) {
	f := newFakeEngine(t)
	d := f.driver(t, testTimeout)
	f.stalePausedCount.Store(3)
	if err := d.Freeze(t.Context(), f.task.ID, false); err != nil {
		t.Error(err)
	}
}

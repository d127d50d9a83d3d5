package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

const scaleToZeroJob = `job "shop" {
  group "shop" {
    count = 0
    scaling {
      min = 0
      max = 3
      policy {
        evaluation_interval = "1s"
        cooldown            = "4s"
        check "people" {
          source = "ingress"
          query  = "open"
          strategy "per-instance" {
            target = 2
          }
        }
      }
    }
    network {
      port "http" {}
    }
    service {
      name     = "shop"
      port     = "http"
      provider = "nomad"
      tags     = ["ingress.host=shop.example.org"]
    }
    task "shop" {
      driver = "raw_exec"
      config {
        command = %q
      }
    }
  }
}
`

// TestScaleFromZero checks that a group without allocations serves its first request, scales up
// with the load, and scales to zero when idle.
func TestScaleFromZero(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	plain := freePort(t)
	for name, text := range map[string]string{"one.hcl": fmt.Sprintf("ingress {\n  http = %d\n  https = %d\n}\n", plain, freePort(t)), "shop.hcl": fmt.Sprintf(scaleToZeroJob, binaries.hello)} {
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
	for _, line := range []string{"operator autoscaling on", "job run -detach shop.hcl"} {
		if out, errs, err := w.run(strings.Fields(line)...); err != nil {
			t.Fatal(out, errs, err)
		}
	}
	ask := func(ctx context.Context, body io.Reader) (int, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/", plain), body)
		if err != nil {
			return 0, err
		}
		request.Host = "shop.example.org"
		response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			return 0, err
		}
		defer response.Body.Close()
		_, err = io.Copy(io.Discard, response.Body)
		return response.StatusCode, err
	}
	status := 0
	var took time.Duration
	if err := w.wait("the name to be served", func() (served bool) {
		start := time.Now()
		status, _ = ask(t.Context(), nil)
		took = time.Since(start)
		return status != 0 && status != http.StatusNotFound
	}); err != nil {
		t.Fatal(err)
	}
	events, _, _ := w.run("job", "scaling-events", "shop")
	if status != http.StatusOK || !strings.Contains(events, "a request arrived at the ingress on node ") {
		t.Fatalf("first request: status %d after %v, want 200 and a scaling event in\n%s", status, took, events)
	}
	t.Logf("the first request took %v", took)

	instances := func(n int) {
		t.Helper()
		if err := w.wait(fmt.Sprintf("%d instances", n), func() bool {
			out, _, err := w.run("operator", "autoscaling", "status")
			return err == nil && strings.Contains(strings.Join(strings.Fields(out), " "), fmt.Sprintf(" shop shop %d %d ", n, n))
		}); err != nil {
			events, _, _ := w.run("job", "scaling-events", "shop")
			t.Fatal(err, "\n", events)
		}
	}
	busy, calm := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer calm()
	for range 5 { // slow clients keep their requests open
		body, rest := io.Pipe()
		context.AfterFunc(busy, func() { rest.Close() })
		clients.Go(func() { ask(busy, body) })
	}
	instances(3)
	calm()
	instances(0)
	if status, err := ask(t.Context(), nil); status != http.StatusOK {
		t.Errorf("second request: status %d (%v), want 200", status, err)
	}
}

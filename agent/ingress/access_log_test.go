package ingress

import (
	"bufio"
	"bytes"
	"context"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/cluster/route"
)

func TestAccessLogHasOneLinePerRequest(t *testing.T) {
	w := newHarness(t)
	localAddr := startBackend(t, respondWith("here"))
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(localAddr), "auth")
	w.config.Table.Middlewares["auth"] = route.Middleware{BasicAuth: &route.BasicAuth{Users: []string{"a b:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE="}}}
	w.config.AccessLog = filepath.Join(t.TempDir(), "access.log")
	w.apply()
	w.get("http://shop.example.org/a?b", func(r *http.Request) {
		r.SetBasicAuth("a b", "myPassword")
		r.Header.Set("User-Agent", "x\"y")
	})
	w.get("http://other.example.org/")
	w.stop() // flushes the log
	text, err := os.ReadFile(w.config.AccessLog)
	if err != nil {
		t.Fatal(err)
	}
	got := regexp.MustCompile(`\[.*?\]|[0-9.]+ms`).ReplaceAllString(string(text), "~")
	want := `127.0.0.1 - "a b" ~ "GET /a?b HTTP/1.1" 200 4 "-" "x\"y" "http://shop.example.org" shop ` + localAddr.Address.String() + ` ~
127.0.0.1 - - ~ "GET / HTTP/1.1" 404 0 "-" "Go-http-client/1.1" "http://other.example.org" - - ~
`
	if got != want {
		t.Errorf("log:\n%s\nwant\n%s", got, want)
	}
}

func TestAccessLogRotation(t *testing.T) {
	j := accessLog{}
	path := filepath.Join(t.TempDir(), "access.log")
	for i := range maxLogFiles + 2 {
		j.setPath(path)
		j.mu.Lock()
		j.out.WriteString(strings.Repeat("x", i+1))
		j.rotateLocked()
		j.mu.Unlock()
	}
	all, _ := filepath.Glob(path + "*")
	first, _ := os.ReadFile(path + ".1")
	if len(all) != maxLogFiles || len(first) != maxLogFiles+2 {
		t.Errorf("got %d files, the last one has %d bytes; want %d and %d", len(all), len(first), maxLogFiles, maxLogFiles+2)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := os.Rename(path, path+".moved"); err != nil || !j.wasMoved() {
		t.Errorf("the moved file was not detected: %v", err)
	}
	j.closeLocked()
}

// First the log's directory is missing, and later the disk is full.
func TestAccessLogRecoversFromWriteErrors(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	dirFile := filepath.Join(t.TempDir(), "later")
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer end()
		j := accessLog{}
		j.setPath(filepath.Join(dirFile, "access.log"))
		go j.run(ctx)
		say := func(text, want string) {
			t.Helper()
			j.mu.Lock()
			if j.out != nil {
				j.out.WriteString(text)
			}
			j.mu.Unlock()
			time.Sleep(2 * logFlushInterval)
			if got, _ := os.ReadFile(j.path); string(got) != want {
				t.Errorf("after %q the file has %q, want %q", text, got, want)
			}
			if healthy := strings.HasSuffix(want, text); healthy != (j.lastError() == nil) {
				t.Errorf("after %q: error = %v, want one only if the write failed", text, j.lastError())
			}
		}
		say("lost ", "")
		if err := os.Mkdir(dirFile, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * logFlushInterval)
		say("one ", "one ")
		j.mu.Lock()
		j.out = bufio.NewWriter(full)
		j.mu.Unlock()
		say("lost ", "one ")
		say("two ", "one two ")
	})
}

func TestMetricsParseAsPrometheusText(t *testing.T) {
	w := newHarness(t)
	w.addRoute(`sh"op`, "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("here"))))
	w.apply()
	w.get("http://shop.example.org")
	w.get("http://other.example.org")
	parser := expfmt.NewTextParser(model.UTF8Validation)
	all, err := parser.TextToMetricFamilies(bytes.NewReader(figure.Text(w.state().Metrics())))
	if err != nil {
		t.Fatal(err)
	}
	requests := all["cluster_ingress_requests_total"].Metric
	if len(all) != 10 || len(requests) != 2 || requests[0].Label[2].GetValue() != `sh"op` || requests[0].Counter.GetValue() != 1 {
		t.Errorf("got %d families, requests are %v; want 10 families and 2 request series", len(all), requests)
	}
	if h := all["cluster_ingress_request_seconds"].Metric[0].Histogram; h.GetSampleCount() != 1 {
		t.Errorf("histogram = %v, want 1 sample", h)
	}
}

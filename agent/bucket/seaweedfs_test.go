package bucket_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/internal/testhost"
)

// seaweedAddress is free, because the test has its own network namespace.
const seaweedAddress = "127.0.0.1:8333"

// inOwnNetwork reports whether the test runs in its own network namespace. If not, it runs the test
// again in one. SeaweedFS listens on eight ports, most of them without authentication.
func inOwnNetwork(t *testing.T) bool {
	const marker = "CLUSTER_TEST_OWN_NETWORK"
	if os.Getenv(marker) != "" {
		return true
	}
	again := exec.CommandContext(t.Context(), "unshare", "--net", "--pid", "--kill-child", "sh", "-c", `ip link set lo up && "$0" -test.v -test.run "^$1\$"`, os.Args[0], t.Name())
	again.Env = append(os.Environ(), marker+"=1")
	if output, err := again.CombinedOutput(); err != nil || !strings.Contains(string(output), "--- PASS: "+t.Name()+" ") {
		t.Errorf("%v\n%s", err, output)
	}
	return false
}

// startSeaweedFS starts a store with the bucket "shop", and returns its credentials.
func startSeaweedFS(t *testing.T) bucket.Config {
	dir := t.TempDir()
	users := filepath.Join(dir, "users.json")
	const text = `{"identities": [{"name": "test", "credentials": [{"accessKey": "K", "secretKey": "open-sesame"}], "actions": ["Admin", "Read", "Write", "List"]}]}`
	if err := os.WriteFile(users, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	weed := exec.Command("weed", "server", "-dir", dir, "-ip", "127.0.0.1", "-master.volumeSizeLimitMB", "64", "-volume.max", "20", "-master.telemetry=false", "-s3", "-s3.config", users)
	var log bytes.Buffer
	weed.Dir, weed.Stderr = dir, &log
	if err := weed.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		weed.Process.Kill()
		if weed.Wait(); t.Failed() {
			t.Log(log.String())
		}
	})
	for deadline := time.After(2 * time.Minute); ; {
		status, err := signedRequest(http.MethodPut, "/shop", nil)
		if status == http.StatusOK {
			return bucket.Config{Name: "shop", Endpoint: "http://" + seaweedAddress, ID: "K", Secret: "open-sesame"}
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-deadline:
			t.Fatalf("create the bucket: status %d, %v", status, err)
		}
	}
}

func signedRequest(method, path string, header http.Header) (status int, err error) {
	r, err := http.NewRequest(method, "http://"+seaweedAddress+path, nil)
	if err != nil {
		return 0, err
	}
	if header != nil {
		r.Header = header
	}
	(&bucket.Keys{Host: seaweedAddress, ID: "K", Secret: "open-sesame"}).SignNow(r)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

// startFaultProxy starts a proxy for the store that loses the first response to
// CompleteMultipartUpload, and cuts off the first download. It returns its URL and a fault count.
func startFaultProxy(t *testing.T) (endpoint string, faults *atomic.Int32) {
	faults = new(atomic.Int32)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: seaweedAddress})
	proxy.ModifyResponse = func(resp *http.Response) error {
		switch r := resp.Request; {
		case r.Method == http.MethodPost && r.URL.Query().Has("uploadId") && faults.CompareAndSwap(0, 1):
			return io.ErrUnexpectedEOF
		case r.Method == http.MethodGet && faults.CompareAndSwap(1, 2):
			cutAfter(resp, 1<<20)
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	return server.URL, faults
}

func TestSeaweedFS(t *testing.T) {
	testhost.Slow(t)
	testhost.NeedsRoot(t)
	if _, err := exec.LookPath("weed"); err != nil {
		t.Skip("SeaweedFS is not installed; .ci/setup installs it if the host has micromamba")
	}
	if !inOwnNetwork(t) {
		return
	}
	config := startSeaweedFS(t)
	var faults *atomic.Int32
	config.Endpoint, faults = startFaultProxy(t)
	b, err := bucket.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()

	large := bytes.Repeat([]byte("0123456789abcde"), 35<<20/15)
	if err := upload(t, b, "large", large); err != nil {
		t.Fatal(err)
	}
	if got, err := download(t, b, "large"); err != nil || !bytes.Equal(got, large) || faults.Load() != 2 {
		t.Errorf("downloaded %d of %d bytes after %d faults: %v, want all bytes after 2 faults", len(got), len(large), faults.Load(), err)
	}

	want := []string{"many/100%.txt", "many/a b.txt", "many/grün.txt", "many/it's", "many/libstdc++.so"}
	for i := range 1000 { // a page ends with such a name, and SeaweedFS uses it as the token
		want = append(want, fmt.Sprintf("many/r&d-%04d", i))
	}
	for _, name := range want {
		if err := upload(t, b, name, []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	if top, err := b.Objects(t.Context(), ""); err != nil || slices.ContainsFunc(top, func(o bucket.Object) bool { return strings.Contains(o.Name, "/") }) {
		t.Errorf("the top directory has %d objects, %v; want none from below it", len(top), err)
	}
	if got, err := b.Names(t.Context(), "many/"); err != nil || !slices.Equal(got, want) {
		t.Errorf("listed %d of %d names, first %q: %v", len(got), len(want), got[:min(len(got), 6)], err)
	}
	if status, err := signedRequest(http.MethodGet, "/shop/many/libstdc++.so", http.Header{"Accept": {"*/*"}, "Accept-Language": {"en"}}); status != http.StatusOK {
		t.Errorf("a request with custom headers: status %d, %v; want 200", status, err)
	}
	if err := b.Remove(t.Context(), "large"); err != nil {
		t.Error(err)
	}
	if _, err := download(t, b, "large"); err == nil || !strings.Contains(err.Error(), "not found") {
		t.Errorf("download a removed object: %v, want not found", err)
	}
}

//go:build unix

package docker

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// If the engine is upgraded or downgraded while the agent runs, the driver uses its new API
// version.
func TestEngineVersionChangeRenegotiates(t *testing.T) {
	dir, err := os.MkdirTemp("", "fake") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	listener, err := net.Listen("unix", filepath.Join(dir, "sock"))
	if err != nil {
		t.Fatal(err)
	}
	var version atomic.Pointer[string]
	engine := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		apiVersion := *version.Load()
		w.Header().Set("Api-Version", apiVersion)
		asked, verb, _ := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v"), "/")
		switch {
		case strings.HasSuffix(req.URL.Path, "/_ping"):
		case asked != apiVersion:
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"message":"client version %s is too old. Minimum supported API version is %s, please upgrade your client to a newer version"}`, asked, apiVersion)
		case verb == "info":
			fmt.Fprintf(w, `{"ServerVersion":"speaks %s"}`, apiVersion)
		default:
			http.Error(w, `{"message":"no such thing"}`, http.StatusNotFound)
		}
	})}}
	engine.Start()
	defer engine.Close()
	d := newTestDriver(t, Config{Options: testOptions("unix://" + listener.Addr().String()), Dir: t.TempDir(), CallTimeout: testTimeout})
	for _, apiVersion := range []string{"1.44", "1.46", "1.43"} {
		version.Store(&apiVersion)
		if state := d.Fingerprint(t.Context()); !state.Healthy || state.Attributes["driver.docker.version"] != "speaks "+apiVersion {
			t.Errorf("engine with API %s: state = %+v, want healthy", apiVersion, state)
		}
	}
}

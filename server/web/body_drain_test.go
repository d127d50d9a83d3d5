package web

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// endlessReader is a body that never ends.
type endlessReader struct{}

func (endlessReader) Read(p []byte) (int, error) { return len(p), nil }

// TestStreamingUploadReceivesError fails the upload at once or midway, directly or through another
// agent.
func TestStreamingUploadReceivesError(t *testing.T) {
	const why = `volume "data" is in use: stop the job first`
	listen := func(handler http.Handler) *url.URL {
		server := httptest.NewUnstartedServer(nil)
		server.Config = HTTPServer(t.Context(), handler, slog.New(slog.DiscardHandler))
		server.Start()
		t.Cleanup(server.Close)
		return &url.URL{Scheme: "http", Host: server.Listener.Addr().String()}
	}
	for _, taken := range []int64{0, 1 << 20} {
		w := newTestAPI(t)
		w.populate()
		id := cluster.ID{7}
		w.apply(&state.UpsertVolume{At: 1, Volume: &cluster.Volume{ID: id, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumeReady}})
		w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.CopyN(io.Discard, r.Body, taken)
			WriteError(w, cluster.Errorf(cluster.CodeRejected, "%s", why))
		})
		own := listen(w.handler)
		for way, at := range map[string]*url.URL{"its own agent": own, "another": listen(httputil.NewSingleHostReverseProxy(own))} {
			client, err := api.New(api.Config{Address: at.String()})
			if err != nil {
				t.Fatal(err)
			}
			if err := client.FillVolume(t.Context(), id, endlessReader{}, true); cluster.CodeOf(err) != cluster.CodeRejected || err.Error() != why {
				t.Errorf("after %d bytes, via %s: %v; want the rejection %q", taken, way, err, why)
			}
			if got, err := sendAllFirst(at.Host, api.VolumeDataWrite.URL(id.String())); got != why {
				t.Errorf("after %d bytes, via %s, reading only after sending: %q, %v; want %q", taken, way, got, err, why)
			}
		}
	}
}

// sendAllFirst sends more than the connection can buffer before it reads the response.
func sendAllFirst(address, path string) (string, error) {
	const size = 32 << 20
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	head := fmt.Sprintf("PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", path, address, size)
	if _, err := io.Copy(conn, io.MultiReader(strings.NewReader(head), io.LimitReader(endlessReader{}, size))); err != nil {
		return "", err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

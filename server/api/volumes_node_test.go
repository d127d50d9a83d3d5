package api

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// earlyResponseTransport responds before it has sent the body.
type earlyResponseTransport struct{ unsent io.Reader }

func (e *earlyResponseTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	e.unsent = r.Body
	return &http.Response{StatusCode: http.StatusBadRequest, Body: io.NopCloser(strings.NewReader("in use"))}, nil
}

// TestRejectedUploadStopsReadingBody guards against reading a decoder that the caller has closed,
// which would crash.
func TestRejectedUploadStopsReadingBody(t *testing.T) {
	transport := &earlyResponseTransport{}
	client, err := New(Config{HTTP: &http.Client{Transport: transport}})
	if err != nil {
		t.Fatal(err)
	}
	if err := client.FillVolume(t.Context(), cluster.ID{1}, strings.NewReader("backup"), true); err == nil || err.Error() != "in use" {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(transport.unsent); len(text) > 0 || err == nil {
		t.Errorf("read after the rejection = %q, %v; want no data and an error", text, err)
	}
}

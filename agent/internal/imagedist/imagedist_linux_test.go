package imagedist

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/link"
)

// cancelableTransport responds with a body that fails once the request is canceled.
type cancelableTransport struct{}

func (cancelableTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Request: r, Body: io.NopCloser(&cancelableBody{r, strings.NewReader("layer")})}, nil
}

type cancelableBody struct {
	*http.Request
	text *strings.Reader
}

func (c *cancelableBody) Read(b []byte) (int, error) {
	if err := c.Context().Err(); err != nil {
		return 0, err
	}
	return c.text.Read(b[:1])
}

// A receiver whose disk is busy for a minute does not make the sender count as idle.
func TestSlowReaderDoesNotTriggerIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &blobReader{ctx: t.Context(), distributor: &Distributor{http: &http.Client{Transport: cancelableTransport{}}}, image: &cluster.PushedImage{}, remaining: []cluster.ID{{1}}}
		if err := r.failOver(nil); err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		var got strings.Builder
		for range "layer" {
			time.Sleep(3 * blobIdleTimeout)
			if _, err := io.CopyN(&got, r, 1); err != nil {
				t.Fatal(err)
			}
		}
		if got.String() != "layer" {
			t.Errorf("got %q, want \"layer\"", got.String())
		}
	})
}

// mixedArchTransport simulates nodes of several architectures. The one that matches this host
// responds last.
type mixedArchTransport struct{ nativeHost string }

func (m mixedArchTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	config := `{"architecture":"another"}`
	if r.URL.Host == m.nativeHost {
		time.Sleep(queryTimeout / 2)
		config = `{"architecture":"` + runtime.GOARCH + `"}`
	}
	text, err := json.Marshal(imageQueryResult{Image: &image.Shared{Config: []byte(config)}})
	return &http.Response{StatusCode: http.StatusOK, Request: r, Body: io.NopCloser(bytes.NewReader(text))}, err
}

func TestLookSelectsImageForHostArchitecture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := make([]cluster.Member, 3)
		for i := range all {
			all[i].Node, all[i].Client, all[i].State = cluster.ID{byte(i + 1)}, true, cluster.MemberAlive
		}
		own, err := url.Parse(link.URL(all[0].Node))
		if err != nil {
			t.Fatal(err)
		}
		p := &Distributor{http: &http.Client{Transport: mixedArchTransport{own.Host}}, members: func() []cluster.Member { return all }}
		p.depot.Store(&image.BlobStore{})
		if found := p.Look(t.Context(), "registry.example/app:1", nil).Image; found == nil || !strings.Contains(string(found.Config), runtime.GOARCH) {
			t.Errorf("got %+v, want an image for %s", found, runtime.GOARCH)
		}
	})
}

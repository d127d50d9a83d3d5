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

// givingUp is a node that answers with a body which breaks when the one who asked gives up.
type givingUp struct{}

func (givingUp) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Request: r, Body: io.NopCloser(&unlessGone{r, strings.NewReader("layer")})}, nil
}

type unlessGone struct {
	*http.Request
	text *strings.Reader
}

func (u *unlessGone) Read(b []byte) (int, error) {
	if err := u.Context().Err(); err != nil {
		return 0, err
	}
	return u.text.Read(b[:1])
}

// TestPartsWaitForWhoReadsThem: a disk that is busy for a minute is no silence of the node that sends.
func TestPartsWaitForWhoReadsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &partReader{ctx: t.Context(), from: &Distributor{http: &http.Client{Transport: givingUp{}}}, of: &cluster.PushedImage{}, left: []cluster.ID{{1}}}
		if err := r.next(nil); err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		var got strings.Builder
		for range "layer" {
			time.Sleep(3 * partSilence)
			if _, err := io.CopyN(&got, r, 1); err != nil {
				t.Fatal(err)
			}
		}
		if got.String() != "layer" {
			t.Errorf("%q", got.String())
		}
	})
}

// mixed are nodes for several processors, and the one for this node's answers last.
type mixed struct{ own string }

func (m mixed) RoundTrip(r *http.Request) (*http.Response, error) {
	about := `{"architecture":"another"}`
	if r.URL.Host == m.own {
		time.Sleep(lookPatience / 2)
		about = `{"architecture":"` + runtime.GOARCH + `"}`
	}
	text, err := json.Marshal(lookedAt{Image: &image.Shared{Config: []byte(about)}})
	return &http.Response{StatusCode: http.StatusOK, Request: r, Body: io.NopCloser(bytes.NewReader(text))}, err
}

func TestALookFindsWhatRunsHere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := make([]cluster.Member, 3)
		for i := range all {
			all[i].Node, all[i].Client, all[i].State = cluster.ID{byte(i + 1)}, true, cluster.MemberAlive
		}
		own, err := url.Parse(link.URL(all[0].Node))
		if err != nil {
			t.Fatal(err)
		}
		p := &Distributor{http: &http.Client{Transport: mixed{own.Host}}, others: func() []cluster.Member { return all }}
		p.depot.Store(&image.Depot{})
		if found := p.Look(t.Context(), "registry.example/app:1", nil).Image; found == nil || !strings.Contains(string(found.Config), runtime.GOARCH) {
			t.Errorf("%+v", found)
		}
	})
}

package serverclient

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestDiskIsRequestedWithHolesAndHardLinks(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.URL.Query().Get("exact"))
	}))
	defer node.Close()
	client, err := api.New(api.Config{Address: node.URL})
	if err != nil {
		t.Fatal(err)
	}
	body, err := New(Config{API: client}).Heritage(t.Context(), cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if got, err := io.ReadAll(body); string(got) != "true" {
		t.Errorf("exact = %q, %v; want true", got, err)
	}
}

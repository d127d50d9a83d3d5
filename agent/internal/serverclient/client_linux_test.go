package serverclient

import (
	"encoding/json"
	"errors"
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

func TestRegistrationsAndReportsAreNumbered(t *testing.T) {
	orders := make(chan api.RequestOrder, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Order api.RequestOrder }
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			t.Error(err)
		}
		orders <- body.Order
	}))
	defer server.Close()
	client, err := api.New(api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	c := New(Config{API: client})
	if err := errors.Join(c.Register(t.Context(), &cluster.Node{}), c.Report(t.Context(), cluster.ID{}, nil)); err != nil {
		t.Fatal(err)
	}
	if first, second := <-orders, <-orders; first.Process == "" || second.Process != first.Process || second.Number <= first.Number {
		t.Errorf("orders = %+v and %+v, want rising numbers of one process", first, second)
	}
}

package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestAllowanceThroughAnOldServerSaysToUpgrade(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) }))
	defer server.Close()
	client, err := New(Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	_, allowErr := client.AllowOnNode(t.Context(), cluster.ID{1}, "default", []string{"privileged"})
	_, disallowErr := client.DisallowOnNode(t.Context(), cluster.ID{1}, "default", nil)
	for _, err := range []error{allowErr, disallowErr} {
		if err == nil || !strings.Contains(err.Error(), "cluster upgrade") {
			t.Errorf("error = %v, want one that says to upgrade", err)
		}
	}
}

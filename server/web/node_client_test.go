package web

import (
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestTruncatedNodeResponseIsAnError(t *testing.T) {
	reach := func(cluster.ID) (ForwardFunc, error) {
		return func(w http.ResponseWriter, _ *http.Request) error {
			w.WriteHeader(http.StatusOK)
			panic(http.ErrAbortHandler)
		}, nil
	}
	err := CallNode(t.Context(), cluster.ID{1}, cluster.ID{2}, reach, http.MethodPut, "/", nil, nil)
	if cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("got %v", err)
	}
}

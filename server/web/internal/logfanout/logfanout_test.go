package logfanout

import (
	"context"
	"errors"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logsearch"
)

// searchOf returns a search of nodes that send the response and then nothing. The job "secret" is denied.
func searchOf(response string, nodes ...*cluster.Node) Search {
	return Search{
		Nodes: nodes,
		Open: func(ctx context.Context, _ *cluster.Node) (io.ReadCloser, []logsearch.Gap, error) {
			silence, end := io.Pipe()
			context.AfterFunc(ctx, func() { end.CloseWithError(ctx.Err()) })
			return io.NopCloser(io.MultiReader(strings.NewReader(response), silence)), nil, nil
		},
		MayRead: func(job string, _ cluster.ID) bool { return job != "secret" },
		Check:   func() error { return nil },
	}
}

func TestGapsNameDownAndSilentNodesButNoDeniedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gaps = `{"Gap":{"Job":"secret","Message":"of secret"}}` + "\n" + `{"Gap":{"Job":"web","Message":"of web"}}` + "\n"
		response := httptest.NewRecorder()
		search := searchOf(gaps, &cluster.Node{Name: "a", Status: cluster.NodeStatusDown}, &cluster.Node{Name: "b"})
		if err := search.Run(t.Context(), logsearch.NewWriter(response)); err != nil {
			t.Fatal(err)
		}
		in := logsearch.NewReader(response.Body)
		_, err := in.Next()
		var got []string
		for _, gap := range in.Gaps {
			got = append(got, gap.Message)
		}
		want := []string{"node a is down, so its logs are missing", "of web", "node b did not respond completely, so its logs are missing"}
		if err != io.EOF || !slices.Equal(got, want) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}

func TestFailedCheckEndsSearchIncomplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		revoked, response, search := errors.New("revoked"), httptest.NewRecorder(), searchOf("", &cluster.Node{})
		search.Check = func() error { return revoked }
		if err := search.Run(t.Context(), logsearch.NewWriter(response)); !errors.Is(err, revoked) || strings.Contains(response.Body.String(), "End") {
			t.Errorf("got %v and %q, want the check's error and no end", err, response.Body)
		}
	})
}

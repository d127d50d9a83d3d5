package operatorcmd

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func TestJoinTokenCountsInTheSingular(t *testing.T) {
	s := clitest.NewSession(t, JoinToken)
	s.Fake.Handlers[api.JoinTokenMake] = func(string, url.Values, []byte) (any, error) {
		return api.JoinToken{Token: "secret", Role: "client", Uses: 1, Rotated: 1}, nil
	}
	out, _ := s.Run("join-token", "-rotate", "-uses", "1", "client")
	if !strings.Contains(out, "Revoked 1 earlier token\n") || !strings.Contains(out, "for 1 node with") {
		t.Errorf("got:\n%s", out)
	}
}

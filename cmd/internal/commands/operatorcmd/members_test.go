package operatorcmd

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// A registered node is found by its ID prefix even if a restored snapshot lacks its membership.
func TestMemberRemoveFindsRegisteredNonMember(t *testing.T) {
	s := clitest.NewSession(t, Command)
	removed := ""
	s.Fake.Handlers[api.TrustedList] = func(string, url.Values, []byte) (any, error) { return []api.Trusted{}, nil }
	s.Fake.Handlers[api.TrustedRemove] = func(id string, _ url.Values, _ []byte) (any, error) { removed = id; return nil, nil }
	id := s.Fake.Nodes[1].ID
	for _, input := range []string{id.Short(), s.Fake.Nodes[1].Name} {
		removed = ""
		if out, status := s.Run("operator", "member", "remove", input); status != exitcode.OK || removed != id.String() || !strings.Contains(out, "no longer trusted") {
			t.Errorf("%s: status %d, removed %q\n%s\nwant status 0 and %s removed", input, status, removed, out, id)
		}
	}
}

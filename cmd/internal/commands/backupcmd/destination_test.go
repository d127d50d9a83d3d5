package backupcmd

import (
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func TestDestinationAddPrintsEachWarningOnce(t *testing.T) {
	s := clitest.NewSession(t, Command)
	s.Fake.Handlers[api.DestinationWrite] = func(string, url.Values, []byte) (any, error) {
		return []api.DestinationResult{{Node: "a", Warning: "a local disk"}, {Node: "b", Error: "no such directory"}, {Node: "c", Warning: "the volumes' disk"},
			{Node: "d", Warning: "a local disk"}, {Node: "e", Error: "no such directory"}, {Node: "f"}}, nil
	}
	const want = "Warning: backups will fail on nodes b, e: no such directory\n" +
		"Warning: nodes a, d: a local disk\nWarning: node c: the volumes' disk\nTested and stored"
	if got, _ := s.Run("backup", "destination", "add", "nas", "/mnt/backup"); !strings.HasPrefix(got, want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

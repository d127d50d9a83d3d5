package operatorcmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

// The passphrase is checked only if the snapshot has one, because the environment may hold one for
// other snapshots. locked.snap uses "correct horse".
func TestSnapshotInspectVerifiesPassphrase(t *testing.T) {
	for _, c := range []struct {
		file, given, want string
		status            int
	}{
		{"open.snap", "", "saved without a passphrase", 0},
		{"open.snap", "correct horse", "saved without a passphrase", 0},
		{"locked.snap", "", "with its passphrase", 0},
		{"locked.snap", "correct horse", "yes, with this passphrase", 0},
		{"locked.snap", "battery staple", "the passphrase is wrong", 1},
	} {
		s := clitest.NewSession(t, Command)
		s.Env[cli.EnvPassphrase] = c.given
		if out, status := s.Run("operator", "snapshot", "inspect", "testdata/backups/"+c.file); status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("%s, inspected with %q: status %d, %s; want %d, %q", c.file, c.given, status, out, c.status, c.want)
		}
	}
}

func TestSnapshotSaveWarnsOfWhiteSpaceInPassphrase(t *testing.T) {
	for passphrase, warned := range map[string]bool{"correct horse": false, "correct horse ": true} {
		s := clitest.NewSession(t, Command)
		s.Env[cli.EnvPassphrase] = passphrase
		if out, _ := s.Run("operator", "snapshot", "save", t.TempDir()+"/a.snap"); strings.Contains(out, "white space") != warned {
			t.Errorf("%q: %s, want warning = %v", passphrase, out, warned)
		}
	}
}

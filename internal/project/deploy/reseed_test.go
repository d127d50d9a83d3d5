package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

func TestReseedOnAnOldNodeNamesTheModesThatItCannotSet(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		f.must(os.Chmod(filepath.Join(f.dir, "state/rows"), 0o400))
		r := f.newRun()
		r.connection.oldServers = true
		if f.questions(r, project.Request{Reseed: true}); !strings.Contains(r.warnings(), "old owners and modes (rows)") {
			t.Errorf("warnings:\n%s", r.warnings())
		}
	})
}

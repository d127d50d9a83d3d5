package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestPatterns runs testdata/patterns/*.txt: typical jobs for persistent data and task lifecycles.
// The scripts have the commands of TestScripts, and share one agent with the host volumes below.
func TestPatterns(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	var config strings.Builder
	config.WriteString("client {\n")
	for _, volume := range []string{"world", "shard[0]", "shard[1]"} {
		dir := filepath.Join(w.dir, volume)
		fmt.Fprintf(&config, "  host_volume %q {\n    path = %q\n  }\n", volume, dir)
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	films := filepath.Join(w.dir, "films")
	fmt.Fprintf(&config, "  host_volume \"films\" {\n    path      = %q\n    read_only = true\n  }\n}\n", films)
	err := errors.Join(os.Mkdir(films, 0o755), os.WriteFile(filepath.Join(films, "one.txt"), []byte("a film\n"), 0o644),
		os.WriteFile(filepath.Join(w.dir, "one.hcl"), []byte(config.String()), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	runScriptsOnOneAgent(t, w, "testdata/patterns")
}

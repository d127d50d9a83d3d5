package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDowngradeIsRefusedOnlyIfStateIsUnreadable(t *testing.T) {
	for _, c := range []struct {
		version, commands string // of the new binary
		needed            int
		refused           bool
	}{
		{`0.5.0\nRevision abc\nState format 14\nDrivers script`, "kube", 14, false},
		{`0.1.0\nState format 15`, "kube", 14, false}, // a custom build
		{`9.0.0\nState format 14`, "kube", 15, true},
		{"0.4.0-dev+d58c128", "kube|compose|volume", 13, false},
		{"0.4.0-dev+d58c128", "kube|compose|volume", 14, true},
		{"0.2.0", "kube|compose|volume", 13, false}, // a custom build of 0.4.0
		{"2.0.0", "compose|volume", 13, true},       // a custom build of 0.3.0
		{"0.3.0", "compose|volume", 12, false},
		{"42872b1", "volume", 10, true},
		{"42872b1", "volume", 9, false},
		{"8048afd", "job", 4, true},
		{"8048afd", "job", 0, false}, // on a client
	} {
		path := filepath.Join(t.TempDir(), "cluster")
		script := fmt.Sprintf("#!/bin/sh\ncase $1 in\nversion) printf 'Cluster v%s\\n' ;;\n%s) ;;\n*) exit 1 ;;\nesac\n", c.version, c.commands)
		if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		binary, err := checkBinary(t.Context(), path, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = New(Config{Version: "0.5.0", StateFormat: func() int { return c.needed }}).checkDowngrade(t.Context(), binary)
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "cannot read this cluster's state") {
			t.Errorf("%s with state format %d: error = %v, want refused = %t", c.version, c.needed, err, c.refused)
		}
	}
}

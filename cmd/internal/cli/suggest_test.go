package cli

import (
	"strings"
	"testing"
)

func TestClosestMatch(t *testing.T) {
	words := []string{"start", "status", "stop", "run", "inspect", "eval", "agent", "node", "server", "job", "alloc", "deployment", "fmt"}
	for input, want := range map[string]string{"stauts": "status", "stp": "stop", "rn": "run", "xyz": "", "": "", "inspct": "inspect", strings.Repeat("s", 1000): "", "rnu": "run", "var": "", "acl": "", "volume": "", "fs": "", "monitor": ""} {
		if got := ClosestMatch(input, words); got != want {
			t.Errorf("closestMatch(%q) is %q, want %q", input, got, want)
		}
	}
}

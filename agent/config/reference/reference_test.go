package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestPageIsCurrent checks that `go generate ./agent/config` would change nothing, and that every
// setting has a description.
func TestPageIsCurrent(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	want, err := generate(root)
	if err != nil {
		t.Fatal(err)
	}
	have, err := os.ReadFile(filepath.Join(root, outputPath))
	if err != nil || string(have) != string(want) {
		t.Errorf("%s is not what the types say (%v): run go generate ./agent/config", outputPath, err)
	}
	for line := range strings.Lines(string(want)) {
		if strings.HasPrefix(line, "| `") && strings.HasSuffix(strings.TrimSpace(line), "|  |") {
			t.Errorf("no meaning: %s", line)
		}
	}
}

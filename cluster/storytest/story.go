// Package storytest holds stories to what comes of them: files in which people read what happens, and tests compare.
package storytest

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "update the story files with the actual output; review the diff before committing")

// Play tells each of the files in a folder that end in .txt, and fails where something else came of it than stands there. tell returns the whole text anew.
func Play(t *testing.T, dir string, run func(t *testing.T, text string) string) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no stories: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := run(t, string(want))
			if got == string(want) {
				return
			}
			if *rewrite {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			wantLines, gotLines := strings.Split(string(want), "\n"), strings.Split(got, "\n")
			for i := range min(len(wantLines), len(gotLines)) {
				if wantLines[i] != gotLines[i] {
					t.Fatalf("line %d:\n got %s\nwant %s\nall:\n%s", i+1, gotLines[i], wantLines[i], got)
				}
			}
			t.Fatalf("length differs; full output:\n%s", got)
		})
	}
}

// Package storytest runs golden-file scenario tests: readable files that hold both commands and
// their expected output.
package storytest

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "update the story files with the actual output; review the diff before committing")

// Play runs each .txt file in dir, and fails if the result differs from the file. run returns the
// whole text with the actual output.
func Play(t *testing.T, dir string, run func(t *testing.T, text string) string) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenario files: %v", err)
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

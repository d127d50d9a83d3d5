package allocfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestEndLogLine(t *testing.T) {
	for text, want := range map[string]string{"one\ntwo": "two\n", "one\ntwo\n": "two\n"} {
		tree := writeRotatedLog(t, text, 4)
		if err := errors.Join(EndLogLine(tree, "web", "stdout"), EndLogLine(tree, "web", "stderr")); err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(filepath.Join(string(tree), logsDir, "web.stdout.1")); string(got) != want {
			t.Errorf("after %q, the last file has %q, want %q", text, got, want)
		}
	}
	if err := EndLogLine(Tree(t.TempDir()), "web", "stdout"); err != nil {
		t.Errorf("without logs: %v", err)
	}
}

func TestEndLogLineWritesThroughNoLink(t *testing.T) {
	tree := writeRotatedLog(t, "one\n", 4)
	other := filepath.Join(string(tree), logsDir, "other")
	if err := errors.Join(os.WriteFile(other, []byte("data"), 0o600), os.Symlink("other", filepath.Join(string(tree), logsDir, "web.stdout.1"))); err != nil {
		t.Fatal(err)
	}
	err := EndLogLine(tree, "web", "stdout")
	if got, _ := os.ReadFile(other); err != nil || string(got) != "data" {
		t.Errorf("the link's target has %q (%v), want it unchanged", got, err)
	}
}

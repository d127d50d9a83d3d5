package allocfs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLastOutputSpansFilesAndEndsWithStderr(t *testing.T) {
	dir := t.TempDir()
	if got := Dir(dir).ReadLastOutput("app"); got != "" {
		t.Errorf("without logs, got %q", got)
	}
	if err := os.MkdirAll(filepath.Join(dir, logsDir), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"app.stdout.0": strings.Repeat("x", maxMessage), "app.stdout.1": "out", "app.stderr.0": "err", "other.stderr.0": "other"} {
		if err := os.WriteFile(filepath.Join(dir, logsDir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got := Dir(dir).ReadLastOutput("app"); got != strings.Repeat("x", maxMessage-len("out"))+"out\nerr\n" {
		t.Errorf("got %d bytes that end in %q", len(got), got[max(0, len(got)-20):])
	}
}

package treecopy

import (
	"os"
	"path/filepath"
	"testing"
)

func TestVerifyNamesFindsMergedAndShortFiles(t *testing.T) {
	tree := func(files map[string]string) string {
		dir := t.TempDir()
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	original := tree(map[string]string{"README": "one", "readme": "two"})
	for _, c := range []struct {
		copied map[string]string
		ok     bool
	}{
		{map[string]string{"README": "one", "readme": "two"}, true},
		{map[string]string{"readme": "two"}, false},
		{map[string]string{"README": "one", "readme": ""}, false},
	} {
		if err := VerifyNames(t.Context(), original, tree(c.copied)); (err == nil) != c.ok {
			t.Errorf("copy %v: %v", c.copied, err)
		}
	}
}

package projectrun

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestLFSPointerIsFound(t *testing.T) {
	const pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 5\n"
	root := t.TempDir()
	err := os.CopyFS(root, fstest.MapFS{".gitattributes": {Data: []byte("*.bin filter=lfs -text\n")},
		"apps/shop/assets/model.bin": {Data: []byte(pointer)}, "apps/blog/compose.yaml": {Data: []byte("services: {}")}})
	if err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]string{"apps/shop": "apps/shop/assets/model.bin", "apps/blog": ""} {
		if got := (&sourceFiles{root: root, dir: dir}).findLFSPointer(); got != want {
			t.Errorf("in %s: got %q, want %q", dir, got, want)
		}
	}
}

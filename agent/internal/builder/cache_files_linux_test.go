package builder

import (
	"archive/tar"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// cacheEntries returns the paths of the entries of a kind.
func (n *testNode) cacheEntries(kind string) []string {
	all, err := filepath.Glob(filepath.Join(n.driver.cache.dir, "cache", "*", kind, "*"))
	n.check(err)
	return all
}

func TestLargeFileIsCachedOnlyInItsLayer(t *testing.T) {
	n := newTestNode(t)
	large := strings.Repeat("x", minMovedSize)
	n.write("large", large)
	wantSteps(t, "first build", n.mustBuild("FROM scratch\nCOPY large /a/\nCOPY large /b", testBuild{}), "rr", 1)
	if files := n.cacheEntries(filesDir); len(files) > 0 {
		t.Errorf("the cache has a second copy: %v", files)
	}
	other := n.mustBuild("FROM scratch\nCOPY large /c", testBuild{})
	if wantSteps(t, "another destination", other, "r", 0); n.files(other.image) != "map[/c:"+large+"]" {
		t.Errorf("got %.100s, want the content in /c", n.files(other.image))
	}
	for _, layer := range n.cacheEntries(layersDir) {
		n.check(os.RemoveAll(layer))
	}
	wantSteps(t, "without the layers", n.mustBuild("FROM scratch\nCOPY large /d", testBuild{}), "r", 1)
}

func TestFileThatItsStepReplacesIsNotReadFromTheLayer(t *testing.T) {
	for name, step := range map[string]string{"by a file": "COPY large small/large /", "by an archive": "ADD large archive.tgz /"} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			large := strings.Repeat("x", minMovedSize)
			n.write("large", large)
			n.write("small/large", "small")
			n.write("archive.tgz", archiveOf(t, tar.Header{Name: "large", Size: 3}))
			n.mustBuild("FROM scratch\n"+step, testBuild{})
			if got := n.files(n.mustBuild("FROM scratch\nCOPY large /copy", testBuild{}).image); got != "map[/copy:"+large+"]" {
				t.Errorf("got %.100q, want the large file", got)
			}
		})
	}
}

func TestFileOfAnotherRunningBuildIsNotMoved(t *testing.T) {
	n := newTestNode(t)
	large := strings.Repeat("x", minMovedSize)
	n.check(os.MkdirAll(n.driver.cache.dir, 0o700))
	other, err := n.driver.cache.open("default")
	n.check(err)
	defer other.close()
	_, _, err = other.addFile(t.TempDir(), strings.NewReader(large))
	n.check(err)
	n.write("large", large)
	if wantSteps(t, "build", n.mustBuild("FROM scratch\nCOPY large /", testBuild{}), "r", 0); len(n.cacheEntries(filesDir)) != 1 {
		t.Error("the file was removed")
	}
}

func TestPruneRemovesALayerFromWhichOnlyFilesWereRead(t *testing.T) {
	n := newTestNode(t)
	n.write("large", strings.Repeat("x", minMovedSize))
	build := func(edit string) outcome {
		n.write("small", edit)
		return n.mustBuild("FROM scratch\nCOPY . /app", testBuild{})
	}
	n.register(build("first"))
	if n.prune(false, n.register(build("second"))); len(n.cacheEntries(layersDir)) != 1 {
		t.Errorf("layers = %v, want only that of the current image", n.cacheEntries(layersDir))
	}
	wantSteps(t, "after pruning", build("third"), "r", 1)
}

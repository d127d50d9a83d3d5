package buildcontext

import (
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// writeTree creates files in a new directory. "a -> b" is a symbolic link, and a file contains its
// name. Beside the directory is the file "outside".
func writeTree(t testing.TB, entries ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "context")
	for _, entry := range append(entries, "../outside") {
		name, target, isLink := strings.Cut(entry, " -> ")
		host := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(host), 0o755)
		if err == nil && isLink {
			err = os.Symlink(strings.ReplaceAll(target, "PARENT", filepath.Dir(dir)), host)
		} else if err == nil {
			err = os.WriteFile(host, []byte(path.Base(name)), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func openTree(t testing.TB, dir, ignore string, digests *DigestCache) *Tree {
	t.Helper()
	tree, err := OpenContext(dir, strings.NewReader(ignore), digests)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tree.Close() })
	return tree
}

// listing shows each match as its name and a colon, followed by its entries; or else the error.
func listing(t *testing.T, tree *Tree, q Query) string {
	files, err := tree.Select(t.Context(), q)
	if err != nil {
		return err.Error()
	}
	var words []string
	for _, f := range files {
		switch {
		case f.Path == ".":
			words = append(words, f.Name+":")
		case f.Link != "":
			words = append(words, f.Path+"@")
		default:
			words = append(words, f.Path)
		}
	}
	return strings.Join(words, " ")
}

func TestSelect(t *testing.T) {
	dir := writeTree(t, "a.go", "b.go", "b.txt", "[x]", "src/c.go", "src/deep/d.go", "src/deep/e.md", "src/link -> ../a.go", "alias -> /src", "loop -> loop")
	for _, test := range []struct {
		ignore string
		query  Query
		want   string
	}{
		{"", Query{Path: "src"}, "src: c.go deep deep/d.go deep/e.md link@"},
		{"", Query{Path: "*.go"}, "a.go: b.go:"},
		{"", Query{Path: "*/*/*.md"}, "e.md:"},
		{"", Query{Path: "*.rs"}, ""},
		{"", Query{Path: "src/*.rs"}, ""},
		{"", Query{Path: "target/*.jar"}, `"target" does not exist in the build context`},
		{"", Query{Path: "a.go/*"}, `"a.go" is not a directory`},
		{"src", Query{Path: "src/*.go"}, `"src" is excluded by .dockerignore`},
		{"src\n!**/none", Query{Path: "src/*.go"}, `"src" is excluded by .dockerignore`},
		{"src\n!src/c.go", Query{Path: "src/*.rs"}, ""},
		{"", Query{Path: "[x]", Literal: true}, "[x]:"},
		{"", Query{Path: "alias/deep"}, "deep: d.go e.md"},
		{"", Query{Path: "src/link"}, "link:"},
		{"", Query{Path: "src", Exclude: []string{"**/*.go", "link"}}, "src: deep deep/e.md"},
		{"", Query{Path: "src/**/d.go", Parents: true}, "/: src src/deep src/deep/d.go"},
		{"", Query{Path: "src/./deep/e.md", Parents: true}, "src: deep deep/e.md"},
		{"", Query{Path: "src/none", Parents: true}, `"src/none" does not exist in the build context`},
		{"", Query{Path: "a.go/x"}, `"a.go/x" does not exist in the build context`},
		{"", Query{Path: "loop"}, `resolve "/loop": too many levels of symbolic links`},
		{"\ufeff# comment\r\nb.*\r\n", Query{Path: "*.go"}, "a.go:"},
		{"b.*", Query{Path: "b.go"}, `"b.go" is excluded by .dockerignore`},
		{"a.go", Query{Path: "src/link"}, `"src/link" is excluded by .dockerignore`},
		{"src", Query{Path: "alias/c.go"}, `"alias/c.go" is excluded by .dockerignore`},
		{"*\n!src/deep/*.md", Query{Path: "."}, "/: src src/deep src/deep/e.md"},
		{"*\n!**/none", Query{Path: "."}, "/:"},
		{"*\n!**/none", Query{Path: "src"}, `"src" is excluded by .dockerignore`},
	} {
		if got := listing(t, openTree(t, dir, test.ignore, nil), test.query); got != test.want {
			t.Errorf("%+v with ignore %q:\ngot  %s\nwant %s", test.query, test.ignore, got, test.want)
		}
	}
}

var escapeLinks = []string{"up -> ..", "relative -> ../outside", "absolute -> PARENT/outside", "parent -> PARENT", "dir/deep -> ../../../outside", "dir/file"}

func TestNothingOutsideTheContextIsSelected(t *testing.T) {
	tree := openTree(t, writeTree(t, escapeLinks...), "", nil)
	for source, want := range map[string]string{
		"../outside":        "is outside the build context",
		"dir/../../outside": "is outside the build context",
		"/../outside":       "does not exist in the build context",
		"up/outside":        "does not exist in the build context",
		"parent/*":          "which is not in the build context",
		"parent/outside":    "does not exist in the build context",
		"relative":          "which is not in the build context",
		"absolute":          "which is not in the build context",
		"dir/deep":          "which is not in the build context",
		"abs*":              "which is not in the build context",
	} {
		if got := listing(t, tree, Query{Path: source}); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
	for _, source := range []string{"up/out*", "../out*", "*/outside"} {
		if got := listing(t, tree, Query{Path: source}); got != "" {
			t.Errorf("%s: got %s, want no match", source, got)
		}
	}
}

func TestFileThatBecameALinkIsNotRead(t *testing.T) {
	dir := writeTree(t, "file")
	tree := openTree(t, dir, "", nil)
	files, err := tree.Select(t.Context(), Query{Path: "file"})
	if err == nil {
		err = os.Remove(filepath.Join(dir, "file"))
	}
	if err == nil {
		err = os.Symlink("../outside", filepath.Join(dir, "file"))
	}
	if err != nil {
		t.Fatal(err)
	}
	if file, err := tree.Open(files[0]); err == nil {
		file.Close()
		t.Error("the file outside the context was opened")
	}
}

func TestInvalidIgnorePatternIsNamed(t *testing.T) {
	if _, err := OpenContext(t.TempDir(), strings.NewReader("ok\n[unclosed\n"), nil); err == nil || !strings.Contains(err.Error(), `pattern "[unclosed"`) {
		t.Errorf("got %v, want an error that names the pattern", err)
	}
}

func TestDigestCacheIsUsedUntilTheFileChanges(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("change times are read only on Linux")
	}
	dir, cacheFile := t.TempDir(), filepath.Join(t.TempDir(), "new", "digests")
	file, err := os.Create(filepath.Join(dir, "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	changedAt := func() time.Time {
		info, err := file.Stat()
		if err != nil {
			t.Fatal(err)
		}
		changed, _ := changeTime(info)
		return changed
	}
	write := func(content string) time.Time { // keeps the size and the modification time
		_, err := file.WriteAt([]byte(content), 0)
		changed := changedAt()
		if err != nil || os.Chtimes(file.Name(), time.Time{}, time.Unix(1e9, 0)) != nil {
			t.Fatalf("cannot rewrite the file: %v", err)
		}
		return changed
	}
	digestAt := func(now time.Time) (digest string, stored bool) {
		cache := LoadDigestCache(cacheFile)
		cache.now = func() time.Time { return now }
		cache.trackNextWrite = func(*os.File) bool { return true } // on any file system
		files, err := openTree(t, dir, "", cache).Select(t.Context(), Query{Path: "file"})
		if err == nil {
			err = cache.Save()
		}
		if err != nil {
			t.Fatal(err)
		}
		return files[0].Digest, cache.changed
	}
	if _, stored := digestAt(write("a")); stored {
		t.Error("the digest of a file that was just written was cached")
	}
	written := changedAt()
	later := written.Add(time.Hour)
	first, stored := digestAt(later)
	if second, storedAgain := digestAt(later); !stored || storedAgain || second != first {
		t.Error("an unchanged file was read again")
	}
	text, err := os.ReadFile(cacheFile)
	if err != nil {
		t.Fatal(err)
	}
	text[len(text)-10] ^= 1 // in the digest
	if err := os.WriteFile(cacheFile, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if second, storedAgain := digestAt(later); !storedAgain || second != first {
		t.Error("a damaged cache was used")
	}
	for write("b").Equal(written) { // file times are coarse
	}
	if second, _ := digestAt(later); second == first {
		t.Error("a file that was rewritten with the same size and time kept its digest")
	}
}

func FuzzSelect(f *testing.F) {
	dir := writeTree(f, escapeLinks...)
	f.Add("up/../*", "*\n!dir/**", false)
	f.Add("*/..", "", false)
	f.Add("\x00/*", "", false)
	f.Add("parent/./outside", "", true)
	f.Add("[a-z]*/\\*", "[", true)
	f.Fuzz(func(t *testing.T, source, ignore string, parents bool) {
		tree, err := OpenContext(dir, strings.NewReader(ignore), nil)
		if err != nil {
			return
		}
		defer tree.Close()
		files, _ := tree.Select(t.Context(), Query{Path: source, Parents: parents})
		for _, selected := range files {
			if !selected.Mode.IsRegular() {
				continue
			}
			file, err := tree.Open(selected)
			if err != nil {
				t.Fatal(err)
			}
			content, _ := io.ReadAll(file)
			if file.Close(); string(content) != "file" {
				t.Fatalf("%q selects a file with the content %q", source, content)
			}
		}
	})
}

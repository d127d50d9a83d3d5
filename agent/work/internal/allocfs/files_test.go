package allocfs

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// newTestTree creates an allocation directory with some files.
func newTestTree(t *testing.T) (Tree, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "alloc-dir")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := Dir(dir).Create("web", "", LayoutFor(nil, 0)); err != nil {
		t.Fatal(err)
	}
	writeFileIn(t, dir, "alloc/data/page.html", "<html><script>x</script>")
	writeFileIn(t, dir, "alloc/data/plain", "hello")
	writeFileIn(t, dir, "web/secrets/token", "secret")
	writeFileIn(t, dir, "web/private/key", "secret")
	writeFileIn(t, dir, "web/local/app.conf", "conf")
	writeFileIn(t, filepath.Dir(dir), "outside", "outside")
	for link, target := range map[string]string{
		"alloc/data/near": "plain", "alloc/data/across": "../../web/local/app.conf", "alloc/data/dir": "../../web/local",
		"alloc/data/up": "../../../outside", "alloc/data/abs": "/etc/passwd", "alloc/data/secret": "../../web/secrets/token",
		"alloc/data/secrets": "../../web/secrets", "alloc/data/loop": "loop", "web/local/private": "../private/key",
	} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	return Tree(dir), dir
}

func writeFileIn(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestPathsCannotEscapeOrReachSecrets(t *testing.T) {
	files, _ := newTestTree(t)
	for _, c := range []struct {
		path string
		want string // the content
		code cluster.Code
	}{
		{"alloc/data/plain", "hello", ""},
		{"/alloc/data/plain", "hello", ""},
		{"/alloc/../alloc//data/./plain", "hello", ""},
		{"../../alloc/data/plain", "hello", ""},
		{"alloc/data/near", "hello", ""},
		{"alloc/data/across", "conf", ""},
		{"alloc/data/dir/app.conf", "conf", ""},
		{"web/local/app.conf", "conf", ""},
		{"alloc/data/none", "", cluster.CodeNotFound},
		{"alloc/data/plain/below", "", cluster.CodeNotFound},
		{"../outside", "", cluster.CodeNotFound},
		{"alloc/data/up", "", cluster.CodeNotFound},
		{"alloc/data/abs", "", cluster.CodeForbidden},
		{"web/secrets/token", "", cluster.CodeForbidden},
		{"web/secrets", "", cluster.CodeForbidden},
		{"web/private/key", "", cluster.CodeForbidden},
		{"alloc/../web/secrets/token", "", cluster.CodeForbidden},
		{"alloc/data/secret", "", cluster.CodeForbidden},
		{"alloc/data/secrets/token", "", cluster.CodeForbidden},
		{"web/local/private", "", cluster.CodeForbidden},
		{"alloc/data/loop", "", cluster.CodeInvalid},
		{"alloc/data", "", cluster.CodeInvalid},
		{"/", "", cluster.CodeInvalid},
	} {
		file, _, err := files.Open(c.path)
		if code := cluster.CodeOf(err); code != c.code || (err != nil) != (c.code != "") {
			t.Errorf("%s: %v, want code %q", c.path, err, c.code)
			continue
		}
		if err == nil {
			got, _ := io.ReadAll(file)
			file.Close()
			if string(got) != c.want {
				t.Errorf("%s: %q, want %q", c.path, got, c.want)
			}
		}
	}
}

func FuzzPaths(f *testing.F) {
	for _, name := range []string{"alloc/data/plain", "../..", "/", "", "alloc/data/secret", "alloc/data/dir/../../secrets/token", "a\x00b"} {
		f.Add(name)
	}
	var files Tree
	f.Fuzz(func(t *testing.T, name string) {
		if _, err := os.Stat(string(files)); err != nil { // the directory was removed with the run that created it
			files, _ = newTestTree(t)
		}
		file, _, err := files.Open(name)
		if err != nil {
			return
		}
		defer file.Close()
		if got, _ := io.ReadAll(file); string(got) == "secret" || string(got) == "outside" {
			t.Errorf("path %q exposes %q", name, got)
		}
	})
}

package treecopy

import (
	"errors"
	"os"
	"testing"
)

func TestVerifyFindsDifferences(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"nothing": func(string) error { return nil },
		"content": func(dir string) error { return os.WriteFile(dir+"/file", []byte("dada"), 0) },
		"mode":    func(dir string) error { return os.Chmod(dir+"/file", 0o400) },
		"missing": func(dir string) error { return os.Remove(dir + "/file") },
		"link":    func(dir string) error { return errors.Join(os.Remove(dir+"/link"), os.Symlink("other", dir+"/link")) },
	} {
		fill := func(dir string) error {
			return errors.Join(os.WriteFile(dir+"/file", []byte("data"), 0o600), os.Symlink("file", dir+"/link"))
		}
		from, to := t.TempDir(), t.TempDir()
		if err := errors.Join(fill(from), fill(to), damage(to)); err != nil {
			t.Fatal(err)
		}
		if err := Verify(t.Context(), from, to); (err == nil) != (name == "nothing") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

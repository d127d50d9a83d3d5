package binaries

import (
	"debug/buildinfo"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestReadBuildInfo(t *testing.T) {
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	tool, err := exec.LookPath("go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{own, tool} {
		want, err := buildinfo.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		have, err := readBuildInfo(text)
		if err != nil {
			t.Fatal(path, err)
		}
		if have.Path != want.Path || !reflect.DeepEqual(have.Main, want.Main) || !reflect.DeepEqual(have.Deps, want.Deps) || !reflect.DeepEqual(have.Settings, want.Settings) {
			t.Errorf("build info of %s = %+v, want %+v", path, have, want)
		}
		if about, err := readBuildInfo(append([]byte("an archive"), text...)); err == nil {
			t.Errorf("an archive that contains %s was accepted as %s", path, about.Path)
		}
		for _, part := range [][]byte{nil, text[:100], []byte("MZ"), append([]byte("\x7fELF............"), "\xff Go buildinf:\x08\x02................\xff\xff"...)} {
			if _, err := readBuildInfo(part); err == nil {
				t.Errorf("%.60q was accepted as a binary", part)
			}
		}
	}
}

// A file that does not start like an executable is not read, however large it is.
func TestFindBinariesSkipsNonExecutables(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "disk.img")
	if err := errors.Join(os.WriteFile(disk, nil, 0o600), os.Truncate(disk, 1<<40)); err != nil {
		t.Fatal(err)
	}
	if _, err := Find(dir); err == nil || !strings.Contains(err.Error(), "contains no cluster binary") {
		t.Error(err)
	}
}

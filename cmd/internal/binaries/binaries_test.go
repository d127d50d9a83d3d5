package binaries

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/binary"
	"errors"
	"fmt"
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

func TestFindRequiresEachBinaryInTheChecksums(t *testing.T) {
	// The smallest file with build information: an executable's magic, and the header at offset 16.
	info := "0123456789abcdef" + "path\t" + ModulePath + "/cmd/cluster\nmod\t" + ModulePath + "\t(devel)\t\n" + "0123456789abcdef"
	content := binary.AppendUvarint([]byte("\x7fELF............\xff Go buildinf:..................\x00"), uint64(len(info)))
	content = append(content, info...)
	sum := fmt.Sprintf("%x", sha256.Sum256(content))
	for sums, want := range map[string]string{
		sum + "  agent\n": "",
		"\ufeff" + strings.ToUpper(sum) + " *agent\r\n": "",
		sum + "  ./agent":                     "",
		sum + "  other\n":                     "SHA256SUMS does not list it",
		"":                                    "SHA256SUMS does not list it",
		strings.Repeat("0", 64) + "  agent\n": "does not match SHA256SUMS",
	} {
		dir := t.TempDir()
		err := errors.Join(os.WriteFile(filepath.Join(dir, "agent"), content, 0o600), os.WriteFile(filepath.Join(dir, checksumsFile), []byte(sums), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Find(dir); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("checksums %q: got %v, want the error %q", sums, err, want)
		}
	}
}

func FuzzParseChecksums(f *testing.F) {
	f.Add("00ff  cluster\r\n\n0A *./other")
	f.Fuzz(func(t *testing.T, text string) {
		for name, sum := range parseChecksums(text) {
			if !strings.Contains(text, name) || strings.Contains(name, "\n") || strings.ContainsAny(sum, " \n") {
				t.Errorf("%q has the checksum %q for %q", text, sum, name)
			}
		}
	})
}

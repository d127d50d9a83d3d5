package shares

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// shareWith returns a directory with the files, each NAME=CONTENT or NAME/.
func shareWith(t *testing.T, files ...string) openShare {
	t.Helper()
	top := t.TempDir()
	for _, file := range files {
		name, content, regular := strings.Cut(file, "=")
		err := os.MkdirAll(filepath.Dir(top+"/"+name), 0o755)
		if err == nil && regular {
			err = os.WriteFile(filepath.Join(top, name), []byte(content), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.Open(top)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	return openShare{File: dir}
}

func TestDirectoryOperationsFollowTheMarker(t *testing.T) {
	own, foreign := "v/volume-id="+volumeID.String(), "v/volume-id="+other.String()
	create, check, remove := (*request).create, (*request).check, (*request).remove
	for _, test := range []struct {
		name          string
		files         []string
		operation     func(*request, openShare) error
		failure, left string
	}{
		{"create", nil, create, "", "v v/data v/volume-id"},
		{"create continues", []string{own}, create, "", "v v/data v/volume-id"},
		{"create adopts no files", []string{"v/file="}, create, "is missing", "v v/file"},
		{"check", []string{own, "v/data/"}, check, "", "v v/data v/volume-id"},
		{"check an empty share", nil, check, "mount its disk", ""},
		{"check another volume", []string{foreign, "v/data/"}, check, "names another volume", "v v/data v/volume-id"},
		{"check without data", []string{own}, check, "no such file", "v v/volume-id"},
		{"remove", []string{own, "v/data/dir/file=", "neighbor/"}, remove, "", "neighbor"},
		{"remove again", nil, remove, "", ""},
		{"remove keeps other files", []string{own, "v/data/", "v/notes="}, remove, "", "v v/notes"},
		{"remove another volume", []string{foreign, "v/data/"}, remove, "names another volume", "v v/data v/volume-id"},
		{"test", nil, func(_ *request, s openShare) error { return s.test() }, "", ""},
	} {
		s := shareWith(t, test.files...)
		err := test.operation(&request{VolumeID: volumeID, Directory: "v"}, s)
		if (err == nil) != (test.failure == "") || !strings.Contains(fmt.Sprint(err), test.failure) {
			t.Errorf("%s: got the error %v, want %q", test.name, err, test.failure)
		}
		var left []string
		err = fs.WalkDir(os.DirFS(s.Name()), ".", func(name string, _ fs.DirEntry, err error) error {
			left = append(left, name)
			return err
		})
		if got := strings.Join(left[1:], " "); err != nil || got != test.left {
			t.Errorf("%s: the share has %q (%v), want %q", test.name, got, err, test.left)
		}
	}
}

func TestRegisteredShareMustBeTheSameOrHaveFiles(t *testing.T) {
	registered := shareWith(t)
	identity, err := identify(registered, "")
	if err != nil {
		t.Fatal(err)
	}
	r := request{Share: &cluster.Share{}, Identity: identity}
	for name, test := range map[string]struct {
		share  openShare
		usable bool
	}{
		"the same empty directory":     {registered, true},
		"another directory with files": {shareWith(t, "file="), true},
		"another empty directory":      {shareWith(t), false},
	} {
		if err := r.check(test.share); (err == nil) != test.usable {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}

func TestClassNeedsItsMarker(t *testing.T) {
	r, s := &request{Marker: "cluster-class-1"}, shareWith(t, "cluster-class-2=")
	if err := r.checkClass(s); !strings.Contains(fmt.Sprint(err), "mount its disk") {
		t.Errorf("check a share without the marker: %v", err)
	}
	if err := errors.Join(r.markClass(s), r.checkClass(s)); err != nil {
		t.Errorf("check a marked share: %v", err)
	}
}

package volumecmd

import (
	"bytes"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func TestVolumeCopyDestination(t *testing.T) {
	for _, c := range []struct{ local, subpath, want string }{
		{t.TempDir(), "", "."},
		{t.TempDir(), "/www/", "www"},
		{"copy.go", "", "copy.go"},
		{"copy.go", "conf/", "conf/copy.go"},
		{"copy.go", "conf/app.ini", "conf/app.ini"},
		{"copy.go", "a/../../b", ""},
		{"missing", "", ""},
	} {
		if source, err := volumeCopySource(c.local, c.subpath); source.Name != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %q, %v; want %q", c, source.Name, err, c.want)
		}
	}
}

func TestVolumeCopySendsNoHardLinksToSMB(t *testing.T) {
	dir, content := t.TempDir(), []byte("shared content")
	first := filepath.Join(dir, "a")
	if err := errors.Join(os.WriteFile(first, content, 0o600), os.Link(first, filepath.Join(dir, "b"))); err != nil {
		t.Fatal(err)
	}
	for kind, linked := range map[cluster.ShareType]bool{cluster.ShareSMB: false, cluster.ShareNFS: runtime.GOOS == "linux"} {
		c, v := newShared(t)
		v.Share = &cluster.Share{Type: kind, Server: "nas", Path: "/db"}
		copies := 0
		c.session.Fake.Handlers[api.VolumeFilesWrite] = func(_ string, _ url.Values, archive []byte) (any, error) {
			copies = bytes.Count(archive, content)
			return struct{}{}, nil
		}
		c.want(exitcode.OK, "Copied", "volume", "copy", dir, "db")
		if (copies == 1) != linked {
			t.Errorf("%s: the archive has the content %d times", kind, copies)
		}
	}
}

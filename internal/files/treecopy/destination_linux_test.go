package treecopy

import (
	"archive/tar"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/files/fstree"
)

func TestDestinationWarnsOfOwnersThatTheServerDecides(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	d := &Destination{root: root, protocol: fstree.SMB, restricted: true, losses: new(losses)}
	create := func(name string, uid int) error {
		return d.Create(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o4755, Uid: uid, Gid: os.Getegid()}, func(*os.File) error { return nil })
	}
	if err := create("own", os.Geteuid()); err != nil || d.Warning() != "" {
		t.Fatalf("got the error %v and the warning %q", err, d.Warning())
	}
	if err := errors.Join(create("first", os.Geteuid()+1), create("second", os.Geteuid()+1)); err != nil || !strings.Contains(d.Warning(), `such as "first"`) {
		t.Fatalf("got the error %v and the warning %q", err, d.Warning())
	}

	d.protocol = fstree.NFS
	err = d.SetMetadata(&tar.Header{Typeflag: tar.TypeReg, Name: "first", Mode: 0o4755, Uid: os.Geteuid() + 1})
	info, statErr := root.Stat("first")
	if err := errors.Join(err, statErr); err != nil {
		t.Fatal(err)
	}
	if info.Mode() != fs.FileMode(0o755) {
		t.Errorf("a file of the wrong owner has the mode %v, want no setuid", info.Mode())
	}
}

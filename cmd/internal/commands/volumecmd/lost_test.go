package volumecmd

import (
	"bytes"
	"crypto/rand"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// newLostVolume returns a cluster with the volume "db" on node n1, and a valid and a truncated
// backup.
func newLostVolume(t *testing.T) (c *volumeFixture, v *cluster.Volume, good, truncated string) {
	c, dir := newVolumeFixture(t), t.TempDir()
	var stream bytes.Buffer
	if _, err := volume.Write(t.Context(), &stream, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	good, truncated = filepath.Join(dir, "good.tar"), filepath.Join(dir, "truncated.tar")
	for path, content := range map[string][]byte{good: stream.Bytes(), truncated: stream.Bytes()[:600]} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.want(exitcode.OK, "Created volume", "volume", "create", "-name", "db", "-node", "n1")
	return c, c.session.Fake.Volumes[0], good, truncated
}

func TestLostVolumeRestoreNeedsConfirmationAndValidBackup(t *testing.T) {
	c, v, good, truncated := newLostVolume(t)
	w, lost, replaced := c.session.Fake, false, 0
	w.Handlers[api.VolumeRead] = func(string, url.Values, []byte) (any, error) { return api.VolumeView{Volume: v, NodeLost: lost}, nil }
	w.Handlers[api.VolumeReplace] = func(string, url.Values, []byte) (any, error) {
		replaced++
		return api.VolumeResponse{Volume: &cluster.Volume{ID: cluster.ID{2}, Name: "db", NodeID: w.NodeID(1)}}, nil
	}
	c.want(exitcode.Error, "the volume is not lost", "volume", "restore", "-lost", "-yes", "db", good)
	lost = true
	c.want(exitcode.OK, "cluster volume restore -lost db BACKUP", "volume", "status", "db")
	c.want(exitcode.Error, "`cluster volume restore -lost db "+good+"`", "volume", "restore", "db", good)
	c.want(exitcode.Error, "add -yes to confirm", "volume", "restore", "-lost", "db", good)
	c.want(exitcode.Error, "cannot be combined", "volume", "restore", "-lost", "-replace", "db", good)
	c.want(exitcode.Error, "no such volume to abandon", "volume", "restore", "-lost", "-yes", "typo", good)
	c.want(exitcode.Error, "nothing was changed", "volume", "restore", "-lost", "-yes", "db", truncated)
	c.session.Size, c.session.Stdin = cli.TerminalSize{Width: 80, Height: 24}, "n\n"
	c.want(exitcode.Error, "canceled", "volume", "restore", "-lost", "db", good)
	if replaced > 0 {
		t.Fatal("the volume was abandoned")
	}
	c.session.Stdin = "y\n"
	c.want(exitcode.OK, `Restored volume "db" on node n2 from`, "volume", "restore", "-lost", "db", good)
}

// loseNode reports the volume as lost, and counts the requests to replace it.
func (f *volumeFixture) loseNode(v *cluster.Volume) (replaced *int) {
	w, replaced := f.session.Fake, new(int)
	w.Handlers[api.VolumeRead] = func(string, url.Values, []byte) (any, error) { return api.VolumeView{Volume: v, NodeLost: true}, nil }
	w.Handlers[api.VolumeReplace] = func(string, url.Values, []byte) (any, error) {
		*replaced++
		return api.VolumeResponse{Volume: &cluster.Volume{ID: cluster.ID{2, byte(*replaced)}, Name: "db", NodeID: w.NodeID(1)}}, nil
	}
	return replaced
}

func TestRestoreFromStandardInput(t *testing.T) {
	c, v, good, _ := newLostVolume(t)
	plain, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	compressed := string(encoder.EncodeAll(plain, nil))
	c.session.Stdin = compressed
	c.want(exitcode.OK, "from standard input: ", "volume", "restore", "db", "-")

	replaced, tmp := c.loseNode(v), t.TempDir()
	restore := []string{"volume", "restore", "-lost", "-yes", "db", "-"}
	c.session.Env["TMPDIR"] = filepath.Join(tmp, "missing")
	c.want(exitcode.Error, "set TMPDIR", restore...)
	c.session.Env["TMPDIR"] = tmp
	for input, want := range map[string]string{
		"":                             "not a volume backup",
		"SELECT 1;":                    "not a volume backup",
		string(plain[:len(plain)-600]): "nothing was changed",
		compressed[:len(compressed)-2]: "truncated",
	} {
		c.session.Stdin = input
		if out, status := c.session.Run(restore...); status != exitcode.Error || !strings.Contains(out, want) || strings.Contains(out, "TMPDIR") {
			t.Errorf("status %d, want an error with %q: %s", status, want, out)
		}
	}
	if *replaced > 0 {
		t.Fatal("the volume was abandoned")
	}
	for _, c.session.Stdin = range []string{compressed, string(plain)} {
		c.want(exitcode.OK, "on node n2 from standard input", restore...)
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("temporary files: %v, %v; want none", left, err)
	}
}

func TestPipedBackupIsEncryptedInItsTemporaryFile(t *testing.T) {
	c, v, _, _ := newLostVolume(t)
	c.loseNode(v)
	source, tmp := t.TempDir(), t.TempDir()
	secret := make([]byte, 4<<20) // more than the buffers hold, and not compressible
	rand.Read(secret)
	if err := os.WriteFile(filepath.Join(source, "secret"), secret, 0o600); err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if _, err := volume.Write(t.Context(), &stream, source); err != nil {
		t.Fatal(err)
	}
	var spooled []byte
	atEnd := &clitest.NotifyingReader{Reader: strings.NewReader(""), OnRead: func() {
		if files, _ := filepath.Glob(filepath.Join(tmp, "*", "*")); len(files) == 1 {
			spooled, _ = os.ReadFile(files[0])
		}
	}}
	c.session.Env["TMPDIR"] = tmp
	var out bytes.Buffer
	p := c.session.App(&out, &out)
	p.Stdin = io.MultiReader(&stream, atEnd)
	if p.Run(t.Context(), []string{"volume", "restore", "-lost", "-yes", "db", "-"}) != exitcode.OK {
		t.Fatal(out.String())
	}
	if len(spooled) < 1<<20 || bytes.Contains(spooled, secret[1<<19:][:64]) {
		t.Errorf("the temporary file has %d bytes, and must have the encrypted backup", len(spooled))
	}
}

func TestLostVolumeRestoreWarnsOfOldAgent(t *testing.T) {
	c, v, good, _ := newLostVolume(t)
	c.loseNode(v)
	const warning = "node n1 runs an older version"
	c.want(exitcode.OK, warning, "volume", "restore", "-lost", "-yes", "db", good)
	c.session.Size, c.session.Stdin = cli.TerminalSize{Width: 80, Height: 24}, "n\n"
	out, _ := c.session.Run("volume", "restore", "-lost", "db", good)
	if before, _, asked := strings.Cut(out, "Abandon volume"); !asked || !strings.Contains(before, warning) {
		t.Errorf("no warning before the prompt:\n%s", out)
	}
	node := c.session.Fake.Nodes[0]
	*node = *node.WithVolumeCopies([]cluster.Volume{*v})
	if out, _ := c.session.Run("volume", "restore", "-lost", "db", good); strings.Contains(out, "older version") {
		t.Errorf("warning for a current agent:\n%s", out)
	}
}

func TestRestoreFinishesPendingVolume(t *testing.T) {
	c, v, good, _ := newLostVolume(t)
	v.State, v.Parameters = cluster.VolumePending, map[string]string{"content": "backup"}
	c.session.Fake.Handlers[api.VolumeCreate] = func(string, url.Values, []byte) (any, error) {
		v.State = cluster.VolumeReady
		return api.VolumeResponse{Volume: v}, nil
	}
	c.want(exitcode.OK, "Restored volume", "volume", "restore", "db", good)
	if v.State != cluster.VolumeReady {
		t.Errorf("the volume is %s, want ready", v.State)
	}
}

func TestOldCopiesAreAddressedByID(t *testing.T) {
	c := newVolumeFixture(t)
	w, deleted := c.session.Fake, 0
	old := cluster.VolumeCopy{ID: cluster.ID{0xab, 0xcd}, Namespace: "default", Name: "db", NodeID: w.NodeID(0), HostPath: "/volumes/old"}
	w.Handlers[api.VolumeCopiesList] = func(string, url.Values, []byte) (any, error) { return []cluster.VolumeCopy{old}, nil }
	w.Handlers[api.VolumeCopyDelete] = func(string, url.Values, []byte) (any, error) { deleted++; return nil, nil }
	w.Handlers[api.VolumeCopyAdopt] = func(_ string, q url.Values, _ []byte) (any, error) {
		return api.VolumeResponse{Volume: &cluster.Volume{Name: q.Get("name")}}, nil
	}
	c.want(exitcode.OK, "abcd0000  db    default    n1    old-copy", "volume", "list")
	c.want(exitcode.OK, `"State": "old-copy"`, "volume", "list", "-json")
	c.want(exitcode.OK, "/volumes/old", "volume", "status", "abcd")
	c.want(exitcode.OK, `as volume "salvage"`, "volume", "adopt", "-name", "salvage", "abcd")
	c.want(exitcode.Error, "no live node has one", "volume", "adopt", "db")
	c.want(exitcode.Error, "no match for that name", "volume", "delete", "-force", "db")
	c.want(exitcode.Error, "has none with that ID", "volume", "delete", "-node", "n2", "abcd")
	c.want(exitcode.OK, "Deleted the old copy", "volume", "delete", "-node", "n1", "abcd")
	c.want(exitcode.OK, "Deleted the old copy", "volume", "delete", "-force", old.ID.String())
	if deleted != 2 {
		t.Errorf("%d deletions, want 2", deleted)
	}
}

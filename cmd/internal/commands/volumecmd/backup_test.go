package volumecmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// volumeFixture adds volume content and moves to the fake cluster.
type volumeFixture struct {
	t       *testing.T
	session *clitest.Session
	content map[string][]byte // archives by volume ID
	notes   int
	cut     bool   // abort archive downloads
	failure error  // the node's error in an aborted download or a restore
	warning string // of a restore
}

func newVolumeFixture(t *testing.T) *volumeFixture {
	s := clitest.NewSession(t, Command)
	c := &volumeFixture{t: t, session: s, content: map[string][]byte{}}
	s.Fake.Server.Config.Handler = c
	return c
}

func (f *volumeFixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if id, is := api.VolumeDataRead.Match(r.URL.Path); is {
		if r.Method == http.MethodGet {
			if f.cut {
				_, _ = w.Write(f.content[id][:1000])
				if f.failure != nil {
					_ = volume.WriteFailure(w, f.failure)
				}
				w.(http.Flusher).Flush()
				panic(http.ErrAbortHandler)
			}
			_, _ = w.Write(f.content[id])
			return
		}
		var stream bytes.Buffer
		_, err := stream.ReadFrom(r.Body)
		if err == nil {
			_, err = volume.Verify(r.Context(), bytes.NewReader(stream.Bytes()))
		}
		if f.failure != nil {
			err = f.failure
		}
		if err == nil && f.content[id] != nil && r.URL.Query().Get("replace") != "true" {
			err = cluster.Errorf(cluster.CodeRejected, "it is not empty")
		}
		if err != nil {
			w.Header().Set(cluster.HeaderError, string(cluster.CodeOf(err)))
			http.Error(w, err.Error(), cluster.CodeOf(err).Status())
			return
		}
		f.content[id] = stream.Bytes()
		_ = json.NewEncoder(w).Encode(volume.Sum{Warning: f.warning})
		return
	}
	if _, is := api.VolumeNote.Match(r.URL.Path); is {
		f.notes++
		_, _ = w.Write([]byte("{}"))
		return
	}
	f.session.Fake.ServeHTTP(w, r)
}

func (f *volumeFixture) want(status int, words string, args ...string) {
	f.t.Helper()
	if out, got := f.session.Run(args...); got != status || !strings.Contains(out, words) {
		f.t.Errorf("cluster %s: status %d, want %d and %q:\n%s", strings.Join(args, " "), got, status, words, out)
	}
}

func TestVolumesAreBackedUpAndRestored(t *testing.T) {
	c, dir, data := newVolumeFixture(t), t.TempDir(), t.TempDir()
	store := buckettest.New(t)
	for _, name := range []string{"AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"} {
		c.session.Env[name] = store.Setting(name)
	}
	if err := os.WriteFile(filepath.Join(data, "rows"), []byte(strings.Repeat("one\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if _, err := volume.Write(t.Context(), &stream, data); err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.OK, "Created volume", "volume", "create", "-name", "db")
	id, _ := c.session.Run("volume", "status", "-t", "{{.ID}}", "db")
	id = strings.TrimSpace(id)
	c.content[id] = stream.Bytes()

	name := "db-" + id[:8] + "-20260301-120000.tar.zst"
	c.want(exitcode.OK, "Saved and verified "+dir+"/"+name+": ", "volume", "backup", "db", dir)
	c.want(exitcode.OK, `"Place": "`+dir+`/x.tar"`, "volume", "backup", "-json", "db", dir+"/x.tar")
	c.want(exitcode.OK, "Saved and verified s3://shop/nightly/"+name, "volume", "backup", "db", "s3://shop/nightly/")
	if c.notes != 3 {
		t.Errorf("%d backups were recorded, want 3", c.notes)
	}
	if out, _ := c.session.Run("volume", "backup", "db", "-"); out != stream.String() {
		t.Error("standard output differs from the backup")
	}
	c.cut = true
	c.want(exitcode.Error, "node n1 aborted the transfer", "volume", "backup", "db", dir+"/half.tar")
	c.failure = errors.New("read rows: input/output error")
	c.want(exitcode.Error, "the volume's node reported: read rows: input/output error", "volume", "backup", "db", dir+"/half.tar")
	c.cut, c.failure = false, errors.New(`it is damaged: "whiteout" is of the kind '3'`)
	c.want(exitcode.Error, "upgrade the node", "volume", "restore", "-replace", "db", dir)
	c.failure = nil
	if entries, _ := os.ReadDir(dir); len(entries) != 2 {
		t.Errorf("files = %v, want 2", entries)
	}
	c.want(exitcode.Error, "directory /nowhere does not exist: create it, or mount its disk", "volume", "backup", "db", "/nowhere/x.tar")

	c.want(exitcode.Error, "directory "+dir+"/gone does not exist: create or mount it, or use a file name that ends in .tar or .tar.zst", "volume", "backup", "db", dir+"/gone")
	if _, err := os.Stat(dir + "/gone"); err == nil {
		t.Error("a file was created in place of the missing directory")
	}
	if err := os.WriteFile(dir+"/notes", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.Error, dir+"/notes is not a backup name", "volume", "backup", "db", dir+"/notes")
	if err := os.Remove(dir + "/notes"); err != nil {
		t.Fatal(err)
	}

	c.want(exitcode.Error, "it is not empty", "volume", "restore", "db", dir)
	c.want(exitcode.OK, `Restored volume "db" on node n1 from `+dir+"/"+name, "volume", "restore", "-replace", "db", dir)
	c.want(exitcode.Error, "it is on node n1: move it", "volume", "restore", "-replace", "-node", "n2", "db", dir)
	c.want(exitcode.OK, "Deleted volume db", "volume", "delete", "db")
	c.want(exitcode.OK, `Restored volume "db" on node n2 from s3://shop/nightly/`+name, "volume", "restore", "-node", "n2", "db", "s3://shop/nightly")
	c.want(exitcode.OK, `Restored volume "copy" on node`, "volume", "restore", "copy", dir+"/x.tar")
	id, _ = c.session.Run("volume", "status", "-t", "{{.ID}}", "copy")
	c.want(exitcode.Error, "no match for that name", "volume", "delete", id[:2]) // a deleted volume's name could be a prefix of another's ID
	c.want(exitcode.Error, `no backup of volume "other" found`, "volume", "restore", "other", dir)
	c.want(exitcode.Error, "y.tar: not found", "volume", "restore", "other", dir+"/y.tar")
	if err := os.WriteFile(dir+"/cut.tar", stream.Bytes()[:stream.Len()-700], 0o600); err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.Error, "it is truncated", "volume", "restore", "other", dir+"/cut.tar")
	compressed, err := os.ReadFile(dir + "/" + name)
	if err == nil {
		err = os.WriteFile(dir+"/cut.tar.zst", compressed[:len(compressed)-20], 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.Error, "cut.tar.zst: read volume backup: it is truncated", "volume", "restore", "other", dir+"/cut.tar.zst")
	if out, _ := c.session.Run("volume", "list"); strings.Contains(out, "other") {
		t.Errorf("a backup that could not be restored left a volume:\n%s", out)
	}
	c.want(exitcode.Error, "-to NODE or -class CLASS is required", "volume", "move", "db")
}

func TestRestoreChoosesAmongVolumesOfOneName(t *testing.T) {
	c, dir := newVolumeFixture(t), t.TempDir()
	var stream bytes.Buffer
	original := cluster.Volume{RequestedCapabilities: []cluster.VolumeCapability{{AccessMode: "single-node-writer"}}}
	if _, err := volume.WriteBackup(t.Context(), &stream, t.TempDir(), original); err != nil {
		t.Fatal(err)
	}
	addBackup := func(id, day string) string {
		name := "db-" + id[:8] + "-202602" + day + "-120000.tar.zst"
		if err := os.WriteFile(filepath.Join(dir, name), stream.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	c.want(exitcode.OK, "Created volume", "volume", "create", "-name", "unrelated")
	unrelated, _ := c.session.Run("volume", "status", "-t", "{{.ID}}", "unrelated")
	addBackup("bbbbbbbb", "01")
	successor := addBackup("aaaaaaaa", "02")
	addBackup(unrelated, "03")
	c.want(exitcode.OK, `3 volumes were named "db": restoring `+successor, "volume", "restore", "db", dir)
	c.want(exitcode.OK, "= single-node-writer", "volume", "status", "db")
	c.want(exitcode.Error, "specify one backup file", "volume", "restore", "-replace", "db", dir)
	c.want(exitcode.OK, "Deleted volume db", "volume", "delete", "db")
	overlapping := addBackup("bbbbbbbb", "04")
	c.want(exitcode.Error, "specify one backup file", "volume", "restore", "db", dir)
	c.warning = "a file was not restored"
	c.want(exitcode.OK, "Warning: a file was not restored", "volume", "restore", "db", filepath.Join(dir, overlapping))

	dir = t.TempDir()
	addBackup("cccccccc", "01")
	future := "db-cccccccc-20990101-120000.tar.zst"
	if err := os.WriteFile(filepath.Join(dir, future), stream.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.Error, future+" is dated in the future", "volume", "restore", "-replace", "db", dir)
}

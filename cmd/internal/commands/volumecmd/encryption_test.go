package volumecmd

import (
	"bytes"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func TestEncryptedVolumeBackupsNeedTheirIdentity(t *testing.T) {
	c, dir, keys := newVolumeFixture(t), t.TempDir(), t.TempDir()
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(keys, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(keys, name)
	}
	//lint:ignore SA1019 backups use X25519 keys
	key, _ := age.GenerateX25519Identity()
	//lint:ignore SA1019 backups use X25519 keys
	other, _ := age.GenerateX25519Identity()
	public, keyFile, otherFile := key.Recipient().String(), write("key", key.String()), write("other", other.String())
	var stream bytes.Buffer
	if _, err := volume.Write(t.Context(), &stream, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	c.want(exitcode.OK, "Created volume", "volume", "create", "-name", "db")
	id, _ := c.session.Run("volume", "status", "-t", "{{.ID}}", "db")
	id = strings.TrimSpace(id)
	c.content[id] = stream.Bytes()

	file := dir + "/db-" + id[:8] + "-20260301-120000.tar.zst.age"
	c.want(exitcode.OK, "Saved and verified "+file, "volume", "backup", "-R", write("public", "# ops\n"+public), "db", dir)
	c.want(exitcode.Error, "use x.tar.age", "volume", "backup", "-r", public, "db", dir+"/x.tar")
	c.want(exitcode.Error, "add -recipient KEY", "volume", "backup", "db", dir+"/x.tar.age")
	c.want(exitcode.Error, "recipient 1 is a private key", "volume", "backup", "-R", keyFile, "db", dir)
	c.want(exitcode.Error, `recipient "" is not an age public key`, "volume", "backup", "-r", "", "db", dir)
	c.want(exitcode.OK, "by its checksum", "volume", "verify", file)
	c.want(exitcode.OK, `"ChecksumOnly": false`, "volume", "verify", "-json", "-i", keyFile, file)

	c.want(exitcode.Error, "standard input is not supported", "volume", "verify", "-")
	c.session.Fake.Handlers[api.VolumeBackupsList] = func(string, url.Values, []byte) (any, error) {
		return api.StoredBackups{Destination: dir, Backups: []api.StoredBackup{{Name: filepath.Base(file), Encrypted: true}}}, nil
	}
	c.session.Fake.Handlers[api.StoredBackupRestore] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "%v", &archive.IdentityError{Recipients: archive.Recipients{public}})
	}
	c.want(exitcode.Error, public+": pass its file with -identity FILE", "volume", "restore", "-stored", "db", filepath.Base(file))

	clear(c.content)
	c.want(exitcode.Error, "it is encrypted, and needs the age identity (private key) of "+public+": pass its file with -identity FILE", "volume", "restore", "db", dir)
	c.want(exitcode.Error, "it is encrypted to another key", "volume", "restore", "-i", otherFile, "db", dir)
	c.want(exitcode.Error, "-identity takes a file", "volume", "restore", "-i", key.String(), "db", dir)
	c.want(exitcode.Error, "cannot both come from standard input", "volume", "restore", "-i", "-", "db", "-")
	c.want(exitcode.OK, "Restored volume", "volume", "restore", "-i", otherFile, "-i", keyFile, "db", dir)
	if !bytes.Equal(c.content[id], stream.Bytes()) {
		t.Error("the restored content differs")
	}

	out, _ := c.session.Run("volume", "backup", "-r", public, "db", "-")
	piped := write("piped.age", out)
	c.want(exitcode.Error, "its .sha256 file is missing, so it cannot be verified without its identity", "volume", "verify", piped)
	c.want(exitcode.OK, "Restored volume", "volume", "restore", "-replace", "-i", keyFile, "db", piped)
	c.want(exitcode.Error, "truncated or corrupt", "volume", "restore", "-replace", "-i", keyFile, "db", write("cut.age", out[:len(out)-1]))
}

package backup

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

const content = "the state, with a job called payroll"

func writeTestBackup(t *testing.T, passphrase string) (*pki.Authority, []byte) {
	t.Helper()
	authority, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	about := About{At: time.Unix(1e9, 0).UTC(), Cluster: cluster.ID{1}, Version: "9.8.7", Index: 42, Jobs: 3}
	file, err := Write(about, authority, passphrase, []NodeAddress{{Node: cluster.ID{2}, RPC: "192.0.2.2:4647"}}, func(w io.Writer) error {
		_, err := io.WriteString(w, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return authority, file
}

func mustRead(t *testing.T, file []byte) *Archive {
	t.Helper()
	archive, err := Read(file)
	if err != nil {
		t.Fatal(err)
	}
	return archive
}

func TestOpenWithPassphraseOrOwnCA(t *testing.T) {
	authority, file := writeTestBackup(t, "correct horse")
	archive := mustRead(t, file)
	if archive.Version != "9.8.7" || archive.Index != 42 || archive.Jobs != 3 {
		t.Errorf("metadata = %+v, want version 9.8.7, index 42 and 3 jobs", archive.About)
	}
	for name, open := range map[string]func() (*Contents, error){
		"passphrase":  func() (*Contents, error) { return archive.Open("correct horse") },
		"own cluster": func() (*Contents, error) { return archive.OpenOwn(authority) },
	} {
		found, err := open()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		sealed, err := authority.SealSecret("password", []byte("hunter2"))
		if err != nil {
			t.Fatal(err)
		}
		secret, err := found.Authority.OpenSecret("password", sealed)
		if string(found.State) != content || len(found.Places) != 1 || found.Places[0].RPC != "192.0.2.2:4647" || string(secret) != "hunter2" {
			t.Errorf("%s: state %q, secret %q, %v; want the saved content", name, found.State, secret, err)
		}
	}
}

func TestOpenFailsWithoutValidKey(t *testing.T) {
	_, file := writeTestBackup(t, "correct horse")
	archive := mustRead(t, file)
	if _, err := archive.Open("battery staple"); err == nil || err.Error() != "open backup: the passphrase is wrong" {
		t.Errorf("another passphrase: %v, want \"the passphrase is wrong\"", err)
	}
	if _, err := archive.Open(""); err == nil || !strings.Contains(err.Error(), "requires the passphrase") {
		t.Errorf("no passphrase: %v, want \"requires the passphrase\"", err)
	}
	other, _ := writeTestBackup(t, "")
	if _, err := archive.OpenOwn(other); err == nil {
		t.Error("another cluster's CA opened the backup")
	}
	_, file = writeTestBackup(t, "")
	if _, err := mustRead(t, file).Open("any"); err == nil || !strings.Contains(err.Error(), "saved without a passphrase") {
		t.Errorf("backup without a passphrase: error = %v, want \"saved without a passphrase\"", err)
	}
	for _, secret := range []string{"payroll", "PRIVATE KEY", "correct horse"} {
		if bytes.Contains(file, []byte(secret)) {
			t.Errorf("the file has %q in plain text", secret)
		}
	}
}

func TestCorruptFileIsRejected(t *testing.T) {
	_, file := writeTestBackup(t, "")
	for cut := range len(file) {
		if _, err := Read(file[:cut]); err == nil {
			t.Fatalf("a file truncated to %d of %d bytes was accepted", cut, len(file))
		}
	}
	if _, err := Read(file[:len(file)/2]); err != errCorrupt {
		t.Errorf("truncated file: error = %v, want errCorrupt", err)
	}
	whole := mustRead(t, file)
	for i := range file {
		damaged := bytes.Clone(file)
		damaged[i] ^= 0x10
		found, err := Read(damaged) // gzip has unused bits
		if err == nil && (!bytes.Equal(found.about, whole.about) || found.stateSum != whole.stateSum) {
			t.Fatalf("corruption in byte %d of %d was not detected", i, len(file))
		}
	}
	if _, err := Read([]byte("PK garbage")); err != errNotBackup {
		t.Errorf("another file: %v, want errNotBackup", err)
	}
}

func TestNewerFormatIsRejected(t *testing.T) {
	file, err := pack(time.Unix(1e9, 0), []byte(`{"Format": 2, "Version": "12.0.0"}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Read(file)
	const want = "read backup: it was written by version 12.0.0 in format 2, but this binary supports up to format 1: use that version or a later one"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

package archive

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"filippo.io/age"
	"filippo.io/age/armor"

	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newKeyPair() (Recipients, Identities) {
	//lint:ignore SA1019 backups use X25519 keys
	key := must(age.GenerateX25519Identity())
	return Recipients{key.Recipient().String()}, Identities{[]age.Identity{key}}
}

// secretRows spans several chunks of age.
var secretRows = strings.Repeat("a secret row\n", 20_000)

// secretBackup returns the backup stream of a volume with the file "rows".
func secretBackup(t testing.TB) []byte {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rows"), []byte(secretRows), 0o600); err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	must(volume.Write(t.Context(), &stream, dir))
	return stream.Bytes()
}

func writing(content []byte) func(io.Writer) error {
	return func(to io.Writer) error { _, err := to.Write(content); return err }
}

func TestEncryptedBackupIsVerifiedWithoutIdentity(t *testing.T) {
	content := secretBackup(t)
	first, firstID := newKeyPair()
	second, secondID := newKeyPair()
	_, otherID := newKeyPair()
	for kind, at := range testArchives(t) {
		const name = "db-07000000-20260301-120000.tar.zst.age"
		sum, err := at.archive.SaveEncrypted(t.Context(), name, slices.Concat(first, second), writing(content))
		if err != nil || sum.Bytes != int64(len(content)) || sum.Files != 2 || len(at.have()) != 2 {
			t.Fatalf("%s: %+v, %v, %d files; want the whole content and 2 files", kind, sum, err, len(at.have()))
		}
		if listed := must(at.archive.List(t.Context(), func(Backup) bool { return true })); len(listed) != 1 || listed[0].Name != name {
			t.Errorf("%s: listed %+v, want only the backup", kind, listed)
		}
		if _, err := at.archive.Verify(t.Context(), name); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		for _, ids := range []Identities{firstID, secondID} {
			from := must(at.archive.ReadEncrypted(t.Context(), name, ids))
			if got := must(io.ReadAll(from)); !bytes.Equal(got, content) {
				t.Errorf("%s: the content differs", kind)
			}
			from.Close()
		}
		for _, ids := range []Identities{{}, otherID} {
			_, err := at.archive.ReadEncrypted(t.Context(), name, ids)
			if _, ok := errors.AsType[*IdentityError](err); !ok || cluster.CodeOf(err) != cluster.CodeInvalid || !strings.HasSuffix(err.Error(), first[0]+" or "+second[0]) {
				t.Errorf("%s: without the identity: %v, want an IdentityError that lists the recipients", kind, err)
			}
		}
		stored := slices.Clone(at.have()[name])
		stored[len(stored)-20] ^= 1
		at.put(name, stored)
		if _, err := at.archive.Verify(t.Context(), name); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%s: a damaged file: %v, want an invalid backup error", kind, err)
		}
		at.put(name+checksumSuffix, []byte("oops"))
		if _, err := at.archive.Verify(t.Context(), name); !errors.Is(err, ErrNoChecksum) || cluster.CodeOf(err) == cluster.CodeInvalid {
			t.Errorf("%s: a damaged checksum file: %v, want ErrNoChecksum", kind, err)
		}
		if err := at.archive.Remove(t.Context(), name); err != nil || len(at.have()) != 0 {
			t.Errorf("%s: %v, %d files are left; want none", kind, err, len(at.have()))
		}
		for _, bad := range [][]byte{content[:len(content)/2], bytes.Replace(content, []byte("secret"), []byte("SECRET"), 1), bytes.Repeat([]byte("x"), 1<<20)} {
			if _, err := at.archive.SaveEncrypted(t.Context(), name, first, writing(bad)); err == nil || len(at.have()) != 0 {
				t.Errorf("%s: damaged content was encrypted: %v, %d files", kind, err, len(at.have()))
			}
		}
		if _, err := at.archive.SaveEncrypted(t.Context(), name, nil, writing(content)); err == nil {
			t.Errorf("%s: plain content was stored under an encrypted name", kind)
		}
	}
}

func TestUnreadEncryptedUploadCanBeVerifiedLater(t *testing.T) {
	store := buckettest.New(t)
	at := must(Open("s3://"+buckettest.Bucket, store.Setting))
	defer at.Close()
	store.Refuse(func(r *http.Request) int {
		if r.Method == http.MethodGet {
			return http.StatusForbidden
		}
		return 0
	})
	recipients, _ := newKeyPair()
	if _, err := at.SaveEncrypted(t.Context(), "db.tar.age", recipients, writing(secretBackup(t))); err == nil || !strings.Contains(err.Error(), "is not verified") {
		t.Errorf("got %v, want an error that calls the backup unverified", err)
	}
	store.Refuse(nil)
	if _, err := at.Verify(t.Context(), "db.tar.age"); err != nil {
		t.Error(err)
	}
}

func encrypted(recipients Recipients, content []byte) []byte {
	var file bytes.Buffer
	to := must(recipients.Encrypt(&file))
	must(to.Write(content))
	to.Close()
	return file.Bytes()
}

func TestDamagedEncryptedStreamIsInvalid(t *testing.T) {
	recipients, ids := newKeyPair()
	file := encrypted(recipients, secretBackup(t))
	read := func(from io.Reader) error {
		plain, err := ids.Unpack(from)
		if err == nil {
			_, err = io.Copy(io.Discard, plain)
		}
		return err
	}
	offline := errors.New("the network is down")
	for _, size := range []int{30, 150, 1000, 100_000, len(file) - 1} {
		if err := read(bytes.NewReader(file[:size])); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("truncated at %d: error = %v, want an invalid backup error", size, err)
		}
		if err := read(io.MultiReader(bytes.NewReader(file[:size]), iotest.ErrReader(offline))); !errors.Is(err, offline) {
			t.Errorf("read error at %d: %v, want that read error", size, err)
		}
	}
}

func TestKeyErrorsDoNotQuotePrivateKeys(t *testing.T) {
	recipients, ids := newKeyPair()
	secret := strings.TrimSpace(ids.Export())
	for text, want := range map[string]string{
		"\ufeff# created: today\r\n\r\n " + secret + "\r\n": "",
		secret[:len(secret)-1]:                              "not an age identity",
		recipients[0]:                                       "it is a public key",
		"# nothing":                                         "no identity",
		string(encrypted(recipients, []byte(secret))):       "protected by a passphrase",
	} {
		err := new(Identities).Add([]byte(text), nil)
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret[16:30])) {
			t.Errorf("%.30q: got %v, want %q", text, err, want)
		}
	}
	if _, err := ParseRecipients([]byte(secret)); err == nil || strings.Contains(err.Error(), secret[16:30]) {
		t.Errorf("got %v, want an error without the private key", err)
	}
}

func TestIdentityFileMayHaveAPassphrase(t *testing.T) {
	_, ids := newKeyPair()
	lock := must(age.NewScryptRecipient("open sesame"))
	lock.SetWorkFactor(4)
	var file bytes.Buffer
	armored := armor.NewWriter(&file)
	to := must(age.Encrypt(armored, lock))
	must(io.WriteString(to, ids.Export()))
	to.Close()
	armored.Close()
	for words, opens := range map[string]bool{"open sesame": true, "other": false} {
		var got Identities
		if err := got.Add(file.Bytes(), func() (string, error) { return words, nil }); (err == nil) != opens || opens && got.Export() != ids.Export() {
			t.Errorf("passphrase %q: error = %v, want success = %v", words, err, opens)
		}
	}
}

func TestStockAgeAndTarAreCompatible(t *testing.T) {
	if _, err := exec.LookPath("age"); err != nil || testing.Short() {
		t.Skip("needs the packages that .ci/setup installs")
	}
	dir := t.TempDir()
	run := func(script string) string {
		t.Helper()
		command := exec.Command("sh", "-ec", script)
		command.Dir = dir
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	recipients := must(ParseRecipients([]byte(run("age-keygen -o key.txt 2>/dev/null; age-keygen -y key.txt"))))
	at, content := must(Open(dir, nil)), secretBackup(t)
	must(at.SaveEncrypted(t.Context(), "db.tar.age", recipients, writing(content)))
	if got := run("sha256sum -c db.tar.age.sha256 >/dev/null; age -d -i key.txt db.tar.age | tar -xOf - rows 2>/dev/null"); got != secretRows {
		t.Errorf("age and tar returned %.100q, want the original rows", got)
	}
	must(at.Save(t.Context(), "plain.tar.zst", writing(content)))
	run("age -r " + recipients[0] + " -o binary.age plain.tar.zst; age -a -r " + recipients[0] + " -o armored.age plain.tar.zst")
	var ids Identities
	if err := ids.Add([]byte(run("cat key.txt")), nil); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"binary.age", "armored.age"} {
		from := must(at.ReadEncrypted(t.Context(), name, ids))
		if got := must(io.ReadAll(from)); !bytes.Equal(got, content) {
			t.Errorf("%s: the content differs", name)
		}
		from.Close()
	}
}

func FuzzEncryptedInput(f *testing.F) {
	recipients, ids := newKeyPair()
	f.Add(encrypted(recipients, []byte("content")))
	f.Add([]byte(ids.Export()))
	f.Add([]byte(recipients[0]))
	f.Add([]byte(armor.Header + "\nYWdl\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		_, _ = ParseRecipients(input)
		_ = new(Identities).Add(input, nil)
		if plain, err := ids.Unpack(bytes.NewReader(input)); err == nil {
			_, _ = io.CopyN(io.Discard, plain, 1<<20)
			plain.Close()
		}
	})
}

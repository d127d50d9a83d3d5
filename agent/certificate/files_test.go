package certificate

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// selfSignedPEM returns a self-signed certificate and its key in PEM format.
func selfSignedPEM(t testing.TB, begins, ends time.Time, names ...string) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: begins, NotAfter: ends, DNSNames: names, Subject: pkix.Name{CommonName: "old.example.org"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	text, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return encode("CERTIFICATE", der), encode("EC PRIVATE KEY", text)
}

func TestParsePEMLayouts(t *testing.T) {
	now := time.Now()
	certificate, key := selfSignedPEM(t, now.Add(-time.Hour), now.Add(90*24*time.Hour), "Shop.example.org")
	other, otherKey := selfSignedPEM(t, now.Add(-time.Hour), now.Add(time.Hour), "other.example.org")
	block, _ := pem.Decode([]byte(certificate))
	for _, test := range []struct {
		what  string
		texts []string
		want  string // the name, or part of the error
	}{
		{"two files", []string{certificate, key}, "shop.example.org"},
		{"swapped", []string{key, certificate}, "shop.example.org"},
		{"one file", []string{key + certificate}, "shop.example.org"},
		{"CA certificate first", []string{other + certificate, key}, "shop.example.org"},
		{"saved on Windows", []string{"\ufeff" + strings.ReplaceAll(certificate, "\n", "\r\n"), strings.ReplaceAll(key, "\n", "\r\n")}, "shop.example.org"},
		{"leading text", []string{"subject=CN = shop\n" + certificate, key}, "shop.example.org"},
		{"mismatched key", []string{certificate, otherKey}, "key does not match the certificate for shop.example.org"},
		{"no key", []string{certificate}, "no key found: specify the key file"},
		{"key without a certificate", []string{key}, "but no certificate"},
		{"nothing", []string{"", key}, "empty"},
		{"text", []string{"hello", key}, "-----BEGIN CERTIFICATE-----"},
		{"binary", []string{string(block.Bytes), key}, "binary"},
		{"a request", []string{strings.ReplaceAll(certificate, "CERTIFICATE", "CERTIFICATE REQUEST"), key}, "CSR"},
		{"a password", []string{certificate, strings.ReplaceAll(key, "EC PRIVATE", "ENCRYPTED PRIVATE")}, "password"},
		{"truncated file", []string{certificate[:200], key}, "-----BEGIN CERTIFICATE-----"},
		{"truncated key", []string{certificate, key[:60]}, "PRIVATE KEY-----"},
		{"invalid key", []string{certificate, "hello"}, "-----BEGIN PRIVATE KEY-----"},
	} {
		var texts [][]byte
		for _, text := range test.texts {
			texts = append(texts, []byte(text))
		}
		p, err := parsePEM(texts...)
		switch {
		case err != nil && !strings.Contains(err.Error(), test.want):
			t.Errorf("%s: %v, want %q", test.what, err, test.want)
		case err == nil && (len(p.names) != 1 || p.names[0] != test.want):
			t.Errorf("%s: got %q, want %q", test.what, p.names, test.want)
		}
	}
}

// FuzzParsePEM checks that every accepted input is a usable key pair.
func FuzzParsePEM(f *testing.F) {
	certificate, key := selfSignedPEM(f, time.Unix(0, 0), time.Unix(1e10, 0), "a.example.org")
	f.Add([]byte(certificate), []byte(key))
	f.Add([]byte(key+certificate), []byte("\ufeff"))
	f.Add([]byte(strings.ReplaceAll(certificate, "\n", "\r\n")), []byte("-----BEGIN PRIVATE KEY-----\n-----END PRIVATE KEY-----\n"))
	f.Add([]byte("-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"), []byte{0x30})
	f.Fuzz(func(t *testing.T, one, other []byte) {
		p, err := parsePEM(one, other)
		if err != nil {
			return
		}
		if _, err := tls.X509KeyPair(p.chain, p.key); err != nil || p.leaf == nil {
			t.Errorf("accepted an unusable key pair (%v): %q and %q", err, one, other)
		}
	})
}

func TestFileCertificateProblems(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	day := 24 * time.Hour
	for _, test := range []struct {
		begins, ends time.Duration
		names        []string
		want         string
	}{
		{-day, 80 * day, []string{"a.example.org"}, ""},
		{-80 * day, 10 * day, []string{"a.example.org"}, "expires on 2030-01-11 00:00 UTC"},
		{-80 * day, -day, []string{"a.example.org"}, "expired on 2029-12-31"},
		{day, 80 * day, []string{"a.example.org"}, "not valid before 2030-01-02"},
		{-day, 80 * day, nil, "subjectAltName"},
	} {
		certificate, key := selfSignedPEM(t, now.Add(test.begins), now.Add(test.ends), test.names...)
		p, err := parsePEM([]byte(certificate + key))
		if err != nil {
			t.Fatal(err)
		}
		if got := p.problem(now); !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%v to %v: got %q, want %q", test.begins, test.ends, got, test.want)
		}
	}
}

// A new certificate is served soon after it is written, and a half-written pair does not replace
// the previous one.
func TestCertificateFilesAreReloaded(t *testing.T) {
	dir := t.TempDir()
	files := Files{filepath.Join(dir, "fullchain.pem"), filepath.Join(dir, "privkey.pem")}
	write := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+".new", path); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{Settings: Settings{Given: []Files{files}}, Logger: slog.New(slog.DiscardHandler), Node: "n1"})
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		go m.Run(ctx)
		shown := func(names, trouble string) {
			t.Helper()
			<-m.Changed()
			got := ""
			for _, c := range m.Certificates() {
				got += strings.Join(c.Names, " ")
				if c.Source != route.SourceFile {
					t.Errorf("source is %q, want %q", c.Source, route.SourceFile)
				}
			}
			state := m.State()
			if got != names || len(state) != 1 || !strings.Contains(state[0].Trouble, trouble) || trouble == "" && state[0].Trouble != "" {
				t.Errorf("got %q and %+v, want %q and the problem %q", got, state, names, trouble)
			}
		}
		shown("", "no such file")
		first, firstKey := selfSignedPEM(t, time.Now().Add(-time.Hour), time.Now().Add(1000*time.Hour), "a.example.org")
		second, secondKey := selfSignedPEM(t, time.Now().Add(-time.Hour), time.Now().Add(1000*time.Hour), "a.example.org", "b.example.org")
		write(files.Key, firstKey)
		write(files.Certificate, first)
		shown("a.example.org", "")
		write(files.Certificate, second)
		shown("a.example.org", "the private key does not match")
		write(files.Key, secondKey[:60])
		shown("a.example.org", files.Key+": read private key")
		write(files.Key, secondKey)
		shown("a.example.org b.example.org", "")
	})
}

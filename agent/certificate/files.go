// This file loads, parses and reloads custom certificates from PEM files.

package certificate

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

// fileCerts holds the certificates loaded from the operator's files. If a file becomes invalid, the
// last good certificate stays in use, because certificate and key are written one after the other.
type fileCerts struct {
	pairs  []*filePair
	logger *slog.Logger
}

// filePair is the state of one configured certificate and key.
type filePair struct {
	Files
	stamps   [2]fileStamp
	lastGood *parsedCert // the last usable certificate; nil if there has been none
	err      error       // the current problem with the files
}

// fileStamp detects changes to a file.
type fileStamp struct {
	size    int64
	modTime time.Time
	file    os.FileInfo
	err     string
}

func statFile(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{err: err.Error()}
	}
	return fileStamp{info.Size(), info.ModTime(), info, ""}
}

func (s fileStamp) equal(o fileStamp) bool {
	return s.size == o.size && s.modTime.Equal(o.modTime) && s.err == o.err && (s.file == nil || os.SameFile(s.file, o.file))
}

func newFileCerts(files []Files, logger *slog.Logger) *fileCerts {
	g := &fileCerts{logger: logger}
	for _, f := range files {
		g.pairs = append(g.pairs, &filePair{Files: f})
	}
	return g
}

// reload reads the files that have changed since the last call, and reports whether there were any.
func (c *fileCerts) reload() (changed bool) {
	for _, p := range c.pairs {
		now := [2]fileStamp{statFile(p.Certificate), statFile(cmp.Or(p.Key, p.Certificate))}
		if p.stamps[0].equal(now[0]) && p.stamps[1].equal(now[1]) {
			continue
		}
		p.stamps, changed = now, true
		found, err := p.read()
		if p.err = err; err != nil {
			file := p.Certificate
			if e, ok := errors.AsType[*fileError](err); ok {
				file = e.file
			}
			c.logger.Error("cannot use custom certificate", "file", file, "err", err)
			continue
		}
		p.lastGood = found
		c.logger.Info("loaded custom certificate", "file", p.Certificate, "until", found.leaf.NotAfter)
	}
	return changed
}

func (p *filePair) read() (*parsedCert, error) {
	text, err := os.ReadFile(p.Certificate)
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	if p.Key == "" || p.Key == p.Certificate {
		return parsePEM(text)
	}
	key, err := os.ReadFile(p.Key)
	if err != nil {
		return nil, &fileError{p.Key, fmt.Errorf("read private key: %w", err)}
	}
	found, err := parsePEM(text, key)
	if e, ok := errors.AsType[*inputError](err); ok {
		return nil, &fileError{[]string{p.Certificate, p.Key}[e.index], fmt.Errorf("%s: %w", []string{p.Certificate, p.Key}[e.index], err)}
	}
	return found, err
}

// fileError is an error about a specific file.
type fileError struct {
	file string
	error
}

// inputError is an error about one of the inputs of parsePEM.
type inputError struct {
	index int
	error
}

// certificates returns the certificates that can be served.
func (c *fileCerts) certificates() (all []route.Certificate) {
	for _, p := range c.pairs {
		if p.lastGood != nil {
			all = append(all, p.lastGood.certificate(route.SourceFile))
		}
	}
	return all
}

// unexpired returns the certificates that have not expired. Their names need no other certificate.
func (c *fileCerts) unexpired(now time.Time) []route.Certificate {
	return slices.DeleteFunc(c.certificates(), func(c route.Certificate) bool { return now.After(c.Ends) })
}

// expiryWarning is how long before its expiry a custom certificate's status shows a warning.
const expiryWarning = 14 * 24 * time.Hour

// status returns the status of each configured certificate.
func (c *fileCerts) status(node string, now time.Time) (all []cluster.CertificateStatus) {
	for _, p := range c.pairs {
		s := cluster.CertificateStatus{Source: route.SourceFile, From: p.Certificate, Node: node}
		if p.lastGood != nil {
			s.Names, s.Begins, s.Ends = p.lastGood.names, p.lastGood.leaf.NotBefore, p.lastGood.leaf.NotAfter
			s.Trouble = p.lastGood.problem(now)
		}
		if p.err != nil {
			s.Trouble = p.err.Error()
			if p.lastGood != nil {
				s.Trouble += "; the previous certificate is served until this process exits"
			}
		}
		all = append(all, s)
	}
	return all
}

// parsedCert is a certificate chain with its private key.
type parsedCert struct {
	names      []string
	leaf       *x509.Certificate
	chain, key []byte // PEM
}

// certificate converts p to the form that the ingress serves.
func (p *parsedCert) certificate(source string) route.Certificate {
	return route.Certificate{Names: p.names, Chain: p.chain, Key: p.key, Source: source, Ends: p.leaf.NotAfter}
}

// problem describes why clients reject the certificate or soon will, or returns "".
func (p *parsedCert) problem(now time.Time) string {
	day := func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
	switch {
	case now.After(p.leaf.NotAfter):
		return fmt.Sprintf("expired on %s, so browsers reject it: replace it", day(p.leaf.NotAfter))
	case now.Before(p.leaf.NotBefore):
		return fmt.Sprintf("not valid before %s, so browsers reject it: check this host's clock", day(p.leaf.NotBefore))
	case len(p.leaf.DNSNames)+len(p.leaf.IPAddresses) == 0:
		return "the host name is only in the common name, which browsers ignore: reissue the certificate with a subjectAltName"
	case p.leaf.NotAfter.Sub(now) < min(expiryWarning, p.leaf.NotAfter.Sub(p.leaf.NotBefore)/3):
		return fmt.Sprintf("expires on %s: replace it", day(p.leaf.NotAfter))
	}
	return ""
}

// parsePEM extracts a certificate, its intermediates and its private key. They may be in one input
// or two, in any order.
func parsePEM(texts ...[]byte) (*parsedCert, error) {
	var chain []*x509.Certificate
	var key crypto.Signer
	p := new(parsedCert)
	for i, text := range texts {
		rest := bytes.TrimPrefix(text, []byte("\ufeff"))
		blocks := 0
		for {
			var block *pem.Block
			if block, rest = pem.Decode(rest); block == nil {
				break
			}
			blocks++
			switch {
			case block.Type == "CERTIFICATE", block.Type == "TRUSTED CERTIFICATE", block.Type == "X509 CERTIFICATE":
				c, err := x509.ParseCertificate(block.Bytes)
				if err != nil {
					return nil, fmt.Errorf("read certificate: %w", err)
				}
				chain = append(chain, c)
			case strings.HasSuffix(block.Type, "CERTIFICATE REQUEST"):
				return nil, errors.New("read certificate: this is a certificate signing request (CSR): use the certificate that the CA issued for it")
			case block.Type == "ENCRYPTED PRIVATE KEY", strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED"):
				return nil, errors.New("read private key: it is protected by a password: decrypt it with `openssl pkey -in KEY -out NEW`")
			case strings.HasSuffix(block.Type, "PRIVATE KEY") && key == nil:
				var err error
				if key, err = parseKey(block.Bytes); err != nil {
					return nil, err
				}
				p.key = pem.EncodeToMemory(block)
			}
		}
		op, kind, tool := "read certificate", "CERTIFICATE", "x509"
		if key == nil && len(chain) > 0 || bytes.Contains(text, []byte("PRIVATE KEY")) {
			op, kind, tool = "read private key", "PRIVATE KEY", "pkey"
		}
		switch {
		case blocks > 0:
		case len(bytes.TrimSpace(text)) == 0:
			return nil, &inputError{i, fmt.Errorf("%s: the file is empty", op)}
		case text[0] == 0x30:
			return nil, &inputError{i, fmt.Errorf("%s: the file is binary (DER or PKCS #12): convert it to PEM with `openssl %s -inform der` or `openssl pkcs12 -nodes`", op, tool)}
		default:
			return nil, &inputError{i, fmt.Errorf("%s: no complete PEM block found: expected everything from -----BEGIN %s----- to -----END %[2]s-----", op, kind)}
		}
	}
	switch {
	case len(chain) == 0:
		return nil, errors.New("read certificate: found a private key, but no certificate")
	case key == nil:
		return nil, errors.New("read private key: no key found: specify the key file too")
	}
	return p.setChain(chain, key)
}

// setChain stores the chain, with the certificate that matches the key first.
func (p *parsedCert) setChain(chain []*x509.Certificate, key crypto.Signer) (*parsedCert, error) {
	public, _ := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	for i, c := range chain {
		if public != nil && public.Equal(c.PublicKey) {
			p.leaf = c
			chain = append([]*x509.Certificate{c}, append(chain[:i:i], chain[i+1:]...)...)
			break
		}
	}
	if p.leaf == nil {
		return nil, fmt.Errorf("read certificate: the private key does not match the certificate for %s: they are from different orders, or one file is outdated", strings.Join(certNames(chain[0]), ", "))
	}
	for _, c := range chain {
		p.chain = append(p.chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	p.names = certNames(p.leaf)
	if _, err := tls.X509KeyPair(p.chain, p.key); err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	return p, nil
}

func parseKey(der []byte) (crypto.Signer, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
		return nil, fmt.Errorf("read private key: a key of type %T cannot sign", key)
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	key, err := x509.ParsePKCS1PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("read private key: %w", err)
	}
	return key, nil
}

// certNames returns the DNS names and IP addresses of a certificate, in lower case.
func certNames(c *x509.Certificate) (names []string) {
	for _, name := range c.DNSNames {
		names = append(names, strings.ToLower(name))
	}
	for _, address := range c.IPAddresses {
		names = append(names, address.String())
	}
	if len(names) == 0 && c.Subject.CommonName != "" {
		names = []string{strings.ToLower(c.Subject.CommonName)}
	}
	return names
}

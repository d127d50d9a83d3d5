// This file implements the internal CA, which issues certificates for internal domains.

package certificate

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
)

const (
	internalCALifetime = 10 * 365 * 24 * time.Hour // long, because users must install each new CA
	leafLifetime       = 30 * 24 * time.Hour
	clockSkew          = time.Hour
	// maxBackdating keeps the validity below 825 days, the most that Apple's systems accept.
	maxBackdating = 2 * 365 * 24 * time.Hour
)

// internalCA is a CA for internal names. It is separate from the CA that nodes trust, and name
// constraints restrict it to its domains.
type internalCA struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

// canSign reports whether the CA can issue a certificate for the name that is valid from now for its
// whole lifetime.
func (ca *internalCA) canSign(name string, now time.Time) bool {
	return !now.Before(ca.certificate.NotBefore) && now.Add(leafLifetime).Before(ca.certificate.NotAfter) &&
		slices.ContainsFunc(ca.certificate.PermittedDNSDomains, func(domain string) bool { return isInDomain(name, domain) })
}

// newInternalCA creates a CA for the domains. It also returns the private key in PEM format.
func newInternalCA(domains []string, now time.Time) (*internalCA, []byte, error) {
	private, key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	everything := []*net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}}
	template := &x509.Certificate{
		SerialNumber: randomSerial(), NotBefore: now.Add(-clockSkew), NotAfter: now.Add(internalCALifetime),
		Subject:  pkix.Name{Organization: []string{"cluster"}, CommonName: fmt.Sprintf("cluster internal CA for %s (%s)", domains[0], now.UTC().Format("2006-01-02"))},
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, IsCA: true, MaxPathLenZero: true, BasicConstraintsValid: true,
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: domains, ExcludedIPRanges: everything,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return nil, nil, fmt.Errorf("create internal CA: %w", err)
	}
	certificate, err := x509.ParseCertificate(der)
	return &internalCA{certificate, private}, key, err
}

func randomSerial() *big.Int {
	n, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)) // rand.Reader never fails
	return n.Add(n, big.NewInt(1))
}

// validFrom returns the start of a new certificate's validity: the time at which the previous one was
// issued. All ingress nodes serve it, so it must also be valid if this node's clock is ahead.
func validFrom(previous *cachedRecord, now time.Time) time.Time {
	from := now
	if previous != nil && len(previous.Status) > 0 && previous.Status[0].Source == route.SourceInternal {
		if issued := previous.Status[0].Ends.Add(-leafLifetime); issued.Before(now) && now.Sub(issued) < maxBackdating {
			from = issued
		}
	}
	return from.Add(-clockSkew)
}

// sign issues a certificate for the name.
func (ca *internalCA) sign(name string, from, now time.Time) (*parsedCert, error) {
	private, key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: randomSerial(), NotBefore: from, NotAfter: now.Add(leafLifetime), DNSNames: []string{name}, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.certificate, private.Public(), ca.key)
	if err != nil {
		return nil, fmt.Errorf("sign %q: %w", name, err)
	}
	return parsePEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), key)
}

// loadInternalCAs returns the CAs in the record. It skips those whose key is missing.
func loadInternalCAs(record *cachedRecord) (all []*internalCA) {
	if record == nil {
		return nil
	}
	var keys []crypto.Signer
	for rest := record.Secret; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if key, err := parseKey(block.Bytes); err == nil {
			keys = append(keys, key)
		}
	}
	for rest := []byte(record.Authority); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return all
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			continue
		}
		for _, key := range keys {
			if public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool }); ok && public.Equal(certificate.PublicKey) {
				all = append(all, &internalCA{certificate, key})
			}
		}
	}
}

// issueInternal issues a certificate for the name from the internal CA, and stores it.
func (m *Manager) issueInternal(ctx context.Context, w certRequest) {
	now := time.Now()
	c := m.newRecordWriter(w.name, w.observed)
	ca, err := m.internalCAFor(ctx, w.name, now)
	if err != nil {
		m.postponeOnError(w.name, err)
		return
	}
	got, err := ca.sign(w.name, validFrom(w.observed, now), now)
	if err != nil {
		m.Logger.Error("cannot issue a certificate for an internal name", "name", w.name, "err", err)
		m.postpone(w.name, time.Minute)
		return
	}
	m.postponeOnError(w.name, c.update(ctx, got.key, func(f *certState) {
		f.clearOrder()
		f.Orders = append(slices.DeleteFunc(f.Orders, func(at int64) bool { return now.Sub(time.Unix(at, 0)) > week }), now.Unix())
		f.setCertificate(got, w)
	}))
}

// internalCAFor returns the CA that can sign the name. The first ingress that needs a CA creates
// it. Existing CAs are kept because users already trust them, so a newly configured domain gets its
// own CA.
func (m *Manager) internalCAFor(ctx context.Context, name string, now time.Time) (*internalCA, error) {
	m.internalCAMu.Lock()
	defer m.internalCAMu.Unlock()
	cached := m.lookupRecord(cluster.CertificateAuthorityKey)
	all := loadInternalCAs(cached)
	for _, i := range all {
		if i.canSign(name, now) {
			return i, nil
		}
	}
	var domains []string
	for _, domain := range m.Inside {
		if domain = normalizeDomain(domain); domain != "" && !slices.ContainsFunc(all, func(i *internalCA) bool { return i.canSign(domain, now) }) {
			domains = append(domains, domain)
		}
	}
	if len(domains) == 0 {
		return nil, errors.New("the name is not in any configured domain")
	}
	ca, key, err := newInternalCA(domains, now)
	if err != nil {
		return nil, err
	}
	record := cluster.CertificateRecord{Key: cluster.CertificateAuthorityKey}
	var f certState
	if cached != nil && len(all) > 0 { // otherwise the old CAs have no usable keys and are dropped
		f, record.Secret = cached.certState.clone(), slices.Clone(cached.Secret)
	}
	if cached != nil {
		record.Index = cached.Index
	}
	f.Authority += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.certificate.Raw}))
	f.Domains = append(slices.Clip(f.Domains), domains...)
	record.Secret = append(record.Secret, key...)
	if record.Text, err = marshalState(&f); err != nil {
		return nil, err
	}
	if _, err := m.write(ctx, record); err != nil {
		return nil, err
	}
	m.Logger.Info("created the internal CA; run `cluster ingress certificate trust` to see how to make browsers trust it")
	return ca, nil
}

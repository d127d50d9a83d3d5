// Command acmeserver is an ACME server for tests, on loopback. It runs Pebble, Let's Encrypt's test
// CA, with a private DNS server that resolves every name to 127.0.0.1, except atN.example.org to
// 127.0.0.N for N up to 9. It contacts no other host.
//
//	acmeserver -dir DIR -http PORT -tls PORT
//
// It validates challenges at the given ports, and exits when its standard input closes. DIR has
// these files:
//
//	ca.pem      verifies the server's own HTTPS
//	root.pem    verifies the certificates that it issues
//	dns         the address of its DNS server
//	directory   the ACME directory URL, written once the server is listening
//	txt         input: TXT records, one name and value per line; the last line for a name counts
//	cname       input: CNAME records, in the same format
//
// A POST to /set-renewal-info/ overrides the renewal information (ARI) of a certificate.
package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

func main() {
	dir := flag.String("dir", "", "where files are written")
	httpPort := flag.Int("http", 80, "port of http-01")
	tlsPort := flag.Int("tls", 443, "port of tls-alpn-01")
	flag.Parse()
	if err := run(*dir, *httpPort, *tlsPort); err != nil {
		log.Fatal(err)
	}
}

func run(dir string, httpPort, tlsPort int) error {
	names, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	zone := &dns.Server{Listener: names, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		answer(dir, w, question)
	})}
	go zone.ActivateAndServe()

	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	logger := log.New(os.Stdout, "", log.LstdFlags|log.Lmicroseconds)
	store := db.NewMemoryStore()
	signer := ca.New(logger, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {Description: "for tests", ValidityPeriod: 90 * 24 * 3600},
		"shortlived": {Description: "for IP addresses", ValidityPeriod: 160 * 3600}})
	front := wfe.New(logger, store, va.New(logger, httpPort, tlsPort, false, names.Addr().String(), store), signer, []string{"authority.test"}, false, false, 0, 0)

	pair, own, err := certificate()
	if err != nil {
		return err
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		return err
	}
	for _, f := range []struct {
		name string
		text []byte
	}{{"ca.pem", own}, {"root.pem", signer.GetRootCert(0).PEM()}, {"dns", []byte(names.Addr().String())}, {"directory", []byte("https://" + listener.Addr().String() + wfe.DirectoryPath)}} {
		path := filepath.Join(dir, f.name)
		if err := os.WriteFile(path+".new", f.text, 0o644); err != nil {
			return err
		}
		if err := os.Rename(path+".new", path); err != nil {
			return err
		}
	}
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	mux := http.NewServeMux()
	mux.Handle("/", front.Handler())
	mux.Handle("/set-renewal-info/", front.ManagementHandler())
	return http.Serve(listener, mux)
}

// answer resolves all names to loopback, and reads TXT and CNAME records from their files.
func answer(dir string, w dns.ResponseWriter, question *dns.Msg) {
	reply := new(dns.Msg)
	reply.SetReply(question)
	q := question.Question[0]
	head := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: 1}
	switch q.Qtype {
	case dns.TypeA:
		at := net.IPv4(127, 0, 0, 1)
		if len(q.Name) > 3 && strings.EqualFold(q.Name[:2], "at") && q.Name[2] >= '1' && q.Name[2] <= '9' && q.Name[3] == '.' {
			at = net.IPv4(127, 0, 0, q.Name[2]-'0')
		}
		reply.Answer = []dns.RR{&dns.A{Hdr: head, A: at}}
	case dns.TypeCNAME, dns.TypeTXT:
		if target := lookUp(filepath.Join(dir, "cname"), q.Name); target != "" {
			alias := &dns.CNAME{Hdr: head, Target: target}
			alias.Hdr.Rrtype, head.Name = dns.TypeCNAME, target
			reply.Answer = []dns.RR{alias}
		}
		if value := lookUp(filepath.Join(dir, "txt"), head.Name); value != "" && q.Qtype == dns.TypeTXT {
			reply.Answer = append(reply.Answer, &dns.TXT{Hdr: head, Txt: []string{value}})
		}
	}
	w.WriteMsg(reply)
}

// lookUp returns the last value for the name in the file, or "".
func lookUp(file, wanted string) (last string) {
	text, _ := os.ReadFile(file) // it may not exist yet
	for line := range bytes.Lines(text) {
		if name, value, _ := strings.Cut(strings.TrimSpace(string(line)), " "); strings.EqualFold(name, wanted) {
			last = value
		}
	}
	return last
}

// certificate creates the certificate for the server's own HTTPS.
func certificate() (tls.Certificate, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, nil, err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, nil, fmt.Errorf("sign: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

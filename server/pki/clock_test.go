package pki

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

const day = 24 * time.Hour

// TestHandshakeToleratesWrongClocks measures times from the cluster's bootstrap.
func TestHandshakeToleratesWrongClocks(t *testing.T) {
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	const years = 2 * 365 * day
	ca := newTestCA(t)
	type side struct {
		issued time.Duration // by the issuer's clock
		clock  time.Duration // the node's own time
	}
	right := side{10 * day, 12 * day}
	for name, test := range map[string]struct {
		one, other side
		ok         bool
	}{
		"right clocks":                           {right, right, true},
		"a clock ahead":                          {right, side{10 * day, 12*day + years}, true},
		"a clock behind":                         {right, side{10 * day, 12*day - years}, true},
		"both clocks off in opposite directions": {side{10 * day, years}, side{11 * day, -years}, true},
		"both ahead":                             {side{10 * day, years}, side{11 * day, years}, true},
		"behind, with one of 1970 of its own":    {right, side{-begin.Sub(time.Unix(0, 0)), -begin.Sub(time.Unix(0, 0))}, false},
		"ahead, and issued by such a clock":      {right, side{10*day + years, 12 * day}, true},
		"jumped back after it was issued":        {right, side{14 * day, 12 * day}, true},
		"just expired, the clock right":          {side{31 * day, 32 * day}, side{0, 32 * day}, false},
		"expired by years, the clock right":      {side{years, years}, side{0, years}, false},
		"expired, and the clock set back for it": {side{31 * day, 32 * day}, side{0, 15 * day}, false},
		"both expired together":                  {side{0, years}, side{10 * day, years}, true},
		"offline until all other nodes renewed":  {side{40 * day, 41 * day}, side{0, 41 * day}, false},
	} {
		config := func(id byte, s side) *tls.Config {
			return TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{id}, RoleServer, begin.Add(s.issued)), func() time.Time { return begin.Add(s.clock) }, "raft/1")
		}
		for _, pair := range [][2]side{{test.one, test.other}, {test.other, test.one}} {
			serverErr, clientErr := handshake(config(1, pair[0]), config(2, pair[1]))
			if ok := serverErr == nil && clientErr == nil; ok != test.ok {
				t.Errorf("%s: server error %v, client error %v; want success = %v", name, serverErr, clientErr, test.ok)
			}
		}
	}
}

func TestHandshakeSurvivesClockJumps(t *testing.T) {
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	ca := newTestCA(t)
	now := begin
	server := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{1}, RoleServer, begin), func() time.Time { return begin.Add(day) }, "raft/1")
	client := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, begin), func() time.Time { return now }, "raft/1")
	for _, jump := range []time.Duration{day, 730 * day, -730 * day, 40 * day, -day, 3 * time.Hour, 100 * 365 * day} {
		now = begin.Add(jump)
		if serverErr, clientErr := handshake(server, client); serverErr != nil || clientErr != nil {
			t.Errorf("clock off by %v: server error %v, client error %v; want none", jump, serverErr, clientErr)
		}
	}
}

// A server extends its expired certificate. Its clock may be ahead alone, or all may have stepped, which
// leaves the newer certificates valid.
func TestExtendedCertificateWorksWhicheverClockIsRight(t *testing.T) {
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	ca := newTestCA(t)
	for name, c := range map[string]struct{ own, peerIssued, peer time.Duration }{
		"ahead alone": {365 * day, day, 2 * day},
		"all stepped": {35 * day, 10 * day, 35 * day},
	} {
		own, now := *issueLeaf(t, ca, cluster.ID{1}, RoleServer, begin)(), begin.Add(c.own)
		text, err := ca.IssueSince(cluster.ID{1}, RoleServer, own.Leaf.PublicKey.(*ecdsa.PublicKey), own.Leaf.NotBefore, now)
		if err != nil {
			t.Fatal(err)
		}
		block, _ := pem.Decode(text)
		if own.Leaf, err = x509.ParseCertificate(block.Bytes); err != nil || !Due(own.Leaf, now) {
			t.Fatalf("%s: %v, want a certificate that the leader renews at once", name, err)
		}
		own.Certificate = [][]byte{block.Bytes}
		extended := TLS(ca.Certificate, func() *tls.Certificate { return &own }, func() time.Time { return now }, "raft/1")
		peer := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, begin.Add(c.peerIssued)), func() time.Time { return begin.Add(c.peer) }, "raft/1")
		if serverErr, clientErr := handshake(peer, extended); serverErr != nil || clientErr != nil {
			t.Errorf("%s: server error %v, client error %v; want none", name, serverErr, clientErr)
		}
	}
}

package web

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// listen serves the node's RPC port on a free port of the address until the test ends.
func listen(t *testing.T, who *link.Identity, address string) string {
	t.Helper()
	listener, err := net.Listen("tcp", address+":0")
	if err != nil {
		t.Fatal(err)
	}
	port, ended := link.NewMux(link.PortConfig{Listener: listener, Identity: who, Logger: slog.New(slog.DiscardHandler)}), make(chan error)
	ctx, end := context.WithCancel(context.Background())
	go func() { ended <- port.Run(ctx) }()
	t.Cleanup(func() { end(); <-ended })
	return listener.Addr().String()
}

// TestAPICertificateCoversOnlyVerifiedAddress checks that a node cannot get a certificate to
// impersonate a server.
func TestAPICertificateCoversOnlyVerifiedAddress(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	first := c.bootstrap()
	who, err := join(t, first.token(api.JoinTokenRequest{Role: "client"}), nil)
	if err != nil {
		t.Fatal(err)
	}
	ask, _ := first.asNode(who)
	key, err := who.PublicDER()
	if err != nil {
		t.Fatal(err)
	}
	own := listen(t, who, "127.0.0.2")
	_, port, _ := net.SplitHostPort(own)
	for _, headers := range []struct{ rpc, refusal string }{
		{first.address, "a different node responds at " + first.address},
		{closingAddress(t), "cannot reach it"},
		{own, ""},
	} {
		c.add(cluster.Member{Record: cluster.Record{Node: who.ID(), Name: pki.ServerName, RPC: headers.rpc, HTTP: "192.0.2.1:4646"}, State: cluster.MemberAlive})
		text, err := ask.IssueAPICert(t.Context(), who.ID(), key)
		if headers.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), headers.refusal) {
				t.Errorf("at %s: %v, want %q", headers.rpc, err, headers.refusal)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := x509.ParseCertificate(text)
		if err != nil {
			t.Fatal(err)
		}
		for name, valid := range map[string]bool{"127.0.0.2": true, "localhost": true, "192.0.2.1": false, pki.ServerName: false, "new": false} {
			if err := leaf.VerifyHostname(name); (err == nil) != valid {
				t.Errorf("%s: %v, want valid = %v", name, err, valid)
			}
		}
		if _, _, node := pki.Identity(leaf); node || leaf.CheckSignatureFrom(first.identity.Authority()) != nil {
			t.Error("the certificate has a node identity or is not signed by the cluster CA")
		}
	}
	c.add(cluster.Member{Record: cluster.Record{Node: newID(t), Name: "b", Server: true, RPC: "127.0.0.2:" + port}, State: cluster.MemberDead})
	if _, err := ask.IssueAPICert(t.Context(), who.ID(), key); err == nil || !strings.Contains(err.Error(), "server b also uses address") {
		t.Errorf("at a server's address: %v, want an error that server b uses it", err)
	}
}

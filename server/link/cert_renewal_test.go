package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/pki"
)

func TestSkewedClockDoesNotCauseRenewalLoop(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, off := range []time.Duration{2 * year, -2 * year, -20 * 24 * time.Hour} { // offset of the issuer's clock from this host's
		synctest.Test(t, func(t *testing.T) {
			ca := newTestCA(t)
			log := new(logBuffer)
			var asked atomic.Int32
			var wrong atomic.Int64
			wrong.Store(int64(off))
			identity := ca.identity(nodeID, pki.RoleClient)
			renewal := Renewal{Identity: identity, Logger: slog.New(slog.NewTextHandler(log, nil)), Addresses: func() []string { return nil },
				Ask: func(context.Context, []byte) ([]byte, error) {
					asked.Add(1)
					return ca.authority.Issue(identity.ID(), identity.Role(), identity.Public(), time.Now().Add(time.Duration(wrong.Load())))
				}}
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			go func() { done <- KeepCertificate(ctx, renewal) }()
			<-time.After(pki.LeafLifetime/2 + 4*time.Hour)
			synctest.Wait()
			if n := asked.Load(); n < 2 || n > 1+4*6 {
				t.Errorf("clock off by %v: %d renewals in 4 hours, want 2 to 25", off, n)
			}
			if n := strings.Count(log.String(), "correct the clock"); n != 1 {
				t.Errorf("clock off by %v: %d warnings, want 1:\n%s", off, n, log)
			}
			wrong.Store(0)
			<-time.After(clockSkewRenewalDelay + time.Second)
			synctest.Wait()
			if now := time.Now(); identity.Due(now) {
				t.Errorf("after the clock was corrected, the certificate expires at %v and is still due at %v", identity.Leaf().NotAfter, now)
			}
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

func TestSettingTheClockEndsTheLongRenewalDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var days, asked atomic.Int32
		days.Store(100)
		clock := hostclock.Open(hostclock.Config{Path: filepath.Join(t.TempDir(), "clock.json"), Wall: func() time.Time { return time.Now().AddDate(0, 0, int(days.Load())) }})
		clock.Now()
		ca := newTestCA(t)
		identity := ca.identity(nodeID, pki.RoleClient)
		go KeepCertificate(t.Context(), Renewal{Identity: identity, Clock: clock, Logger: slog.New(slog.DiscardHandler),
			Ask: func(context.Context, []byte) ([]byte, error) {
				asked.Add(1)
				return ca.authority.Issue(identity.ID(), identity.Role(), identity.Public(), time.Now())
			}})
		<-time.After(2 * renewalInterval)
		days.Store(200)
		clock.Now()
		if <-time.After(time.Second); asked.Load() != 2 {
			t.Errorf("%d renewals, want one at the start and one after the step", asked.Load())
		}
	})
}

// A host without a hardware clock cannot tell that it was off for months.
func TestNewerServerCertificateCausesRenewal(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		role     pki.Role
		later    time.Duration
		extended bool
		want     int32
	}{
		"server, months later": {role: pki.RoleServer, later: 90 * day, want: 1},
		"server, days later":   {role: pki.RoleServer, later: 14 * day},
		"extended":             {role: pki.RoleServer, later: 90 * day, extended: true},
		"client":               {role: pki.RoleClient, later: 90 * day},
	} {
		synctest.Test(t, func(t *testing.T) {
			ca, issued := newTestCA(t), time.Now().Add(c.later)
			identity, peer := ca.identity(nodeID, pki.RoleClient), ca.identity(otherID, c.role)
			var since time.Time
			if c.extended {
				since = time.Now()
			}
			certificate, err := ca.authority.IssueSince(otherID, c.role, peer.Public(), since, issued)
			if err := errors.Join(err, peer.Install(certificate)); err != nil {
				t.Fatal(err)
			}
			var asked atomic.Int32
			go KeepCertificate(t.Context(), Renewal{Identity: identity, Logger: slog.New(slog.DiscardHandler),
				Ask: func(context.Context, []byte) ([]byte, error) {
					asked.Add(1)
					return ca.authority.Issue(identity.ID(), identity.Role(), identity.Public(), time.Now())
				}})
			synctest.Wait()
			state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{peer.Leaf()}, NegotiatedProtocol: ProtocolHTTP1}
			if err := identity.TLS(ProtocolHTTP1).VerifyConnection(state); err != nil {
				t.Fatal(err)
			}
			for _, wait := range []time.Duration{time.Second, time.Hour} {
				if <-time.After(wait); asked.Load() != c.want {
					t.Errorf("%s: %d renewals after %v, want %d", name, asked.Load(), wait, c.want)
				}
			}
		})
	}
}

func TestExpiredCertificateTriesTheJoinPortFirst(t *testing.T) {
	for age, want := range map[time.Duration]string{pki.LeafLifetime * 3 / 4: "member, join port", 2 * pki.LeafLifetime: "join port, member"} {
		var tried []string
		r := Renewal{Identity: newTestCA(t).identity(nodeID, pki.RoleClient), Addresses: func() []string { return []string{"server:4647"} },
			Ask: func(context.Context, []byte) ([]byte, error) {
				tried = append(tried, "member")
				return nil, errors.New("refused")
			},
			Dial: func(context.Context, string, string) (net.Conn, error) {
				tried = append(tried, "join port")
				return nil, errors.New("refused")
			}}
		if err := r.RenewIfDue(t.Context(), time.Now().Add(age)); err == nil || strings.Join(tried, ", ") != want {
			t.Errorf("age %v: tried %q with the result %v, want %s and an error", age, tried, err, want)
		}
	}
}

func TestFailedRenewalIsAnErrorOnlyIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		identity, log := newTestCA(t).identity(nodeID, pki.RoleClient), new(logBuffer)
		<-time.After(2 * pki.LeafLifetime)
		go KeepCertificate(t.Context(), Renewal{Identity: identity, Logger: slog.New(slog.NewTextHandler(log, nil)),
			Ask: func(context.Context, []byte) ([]byte, error) { return nil, errors.New("connection refused") }})
		for wantErrors, wait := range []time.Duration{renewalInterval / 2, time.Hour} {
			<-time.After(wait)
			if text := log.String(); strings.Count(text, "level=WARN") != 1 || strings.Count(text, "level=ERROR") != wantErrors {
				t.Errorf("after %v, want one warning and %d errors:\n%s", wait, wantErrors, text)
			}
		}
	})
}

package server

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

func ledBy(id cluster.ID) func() Leadership { return func() Leadership { return Leadership{ID: id} } }

func TestCertificateIsRenewedWhileRunning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		identity, err := ensureIdentity(dir, nodeID)
		if err != nil {
			t.Fatal(err)
		}
		log := new(logBuffer)
		s := &caManager{identity: identity, logger: slog.New(slog.NewTextHandler(log, nil)), leadership: ledBy(nodeID),
			keys: caKeyStore{dir: dir, identity: identity, sealedInState: func() []byte { return nil }}}
		config := identity.TLS(link.ProtocolHTTP1)
		first, err := config.GetCertificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- s.runCertRenewal(ctx) }()
		for range 3 {
			before := identity.Leaf()
			<-time.After(pki.LeafLifetime/2 + certRenewalInterval)
			synctest.Wait()
			now, err := config.GetCertificate(nil)
			if err != nil {
				t.Fatal(err)
			}
			if now.Leaf == before || now.Leaf.NotAfter.Before(time.Now().Add(pki.LeafLifetime-time.Hour)) {
				t.Fatalf("after half its life the certificate is valid until %v, want it renewed for a full lifetime", now.Leaf.NotAfter)
			}
		}
		cancel()
		if err := <-done; err != nil || log.String() != "" {
			t.Errorf("runCertRenewal returned %v and logged %q, want nil and no log", err, log)
		}
		again, err := ensureIdentity(dir, nodeID)
		if err != nil {
			t.Fatal(err)
		}
		if again.Leaf().SerialNumber.Cmp(first.Leaf.SerialNumber) == 0 {
			t.Error("the renewed certificate is not on disk")
		}
		// After the clock is set back by years, the certificate is not yet valid and is replaced.
		s.identity = again
		if err := s.renewCertificate(time.Now().AddDate(-2, 0, 0)); err != nil {
			t.Fatal(err)
		}
		if leaf := again.Leaf(); leaf.NotBefore.After(time.Now().AddDate(-2, 0, 0)) {
			t.Errorf("the certificate is valid from %v, want at least 2 years ago", leaf.NotBefore)
		}
	})
}

func TestFollowerIssuesOwnCertificateOnlyOnceItHasExpired(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		identity, err := ensureIdentity(dir, nodeID)
		if err != nil {
			t.Fatal(err)
		}
		s := &caManager{identity: identity, logger: slog.New(slog.DiscardHandler), keys: caKeyStore{dir: dir, identity: identity, sealedInState: func() []byte { return nil }}}
		ctx, cancel := context.WithCancel(t.Context())
		var led atomic.Bool
		led.Store(true)
		s.leadership = func() (l Leadership) {
			if led.Load() {
				l.ID = cluster.ID{9}
			}
			return l
		}
		done := make(chan error, 1)
		first := identity.Leaf()
		<-time.After(pki.LeafLifetime * 3 / 4)
		go func() { done <- s.runCertRenewal(ctx) }()
		<-time.After(10 * certRenewalInterval)
		synctest.Wait()
		if identity.Leaf() != first {
			t.Error("a follower issued a certificate to itself")
		}
		led.Store(false)
		<-time.After(certRenewalInterval)
		synctest.Wait()
		if identity.Leaf() == first {
			t.Error("the certificate was not renewed without another leader")
		}

		led.Store(true)
		second := identity.Leaf()
		<-time.After(pki.LeafLifetime + 2*certRenewalInterval)
		synctest.Wait()
		if leaf := identity.Leaf(); !leaf.NotAfter.After(time.Now()) || !leaf.NotBefore.Equal(second.NotBefore) {
			t.Errorf("an expired follower has a certificate from %v to %v, want one from %v that is valid now", leaf.NotBefore, leaf.NotAfter, second.NotBefore)
		}
		led.Store(false)
		extended := identity.Leaf()
		<-time.After(2 * certRenewalInterval)
		synctest.Wait()
		if identity.Leaf() != extended {
			t.Error("during an election, a follower replaced its extended certificate by its own clock")
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestExpiredCertificateIsReplacedAsSoonAsTheClockIsSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		identity, err := ensureIdentity(dir, nodeID)
		if err != nil {
			t.Fatal(err)
		}
		var months atomic.Int64
		clock := hostclock.Open(hostclock.Config{Path: filepath.Join(dir, "clock.json"), Wall: func() time.Time { return time.Now().AddDate(0, int(months.Load()), 0) }})
		s := &caManager{identity: identity, clock: clock, leadership: ledBy(cluster.ID{9}), keys: caKeyStore{dir: dir, identity: identity, sealedInState: func() []byte { return nil }}}
		go s.runCertRenewal(t.Context())
		synctest.Wait()
		months.Store(2)
		later := clock.Now()
		synctest.Wait()
		if leaf := identity.Leaf(); !leaf.NotAfter.After(later) || leaf.NotBefore.After(time.Now()) {
			t.Errorf("the certificate is valid from %v to %v, want it valid before and after the step", leaf.NotBefore, leaf.NotAfter)
		}
	})
}

func TestFollowerThatHasNotReplayedTheCAKeyLogsNoRenewalError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		identity, err := ensureIdentity(t.TempDir(), nodeID)
		if err != nil {
			t.Fatal(err)
		}
		log := new(logBuffer)
		s := &caManager{identity: identity, logger: slog.New(slog.NewTextHandler(log, nil)), leadership: ledBy(cluster.ID{9}),
			keys: caKeyStore{dir: t.TempDir(), identity: identity, sealedInState: func() []byte { return nil }}}
		<-time.After(2 * pki.LeafLifetime)
		go s.runCertRenewal(t.Context())
		if <-time.After(2 * certRenewalInterval); log.String() != "" {
			t.Errorf("logged %s", log)
		}
	})
}

// A truncated seal key is invalid, and the leader would reject it.
func TestDamagedSealKeyIsRegenerated(t *testing.T) {
	v := caKeyStore{dir: t.TempDir()}
	for _, before := range [][]byte{nil, {}, make([]byte, sealKeySize-1), make([]byte, sealKeySize+1)} {
		if before != nil {
			if err := os.WriteFile(filepath.Join(v.dir, sealKeyFile), before, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		generated, err := v.ensureSealKey()
		if err != nil || len(generated) != sealKeySize {
			t.Errorf("a key of %d bytes was replaced by one of %d, %v; want %d", len(before), len(generated), err, sealKeySize)
		}
		if again, err := v.ensureSealKey(); err != nil || !bytes.Equal(again, generated) {
			t.Errorf("a valid seal key was replaced: %v", err)
		}
	}
}

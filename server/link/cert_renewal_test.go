package link

import (
	"context"
	"log/slog"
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

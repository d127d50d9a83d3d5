package link

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

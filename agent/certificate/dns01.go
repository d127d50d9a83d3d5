// This file implements the ACME dns-01 challenge: the hook that creates the TXT record, and the lock
// that gives one order at a time the use of that record.

package certificate

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	hookTimeout = 5 * time.Minute
	// maxTXTCacheTime is the longest that a CA is assumed to cache a TXT record, whatever its TTL.
	maxTXTCacheTime = time.Minute
)

// withTXTRecord calls validate while the challenge's TXT record has the value.
func (a *orderAttempt) withTXTRecord(ctx context.Context, value string, validate func() error) error {
	m, name := a.manager, a.request.name
	lookup := m.newTXTLookup()
	a.txtName = "_acme-challenge." + strings.TrimPrefix(name, "*.") + "."
	if !m.ACME.IgnoreCNAME {
		a.txtName, a.dnsProblem = lookup.followCNAME(ctx, a.txtName)
	}
	unlock, waited, err := m.lockTXTRecord(ctx, a.txtName)
	if err != nil {
		return err
	}
	defer unlock()
	lockedAt := time.Now()
	defer func() {
		if err := m.runHook(context.WithoutCancel(ctx), "cleanup", name, a.txtName, value); err != nil {
			m.Logger.Warn("cannot remove the DNS challenge record", "name", name, "err", err)
		}
	}()
	if err := m.runHook(ctx, "present", name, a.txtName, value); err != nil {
		return err
	}
	ttl, problem := lookup.awaitTXT(ctx, a.txtName, value, m.ACME.PropagationTimeout)
	if problem != "" { // the CA may see the record anyway, as with split-horizon DNS
		a.dnsProblem = strings.TrimPrefix(a.dnsProblem+"; "+problem, "; ")
		m.Logger.Warn("DNS check found a problem; the ACME order may fail", "name", name, "why", a.dnsProblem)
	}
	if waited { // the CA may still have the previous order's value in its cache
		if !timeutil.Sleep(ctx, time.Until(lockedAt.Add(min(ttl, maxTXTCacheTime)))) {
			return ctx.Err()
		}
	}
	return validate()
}

var errTXTRecordBusy = errors.New("other orders use the TXT record")

// lockTXTRecord waits until no other order in the cluster uses the TXT record. A name and its
// wildcard share one, as do names with the same CNAME target, and many hooks keep only one value per
// record. waited reports whether another order had the lock.
func (m *Manager) lockTXTRecord(ctx context.Context, txtName string) (unlock func(), waited bool, err error) {
	digest := sha256.Sum256([]byte(txtName))
	key := lockPrefix + hex.EncodeToString(digest[:8])
	for ; ; waited = true {
		lock, free := &recordWriter{manager: m, key: key}, true
		if held := m.lookupRecord(key); held != nil {
			lock.index, free = held.Index, time.Since(held.seenAt) >= leaseTimeout
		}
		if free {
			err := lock.update(ctx, nil, func(f *certState) { f.Claim = m.Node })
			if err == nil {
				return lock.holdLock(ctx), waited, nil
			}
			if cluster.CodeOf(err) != cluster.CodeConflict {
				return nil, waited, err
			}
		}
		if !timeutil.Sleep(ctx, time.Second) {
			return nil, waited, errTXTRecordBusy
		}
	}
}

// holdLock renews the lease of a lock record until unlock is called, which deletes the record. The
// lock outlasts ctx, so that it covers the hook's cleanup.
func (w *recordWriter) holdLock(ctx context.Context) (unlock func()) {
	ctx = context.WithoutCancel(ctx)
	holding, release := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() { w.renewLease(holding, release) })
	return func() {
		release()
		renewer.Wait()
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		w.manager.Store.Write(ctx, cluster.CertificateRecord{Key: w.key, Index: w.index}) // on failure, the lease expires
	}
}

// runHook runs the DNS hook with the arguments of lego's "exec" provider and the environment
// variables of certbot's hooks.
func (m *Manager) runHook(ctx context.Context, verb, name, txtName, value string) error {
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.ACME.Hook, verb, txtName, value)
	cmd.Env = append(os.Environ(), "CERTBOT_DOMAIN="+strings.TrimPrefix(name, "*."), "CERTBOT_VALIDATION="+value)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	output := strings.TrimSpace(string(out))
	output = output[max(0, len(output)-300):]
	return &operatorError{fmt.Sprintf("the DNS hook failed: `%s %s %s …`: %v: %q", m.ACME.Hook, verb, txtName, err, output)}
}

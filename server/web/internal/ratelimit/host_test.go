package ratelimit

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

func TestJoinLimiterThrottlesFloods(t *testing.T) {
	var g HostLimiter
	now := time.Unix(1_800_000_000, 0)
	a, b := addressOf("10.0.0.1:1"), addressOf("10.0.0.2:1")
	for range hostBurst {
		if wait := g.Reserve(a, now); wait != 0 {
			t.Fatalf("wait within the burst = %s, want 0", wait)
		}
	}
	if wait := g.Reserve(a, now); wait != time.Second/hostRate {
		t.Errorf("wait after the burst = %s, want %s", wait, time.Second/hostRate)
	}
	if g.Reserve(b, now) != 0 || g.Reserve(a, now.Add(time.Second/hostRate)) != 0 {
		t.Error("another host is throttled, or the throttle does not expire")
	}
	for range maxFreeFailures {
		g.RecordFailure(b, now)
	}
	if g.Reserve(b, now) != 0 {
		t.Error("the first failures caused a backoff")
	}
	for i := range 20 {
		g.RecordFailure(b, now)
		if wait := g.Reserve(b, now); wait != min(blockBackoff.Min<<i, blockBackoff.Max) {
			t.Errorf("after %d excess failures: wait = %s, want %s", i+1, wait, min(blockBackoff.Min<<i, blockBackoff.Max))
		}
	}
	g.RecordSuccess(b)
	if g.Reserve(b, now) != 0 {
		t.Error("a valid token did not reset the backoff")
	}
	for i := range 2 * maxHosts {
		g.Reserve(addressOf(fmt.Sprintf("10.%d.%d.3:1", i/256, i%256)), now)
	}
	if len(g.hosts) > maxHosts {
		t.Errorf("%d hosts are tracked, want at most %d", len(g.hosts), maxHosts)
	}
	if HostKey(addressOf("[2001:db8::1]:1")) != HostKey(addressOf("[2001:db8::2]:1")) {
		t.Error("addresses in one IPv6 prefix have different host keys")
	}
}

func addressOf(hostPort string) netip.Addr { return netip.MustParseAddrPort(hostPort).Addr() }

func TestSuccessfulRequestsDoNotCountTowardTheTotal(t *testing.T) {
	var l HostLimiter
	now := time.Unix(1000, 0)
	for i := range 4 * totalBurst {
		host := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
		if wait := l.Reserve(host, now); wait > 0 {
			t.Fatalf("host %d must wait %v, want 0", i, wait)
		}
		l.RecordSuccess(host)
	}
}

package hostfacts

import (
	"context"
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestRotationRepeatsFailedPeers(t *testing.T) {
	peers, turn := []cluster.ID{{5}, {1}, {4}, {2}}, rotation{cluster.ID{3}}
	failed := []cluster.NodeFault{{Peer: cluster.ID{5}}, {Peer: cluster.ID{9}}} // the second has left
	for i, want := range [][]cluster.ID{{{5}, {4}, {1}}, {{5}, {2}, {4}}, {{5}, {1}, {2}}} {
		if got := turn.next(peers, failed, 2); !slices.Equal(got, want) {
			t.Errorf("run %d probes %v, want %v", i, got, want)
		}
	}
}

func TestResolversAreQueriedOnlyAfterFailedLookup(t *testing.T) {
	var lookups uint64
	var second string
	var faults []cluster.NodeFault
	check := resolverCheck(func() uint64 { return lookups }, func(context.Context) []api.ResolverFacts {
		return []api.ResolverFacts{{Error: "refused"}, {Error: second}}
	})
	for _, step := range []struct {
		name    string
		lookups uint64
		second  string
		want    int
	}{{"unused", 0, "refused", 0}, {"failed lookup", 1, "refused", 1}, {"still broken", 1, "refused", 1}, {"one works", 2, "", 0}, {"unused again", 2, "refused", 0}} {
		lookups, second = step.lookups, step.second
		if faults = check(t.Context(), faults); len(faults) != step.want {
			t.Errorf("%s: faults = %+v, want %d", step.name, faults, step.want)
		}
	}
}

func TestClockFaults(t *testing.T) {
	now := time.Unix(1e9, 0)
	servers := []time.Time{now, now.Add(time.Hour), now}
	if got := clockFaults(now.Add(50*time.Second), servers); got != nil {
		t.Errorf("faults with one wrong server = %+v, want none", got)
	}
	for skew, want := range map[time.Duration]string{time.Hour: "1h0m ahead", -2 * time.Minute: "2m behind"} {
		if got := clockFaults(now.Add(skew), servers); len(got) != 1 || !strings.Contains(got[0].Text, want) {
			t.Errorf("faults = %+v, want one with %q", got, want)
		}
	}
}

func TestMajorityOfServersConfirmsAClock(t *testing.T) {
	now := time.Unix(1e9, 0)
	same, other := now.Add(time.Second), now.AddDate(1, 0, 0)
	for name, c := range map[string]struct {
		isServer bool
		trusted  []time.Time
		servers  int
		want     bool
	}{
		"single server":                  {true, nil, 1, false},
		"all servers boot in the past":   {true, nil, 3, false},
		"server and one of two others":   {true, []time.Time{same, other}, 3, true},
		"server and one of four others":  {true, []time.Time{same}, 5, false},
		"server against the others":      {true, []time.Time{other, other}, 3, false},
		"client and its only server":     {false, []time.Time{same}, 1, true},
		"client and one of three":        {false, []time.Time{same, other, other}, 3, false},
		"client and two of three":        {false, []time.Time{same, same}, 3, true},
		"client without a live server":   {false, nil, 1, false},
		"client that knows of no server": {false, nil, 0, false},
	} {
		if got := isConfirmed(now, c.isServer, c.trusted, c.servers); got != c.want {
			t.Errorf("%s: isConfirmed = %t, want %t", name, got, c.want)
		}
	}
}

func TestCertificateFaults(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		lifetime, left time.Duration
		want           []bool // whether each fault is critical
	}{{90 * day, 20 * day, nil}, {90 * day, 10 * day, []bool{false}}, {90 * day, -day, []bool{true}}, {day, day / 3, nil}, {day, time.Hour, []bool{true}}} {
		leaf := &x509.Certificate{NotBefore: now.Add(c.left - c.lifetime), NotAfter: now.Add(c.left)}
		var got []bool
		for _, fault := range certificateFaults(cluster.FaultAPICertificate, leaf, now) {
			got = append(got, fault.Critical)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v of %v left: critical = %v, want %v", c.left, c.lifetime, got, c.want)
		}
	}
}

func TestCheckOfPeersWaitsForTheEndOfAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(time.Minute)
		check := afterOverload(func() bool { return time.Now().Before(end) }, func(context.Context, []cluster.NodeFault) []cluster.NodeFault {
			return []cluster.NodeFault{{Kind: cluster.FaultRPC}}
		})
		if got := check(t.Context(), nil); len(got) != 1 || time.Now().Before(end) {
			t.Errorf("faults = %v, %v before the end; want the check's result afterwards", got, time.Until(end))
		}
	})
}

package gossip_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

var simulatedMembers = flag.Int("members", 40, "the size of the cluster in TestManyMembers")

// simulation is a cluster whose signatures cost nothing, and whose parts have the sizes of real ones.
type simulation struct {
	*testCluster
	members []*node
	fetches atomic.Int64
}

const certificateSize, signatureSize, headerSize, endpointSize = 500, 71, 300, 130

func fakeSignature(digest []byte) []byte {
	return append(slices.Clone(digest), make([]byte, signatureSize-len(digest))...)
}

func (s *simulation) start(i int) *node {
	config, id := s.config(i), idOf(i)
	config.Certificate = func() []byte { return append(id[:], make([]byte, certificateSize)...) }
	config.Sign = func(digest []byte) ([]byte, error) { return fakeSignature(digest), nil }
	config.Verify = func(node cluster.ID, certificate, digest, signature []byte) error {
		if !bytes.HasPrefix(certificate, node[:]) || !bytes.HasPrefix(signature, digest) {
			return errors.New("invalid signature")
		}
		return nil
	}
	config.Peers = func() []string { return []string{addrOf(i / 10).String(), addrOf(0).String()} }
	config.Fetch = func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
		s.fetches.Add(1)
		return s.fetch(ctx, addrOf(i), from, request)
	}
	return s.startAt(addrOf(i), config)
}

func (s *simulation) publish(n *node, sizes ...int) {
	var parts []string
	for _, size := range sizes {
		parts = append(parts, string(make([]byte, size)))
	}
	publishParts(s.t, n, parts...)
}

// agree reports whether all members see exactly each other alive, with that many parts.
func (s *simulation) agree(parts int) bool {
	for _, n := range s.members {
		alive := 0
		for _, m := range n.View().Members {
			if m.State == cluster.MemberAlive {
				if alive++; len(m.Parts) != parts {
					return false
				}
			}
		}
		if alive != len(s.members) {
			return false
		}
	}
	return true
}

// stepLimits are the most that a step may take, and cost each member.
type stepLimits struct {
	took               time.Duration
	kilobytes, fetches int
}

// step causes an event, and waits until the members agree and have stopped sending it.
func (s *simulation) step(name string, parts int, limits stepLimits, event func()) {
	_, before := s.net.Sent()
	s.fetches.Store(0)
	start := time.Now()
	for event(); !s.agree(parts); s.advance(250 * time.Millisecond) {
		if time.Since(start) > limits.took {
			s.t.Fatalf("%s: the members do not agree after %v", name, limits.took)
		}
	}
	took := time.Since(start)
	for idle := false; !idle; {
		from, _ := s.net.Sent()
		s.advance(time.Second)
		to, _ := s.net.Sent()
		if idle = int(to-from) < 6*len(s.members); !idle && time.Since(start) > 10*time.Minute { // probes and acks are four
			s.t.Fatalf("%s: the broadcasts do not end", name)
		}
	}
	_, after := s.net.Sent()
	kilobytes, fetches := int(after-before)/1000/len(s.members), float64(s.fetches.Load())/float64(len(s.members))
	result := fmt.Sprintf("%s: agreement after %v, quiet after %v; %d kB of packets and %.1f fetches per member", name, took, time.Since(start), kilobytes, fetches)
	if s.t.Log(result); kilobytes > limits.kilobytes || fetches > float64(limits.fetches) {
		s.t.Errorf("%s: want at most %d kB and %d fetches", name, limits.kilobytes, limits.fetches)
	}
}

// The cost of each member must grow no faster than the cluster. `BENCH_ROWS=gossip make bench` runs 1,000.
func TestManyMembers(t *testing.T) {
	runSimulated(t, 1, func(t *testing.T, tc *testCluster) {
		s, size := &simulation{testCluster: tc}, *simulatedMembers
		scale := time.Duration(1 + size/100)
		defer func() {
			for _, n := range tc.all { // they stop concurrently
				n.cancel()
			}
		}()
		s.step("cold start", 1, stepLimits{20 * time.Second * scale, 12 * size, 20 + size/10}, func() {
			for i := range size {
				s.members = append(s.members, s.start(i))
				s.publish(s.members[i], headerSize)
			}
		})
		s.step("a service on each", 2, stepLimits{5 * time.Second * scale, 4 * size, 2 + size/50}, func() {
			for _, n := range s.members {
				s.publish(n, headerSize, endpointSize)
			}
		})
		s.step("a tenth crashes", 2, stepLimits{10 * time.Second * scale, 2 * size, 2}, func() {
			survivors := size - size/10
			for _, n := range s.members[survivors:] {
				n.cancel()
			}
			s.members = s.members[:survivors]
		})
	})
}

package server

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// Unusable tokens are retained, but do not count toward the limit.
func TestRevokedJoinTokensDoNotCountTowardLimit(t *testing.T) {
	t.Parallel()
	s := startServer(t, t.TempDir())
	now := time.Now()
	fill := &state.SwapMeta{At: now.UnixNano()}
	for i := range maxTokens {
		id := fmt.Sprintf("%016x", i)
		text, err := json.Marshal(tokenRecord{ID: id, Role: pki.RoleClient, Made: now.UnixNano(), Expires: now.Add(time.Hour).UnixNano()})
		s.must(err)
		fill.Swaps = append(fill.Swaps, state.MetaSwap{Key: metakey.JoinTokenPrefix + id, New: text})
	}
	_, err := s.Apply(t.Context(), fill)
	s.must(err)
	client := api.JoinTokenRequest{Role: "client"}
	if _, err := s.MakeToken(t.Context(), "", client); err == nil || !strings.Contains(err.Error(), "-rotate") {
		t.Errorf("with %d tokens: %v, want a hint at -rotate", maxTokens, err)
	}
	if created, err := s.MakeToken(t.Context(), "", api.JoinTokenRequest{Role: "client", Rotate: true}); err != nil || created.Rotated != maxTokens {
		t.Errorf("rotation = %+v, %v; want %d revoked", created, err, maxTokens)
	}
	if _, err := s.MakeToken(t.Context(), "", client); err != nil {
		t.Errorf("with one valid token: %v", err)
	}
}

func TestJoinTokenFromAClockThatWasAheadIsRefused(t *testing.T) {
	now := time.Unix(1e9, 0)
	for made, refused := range map[time.Time]bool{now: false, now.AddDate(1, 0, 0): true} {
		token := &tokenRecord{Role: pki.RoleClient, Made: made.UnixNano(), Expires: made.Add(time.Hour).UnixNano()}
		_, err := decideJoin(joinState{token: token}, &Admission{Node: serverID(2), Name: "b", Role: pki.RoleClient}, now)
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "clock was wrong") {
			t.Errorf("made at %v: %v, want refused = %t", made, err, refused)
		}
	}
}

// A token for an autoscaling group lasts for months, and a wrong clock must not delete it.
func TestOnlyAConfirmedClockDeletesExpiredJoinTokens(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		prepare func(*Server)
		kept    bool
	}{
		"confirmed":                  {func(*Server) {}, false},
		"behind the last known time": {func(s *Server) { s.config.Clock = behindClock(t, year) }, true},
		"ahead of the other servers": {func(s *Server) { s.clock.Store(&clockReading{time.Now().Add(-year), time.Now()}) }, true},
	} {
		s := startServer(t, t.TempDir())
		other := &Server{now: time.Now}
		c.prepare(other)
		s.ca.isClockConfirmed = other.isClockConfirmed
		text, err := json.Marshal(tokenRecord{ID: "old", Role: pki.RoleClient, Expires: time.Now().Add(-year / 2).UnixNano()})
		s.must(err)
		_, err = s.Apply(t.Context(), &state.SwapMeta{At: 1, Swaps: []state.MetaSwap{{Key: metakey.JoinTokenPrefix + "old", New: text}}})
		s.must(err)
		_, err = s.MakeToken(t.Context(), "", api.JoinTokenRequest{Role: "client"})
		s.must(err)
		if token, _, err := readMeta[tokenRecord](s.Snapshot(), metakey.JoinTokenPrefix+"old"); err != nil || (token != nil) != c.kept {
			t.Errorf("%s: token = %+v, %v; want kept = %t", name, token, err, c.kept)
		}
	}
}

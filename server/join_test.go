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

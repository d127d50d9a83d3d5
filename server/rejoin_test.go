package server

import (
	"os"
	"testing"
)

func TestResetServerNeverBootstraps(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startServer(t, dir)
	s.must(s.stop())
	s.must(OfflineDir(dir).ResetRaft(os.RemoveAll))
	for _, rejoining := range []bool{true, false} { // before and after its removal from Raft
		s = openServer(t, dir)
		s.runInBackground()
		p := s.Progress()
		if p.Rejoining != rejoining {
			t.Errorf("rejoining = %v, want %v", p.Rejoining, rejoining)
		}
		if len(p.Voters) > 0 {
			t.Errorf("voters = %v while rejoining is %v, want none", p.Voters, rejoining)
		}
		s.must(s.stop())
		s.must(finishRejoin(dir))
	}
}

package auditlog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// The file is rotated between entries, and finally the disk fills up.
func TestEntriesAreWrittenOnce(t *testing.T) {
	dir, store := t.TempDir(), state.New()
	log := logFile{path: filepath.Join(dir, "changes.json"), markFile: filepath.Join(dir, "mark")}
	index := uint64(0)
	change := func(who string) {
		t.Helper()
		var notes acl.AuditLog
		index++
		entry := &cluster.AuditEntry{Who: who, Action: "register job", Object: "web"}
		commands, err := notes.WithEntry(acl.WithAuditEntry(t.Context(), entry), store.Snapshot(), &state.SwapMeta{At: 1}, 1)
		if err != nil {
			t.Fatal(err)
		}
		text, err := state.Encode(commands...)
		if err == nil {
			_, err = store.Apply(index, text)
		}
		if err == nil {
			err = log.write(store.Snapshot())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	has := func(who ...string) {
		t.Helper()
		text, err := os.ReadFile(log.path)
		if err != nil || strings.Count(string(text), "\n") != len(who) {
			t.Errorf("log = %q, %v; want %d lines", text, err, len(who))
		}
		for i, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
			if i < len(who) && !strings.Contains(line, `"Who":"`+who[i]+`"`) {
				t.Errorf("line %d is %s, want an entry by %q", i+1, line, who[i])
			}
		}
	}
	change("ann")
	change("bob")
	has("ann", "bob")
	if err := os.Rename(log.path, log.path+".1"); err != nil {
		t.Fatal(err)
	}
	change("cid")
	has("cid")
	if err := log.write(store.Snapshot()); err != nil {
		t.Fatal(err)
	}
	has("cid")
	disk := filepath.Join(dir, "disk")
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	err := agenttest.WithTmpfs(t, disk, "4096", func() error { // too small for the pending entries
		log = logFile{path: filepath.Join(disk, "changes.json"), markFile: log.markFile + ".2"}
		if err := os.WriteFile(log.path, []byte(strings.Repeat("x", 4000)+"\n"), 0o600); err != nil {
			return err
		}
		if log.write(store.Snapshot()) == nil {
			t.Error("write succeeded without enough space")
		}
		info, err := os.Stat(log.path)
		if err == nil && info.Size() != 4001 {
			t.Errorf("the file has %d bytes, want 4001 (no partial line)", info.Size())
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

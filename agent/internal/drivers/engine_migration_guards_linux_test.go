package drivers

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

// Each case has the only copy, or a copy that is in use, in the file data/rows of one engine.
func TestMigrationRemovesNoVolumeThatIsStillNeeded(t *testing.T) {
	finish := (*migrator).finish
	rollBack := func(mg *migrator) error {
		_, err := mg.resume(context.Background())
		return err
	}
	for name, c := range map[string]struct {
		holder  string
		state   func(from, to string) migrationState
		run     func(*migrator) error
		wantErr error
	}{
		"the copy is incomplete": {holder: "from", run: finish, state: func(from, to string) migrationState {
			return migrationState{Volumes: []volumeMigration{{From: from, To: to}}}
		}},
		"another container uses the original": {holder: "from", run: finish, state: func(from, to string) migrationState {
			return migrationState{Whole: true, Volumes: []volumeMigration{{From: from, To: to, Shared: "other"}}}
		}},
		"the new engine had that volume before": {holder: "to", run: rollBack, state: func(from, _ string) migrationState {
			return migrationState{Volumes: []volumeMigration{{From: from}}}
		}},
		"it cannot be moved back": {holder: "to", run: rollBack, wantErr: errVolumeMisplaced, state: func(from, to string) migrationState {
			return migrationState{Volumes: []volumeMigration{{From: filepath.Join(from, "missing", "data"), To: to}}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			from, to, rows := filepath.Join(dir, "from"), filepath.Join(dir, "to"), filepath.Join(dir, c.holder, "data", "rows")
			mg := &migrator{file: filepath.Join(dir, "state"), log: slog.New(slog.DiscardHandler),
				stores:        map[string]volumeStore{"from": &fakeVolumeStore{dir: from}, "to": &fakeVolumeStore{dir: to}},
				setUnmigrated: func(map[string]string) error { return nil }}
			m := c.state(filepath.Join(from, "data"), filepath.Join(to, "data"))
			m.From, m.To, m.Volumes[0].Name = "from", "to", "data"
			text, err := json.Marshal(m)
			if err := errors.Join(err, os.WriteFile(mg.file, text, 0o600), os.MkdirAll(filepath.Dir(rows), 0o700), os.WriteFile(rows, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			if err := c.run(mg); !errors.Is(err, c.wantErr) {
				t.Errorf("error = %v, want %v", err, c.wantErr)
			}
			if _, err := os.Stat(rows); err != nil {
				t.Errorf("the data is gone: %v", err)
			}
		})
	}
}

package builder

import (
	"log/slog"
	"testing"
	"time"
)

func TestSelectEvictions(t *testing.T) {
	const gb, day = 1 << 30, 24 * time.Hour
	now := time.Unix(1e9, 0)
	for _, test := range []struct {
		name       string
		disk       diskSpace
		oldestUsed time.Duration
		want       string
	}{
		{"enough space", diskSpace{100 * gb, 50 * gb}, 3 * day, ""},
		{"unused for long", diskSpace{100 * gb, 50 * gb}, 15 * day, "a"},
		{"more than a fifth of the disk", diskSpace{25 * gb, 15 * gb}, 3 * day, "a"},
		{"nearly full", diskSpace{100 * gb, 2 * gb}, 3 * day, "ab"},
		{"full", diskSpace{100 * gb, 0}, 3 * day, "abc"},
	} {
		got := ""
		for _, e := range selectEvictions([]cacheEntry{{"c", now, 2 * gb}, {"a", now.Add(-test.oldestUsed), 2 * gb}, {"b", now.Add(-day), 2 * gb}}, test.disk, now) {
			got += e.path
		}
		if got != test.want {
			t.Errorf("%s: evicted %q, want %q", test.name, got, test.want)
		}
	}
}

func TestEntriesOfARunningBuildAreKept(t *testing.T) {
	c := &cache{dir: t.TempDir(), log: slog.New(slog.DiscardHandler)}
	running, err := c.open("default")
	if err != nil {
		t.Fatal(err)
	}
	if err := running.put("key", 1); err != nil {
		t.Fatal(err)
	}
	later := time.Now().Add(2 * maxUnusedAge)
	if c.collect(t.Context(), later, 0); !running.get("key", new(int)) {
		t.Error("the entry was removed during its build")
	}
	running.close()
	if c.collect(t.Context(), later, 0); running.get("key", new(int)) {
		t.Error("the entry was kept after its build")
	}
}

package storedbackup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestChoiceOfBackup(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 3, n, 0, 0, 0, 0, time.UTC) }
	// A backup is its volume and its day. c is the current volume, d a deleted one, and the others are unconfirmed.
	origins := map[byte]api.BackupOrigin{'d': api.OriginDeleted, 'x': api.OriginUnconfirmed, 'y': api.OriginUnconfirmed}
	for _, c := range []struct {
		stored   string
		choice   Choice
		recorded int
		want     string
	}{
		{"c5 d3 d1", Choice{}, 5, "c5"},
		{"c5 d3 d1", Choice{At: day(3)}, 5, "d3"},
		{"c5 d3 d1", Choice{At: day(2)}, 5, "d1"},
		{"c5 d3", Choice{At: day(2)}, 5, "the oldest is from 2026-03-03"},
		{"c3", Choice{At: day(6)}, 5, "no node finds its newest backup"},
		{"x7 d3", Choice{Overwrites: true}, 0, "d3"},
		{"x7 x6 y3", Choice{}, 0, "x7"},
		{"x7 y6 x3", Choice{}, 0, "may be of another"},
		{"c8 x7", Choice{At: day(7), Overwrites: true}, 8, "may be of another"},
		{"c8 x7", Choice{Name: "x7", Overwrites: true}, 8, "x7"},
		{"", Choice{}, 0, "no backup yet"},
	} {
		var all []api.StoredBackup
		for name := range strings.FieldsSeq(c.stored) {
			all = append(all, api.StoredBackup{Name: name, Volume: name[:1], Origin: origins[name[0]], At: day(int(name[1] - '0'))})
		}
		var s Source
		if c.recorded > 0 {
			s.Volume = &cluster.Volume{BackupHistory: &cluster.BackupHistory{Newest: &cluster.VolumeBackup{At: day(c.recorded).UnixNano() + 1}}}
		}
		b, err := c.choice.Choose(s, all, day(9))
		if isName := len(c.want) == 2; isName && (err != nil || b.Name != c.want) || !isName && !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v of %q = %s, %v; want %s", c.choice, c.stored, b.Name, err, c.want)
		}
	}
}

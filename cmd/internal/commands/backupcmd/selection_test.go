package backupcmd

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func FuzzAtFlag(f *testing.F) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.FixedZone("", 3600))
	wanted := map[string]string{
		"2 days ago": "03-08 12:00:00", "1 week ago": "03-03 12:00:00", "90 minutes": "03-10 10:30:00", "36h ago": "03-09 00:00:00",
		"2026-03-01": "03-01 23:59:59", "2026-03-01 08:30": "03-01 08:30:00", "2026-03-01T08:30:00Z": "03-01 09:30:00",
		"2 months ago": "", "2": "", "": "", "-1 days ago": "", "99999999999999999999 weeks ago": "",
	}
	for text := range wanted {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		at, err := parseAt(text, now)
		if want, known := wanted[text]; known && ((err != nil) != (want == "") || err == nil && at.Format("01-02 15:04:05") != want) {
			t.Errorf("%q = %v, %v; want %q", text, at, err, want)
		}
	})
}

func TestProjectHasEachDeletedNameOnce(t *testing.T) {
	shop, deleted := []string{"shop"}, time.Unix(1, 0)
	known := []api.BackupVolume{{Name: "shop_db", Projects: shop}, {Name: "shop_old_db", Projects: []string{"shop_old"}},
		{Name: "shop_db", Projects: shop, Deleted: deleted}, {Name: "files", Projects: shop, Deleted: deleted}, {Name: "files", Projects: shop, Deleted: deleted}}
	if got := projectVolumes(known, "shop"); len(got) != 2 || !got[0].Deleted.IsZero() || got[1].Name != "files" {
		t.Errorf("volumes = %+v, want the existing shop_db and one deleted files", got)
	}
	if got := projectVolumes(append(known, api.BackupVolume{Name: "shop", ID: cluster.ID{1}}), "shop"); got != nil {
		t.Errorf("volumes = %+v, want none, because a volume has the name", got)
	}
}

func TestOneTimeSelectsTheDeletedVolumesOfAProject(t *testing.T) {
	var earlier earlierVolumes
	for name, deleted := range map[string]int64{"data": 10, "files": 20, "log": 15} {
		earlier.add(name, []api.StoredBackup{{At: time.Unix(30, 0)}, {At: time.Unix(deleted, 0), Origin: api.OriginDeleted}})
	}
	if earlier.add("new", []api.StoredBackup{{At: time.Unix(30, 0)}}); len(earlier.names) != 3 || earlier.newest.Unix() != 20 {
		t.Errorf("got %+v, want three volumes up to second 20", earlier)
	}
}

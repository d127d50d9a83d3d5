package restic

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestSampleReadsALimitedPartAndFindsDamage(t *testing.T) {
	v := newPlainVolume(t)
	for i := range smallSampleCount + 20 {
		v.write(fmt.Sprintf("dir/[%d]*", i), 10)
	}
	v.write("not-utf8-\xff", 10)
	v.write("large", largeReadSize+maxSmallFileSize)
	snapshot, err := v.tryBackup(t.Context())
	check(t, err)
	s, err := v.Sample(t.Context(), snapshot.ID, func(int64) {})
	check(t, err)
	if s.Whole || s.Files != smallSampleCount+22 || s.ReadFiles != smallSampleCount+1 ||
		s.ReadBytes != 10*smallSampleCount+largeReadSize || s.Space < 2*largeReadSize {
		t.Errorf("sample = %+v", s)
	}
	packs, _ := filepath.Glob(v.Location() + "/data/*/*")
	for _, pack := range packs {
		if content, _ := os.ReadFile(pack); len(content) > maxSmallFileSize {
			content[len(content)/2]++
			check(t, os.Remove(pack), os.WriteFile(pack, content, 0o600))
		}
	}
	_, err = v.Sample(t.Context(), snapshot.ID, func(int64) {})
	wantError(t, err, "restic ")
}

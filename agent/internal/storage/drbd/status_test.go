package drbd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

const healthyPrimary = `exists resource name:r role:Primary suspended:no write-ordering:flush
exists connection name:r conn-name:peer connection:Connected role:Secondary congested:no
exists device name:r volume:0 minor:7 disk:UpToDate size:67544 read:0 written:0 lower-pending:0 blocked:no
exists peer-device name:r conn-name:peer volume:0 replication:Established peer-disk:UpToDate resync-suspended:no out-of-sync:8
exists resource name:other role:Secondary suspended:no
exists -
`

func TestParseStatus(t *testing.T) {
	disconnected := func(state cluster.ConnectionState) func(*Status) {
		return func(s *Status) { s.Connection, s.PeerDisk = state, "" }
	}
	for _, test := range []struct {
		old, new string
		change   func(*Status)
	}{
		{"", "", func(*Status) {}},
		{"name:r ", "name:r2 ", func(s *Status) { *s = Status{} }},
		{" suspended:no", " suspended:no-data,fencing", func(s *Status) { s.Suspended = true }},
		{" suspended:no", " suspended:user,fencing", func(s *Status) { s.Disk, s.Suspended = cluster.DiskDetached, true }},
		{"read:0 written:0 lower-pending:0", "read:4 written:8 lower-pending:2", func(s *Status) { s.DiskBusy, s.DiskProgress, s.ReadKiB = true, 12, 4 }},
		{"Connected", "StandAlone", disconnected(cluster.ConnectionStandAlone)},
		{"Connected", "Disconnecting", disconnected(cluster.ConnectionConnecting)},
		{"Established", "Off", disconnected(cluster.ConnectionConnecting)},
		{"Established", "WFBitMapS", func(s *Status) { s.Activity = Resyncing }},
		{"Established", "VerifyS", func(s *Status) { s.Activity = Verifying }},
		{"Secondary", "Primary", func(s *Status) { s.PeerPrimary = true }},
		{" disk:UpToDate", " disk:Failed", func(s *Status) { s.Disk = cluster.DiskDetached }},
		{"UpToDate", "Diskless", func(s *Status) { s.Disk, s.PeerDisk, s.Suspended = cluster.DiskDetached, cluster.DiskDetached, true }},
	} {
		want := Status{Minor: 7, SizeBytes: 67544 << 10, OutOfSyncBytes: 8192, DRBDState: cluster.DRBDState{
			Disk: cluster.DiskUpToDate, Primary: true, Connection: cluster.ConnectionConnected, PeerDisk: cluster.DiskUpToDate}}
		test.change(&want)
		if all, err := parseStatus(strings.ReplaceAll(healthyPrimary, test.old, test.new)); err != nil || all["r"] != want {
			t.Errorf("with %q: got %+v, %v; want %+v", test.new, all["r"], err, want)
		}
	}
}

func FuzzParseStatus(f *testing.F) {
	f.Add(healthyPrimary)
	f.Add(strings.TrimSuffix(healthyPrimary, "exists -\n"))
	f.Add("exists device\nexists device name:r size:-1\nexists -")
	f.Fuzz(func(t *testing.T, output string) {
		all, err := parseStatus(output)
		if err == nil && !strings.Contains(strings.Join(strings.Fields(output), " "), "exists -") {
			t.Error("truncated output was accepted")
		}
		for _, s := range all {
			if s.Disk == "" || s.SizeBytes < 0 || (s.PeerDisk != "") != (s.Connection == cluster.ConnectionConnected) {
				t.Errorf("inconsistent status %+v", s)
			}
		}
	})
}

func TestMovedMetadataNeverOverlapsItsPreviousLocation(t *testing.T) {
	previous := int64(0)
	for capacity := int64(64 << 20); capacity < 1<<48; capacity += capacity>>14 + 1 {
		size := fileBytes(capacity)
		data := size - size>>15 - 2*trailerSize // one bit for each block
		if data < capacity || size != previous && data < previous {
			t.Fatalf("capacity %d gets a file of %d bytes, after one of %d", capacity, size, previous)
		}
		previous = size
	}
}

// The kernel logs these sizes when it attaches such storage.
func TestDataBytesMatchesDRBD(t *testing.T) {
	for size, sectors := range map[int64]int64{66 << 20: 135088, 128 << 20: 262064, 834 << 20: 1707904} {
		if got := dataBytes(size) / 512; got != sectors {
			t.Errorf("%d MiB hold %d sectors, want %d", size>>20, got, sectors)
		}
	}
}

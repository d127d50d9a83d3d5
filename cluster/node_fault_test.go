package cluster

import (
	"slices"
	"strings"
	"testing"
)

func TestFaultsSurviveGossip(t *testing.T) {
	disk, backup := NodeFault{Kind: FaultDiskSpace, Critical: true, Since: 5, Text: "full"}, NodeFault{Kind: FaultBackupOverdue, Volume: ID{3}}
	var parts RecordParts
	for _, faults := range [][]NodeFault{{disk, backup}, {backup}, nil} {
		got, err := DecodeRecord(ID{1}, parts.Update(Record{Name: "a", Faults: faults}))
		if err != nil || len(got.Faults) != len(faults) || slices.ContainsFunc(faults, func(f NodeFault) bool { return !slices.Contains(got.Faults, f) }) {
			t.Errorf("got %+v, %v, want %+v", got.Faults, err, faults)
		}
	}
}

func TestFaultsAreLimited(t *testing.T) {
	long := NodeFault{Kind: FaultBackupFailed, Text: "start" + strings.Repeat("<ü", 5000)}
	encoded := new(RecordParts).Update(Record{Faults: slices.Repeat([]NodeFault{long}, 100)})
	if slices.ContainsFunc(encoded, func(part []byte) bool { return len(part) > MaxRecordPart }) {
		t.Error("a part exceeds the limit")
	}
	got, err := DecodeRecord(ID{1}, encoded)
	if err != nil || len(got.Faults) != maxNodeFaults || !strings.HasPrefix(got.Faults[0].Text, "start<ü") {
		t.Errorf("got %+v, %v; want %d faults with the start of their text", got.Faults, err, maxNodeFaults)
	}
}

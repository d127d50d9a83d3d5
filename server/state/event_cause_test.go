package state

import (
	"bytes"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

func encodedEvent(kind cluster.EventType, details cluster.EventDetails) []byte {
	e := codec.NewEncoder(0)
	codec.EncodeSlice(e, []cluster.TaskEvent{{Type: kind, Details: &details}}, func(v *cluster.TaskEvent) { encodeEvent(e, v) })
	return e.Buf
}

// TestEventCausesUseReleasedEncoding pins the stored numbers, and checks that an event with a cause
// has the bytes that released servers read and write for an event with a negative signal.
func TestEventCausesUseReleasedEncoding(t *testing.T) {
	for i, code := range []cluster.CauseCode{"well", "image-missing", "file-missing", "volume-missing", "port-taken",
		"start-failed", "check-failing", "waits-for-variable", "waits-for-other"} {
		details := cluster.EventDetails{Message: "text", Cause: code}
		stored := encodedEvent(cluster.EventDriverFailure, details)
		if released := encodedEvent(cluster.EventDriverFailure, cluster.EventDetails{Message: "text", Signal: -1 - i}); !bytes.Equal(stored, released) {
			t.Errorf("%s is stored as %x, want %x", code, stored, released)
		}
		if got := decodeEvents(&codec.Decoder{Buf: stored, Interner: new(codec.Interner)}); len(got) != 1 || *got[0].Details != details {
			t.Errorf("%s is read as %+v, want %+v", code, got, details)
		}
	}
}

func TestEventCausesLeaveSignalsAlone(t *testing.T) {
	for _, c := range []struct {
		kind       cluster.EventType
		sent, want cluster.EventDetails
	}{
		{cluster.EventTerminated, cluster.EventDetails{Signal: -2}, cluster.EventDetails{Signal: -2}},
		{cluster.EventTerminated, cluster.EventDetails{Cause: cluster.CauseImageMissing}, cluster.EventDetails{}},
		{cluster.EventSignaling, cluster.EventDetails{Signal: 9, Cause: cluster.CauseNone}, cluster.EventDetails{Signal: 9}},
		{cluster.EventDriver, cluster.EventDetails{Signal: -99}, cluster.EventDetails{Signal: -99}},
		{cluster.EventDriver, cluster.EventDetails{Cause: "from-a-newer-node"}, cluster.EventDetails{}},
	} {
		got := decodeEvents(&codec.Decoder{Buf: encodedEvent(c.kind, c.sent), Interner: new(codec.Interner)})
		if len(got) != 1 || *got[0].Details != c.want {
			t.Errorf("%s event with %+v is read as %+v, want %+v", c.kind, c.sent, got, c.want)
		}
	}
}

// A report with a cause keeps its released kind in the log, but is committed only if all servers
// support causes.
func TestEventCausesNeedUpgradedServers(t *testing.T) {
	for cause, want := range map[cluster.CauseCode]Kind{"": KindReportAllocs, cluster.CauseImageMissing: KindEventCauses} {
		events := []cluster.TaskEvent{{Type: cluster.EventReceived}, {Type: cluster.EventDriverFailure, Details: &cluster.EventDetails{Cause: cause}}}
		report := &ReportAllocs{Updates: []cluster.AllocUpdate{{TaskStates: []cluster.TaskState{{Events: events}}}}}
		if got := Needs(report); got != want || report.kind() != KindReportAllocs {
			t.Errorf("a report with cause %q needs %s and has kind %s, want %s and ReportAllocs", cause, got, report.kind(), want)
		}
	}
	if _, err := decodeEntry([]byte{byte(KindEventCauses), 1, 0}, nil); err == nil {
		t.Error("an entry of kind EventCauses was decoded")
	}
}

package cluster

import (
	"strings"
	"testing"
)

func TestAccessModesOfRequestAndVolume(t *testing.T) {
	const single, onNode, anywhere = "single-node-writer", "single-node-multi-writer", "multi-node-multi-writer"
	share := &Share{Type: ShareNFS, Server: "nas", Path: "/data"}
	for _, c := range []struct {
		share           *Share
		volume, request string // access modes
		kind            string
		want            WriteMode
		refused         bool
	}{
		{share, "", "", "host", WritesOnNode, false},
		{share, "", single, "csi", WritesAlone, false},
		{share, "", "multi-node-single-writer", "csi", WritesAlone, false},
		{share, "", anywhere, "host", WritesAnywhere, false},
		{share, anywhere, "", "host", WritesAnywhere, false},
		{share, anywhere, single, "host", WritesAlone, false},
		{share, single, "", "host", WritesAlone, false},
		{share, single, anywhere, "csi", WritesAlone, true},
		{share, onNode, anywhere, "csi", WritesOnNode, true},
		{share, "multi-node-reader-only", "", "host", WritesAlone, true},
		{&Share{Type: SharePath, Path: "/data", Options: []string{"ro"}}, "", single, "csi", WritesNothing, false},
		{nil, "single-node-single-writer", single, "csi", WritesAlone, false},
		{nil, "single-node-single-writer", single, "host", WritesAlone, true},
		{nil, onNode, anywhere, "csi", WritesOnNode, false},
		{nil, single, anywhere, "csi", WritesAlone, true},
	} {
		v := &Volume{Name: "data", Share: c.share}
		for _, mode := range strings.Fields(c.volume) {
			v.RequestedCapabilities = append(v.RequestedCapabilities, VolumeCapability{AccessMode: mode})
		}
		r := &VolumeRequest{Type: c.kind, Source: "data", AccessMode: c.request}
		g := &TaskGroup{Volumes: map[string]*VolumeRequest{"data": r}}
		if got, reason := v.WriteModeOf(g, 0), v.Refuses(r); got != c.want || (reason != "") != c.refused {
			t.Errorf("%+v: mode %d, refusal %q", c, got, reason)
		}
		if r.ReadOnly = true; v.WriteModeOf(g, 0) != WritesNothing || v.Refuses(r) != "" {
			t.Errorf("%+v: a read-only request writes, or is refused", c)
		}
	}
}

func TestWhichClaimsExcludeEachOther(t *testing.T) {
	for held, want := range map[ClaimMode]string{ // a character for each of claimModes
		ClaimNone: ".....", ClaimBackup: "...xx", ClaimMultiNode: "...xx", ClaimSingleNode: ".xxxx", ClaimMaintenance: "xxxxx",
	} {
		for i, wanted := range claimModes {
			if got := held.Excludes(wanted); got != (want[i] == 'x') {
				t.Errorf("%q excludes %q: %v", held, wanted, got)
			}
		}
	}
}

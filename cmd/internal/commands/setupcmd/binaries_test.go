package setupcmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/binaries"
)

func TestSetupFindsCrossCompiledBinaries(t *testing.T) {
	for name, want := range map[string]bool{"cluster-linux-arm64": true, "cluster_0.3.0_linux_arm64": true, "cluster-old": false} {
		if got := isLinuxBinaryName(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestPickBinaryNeedsLinuxAndTheArchitecture(t *testing.T) {
	all := []binaries.File{{Path: "mac", OS: "darwin", Arch: "arm64"}, {Path: "pc", OS: "linux", Arch: "amd64"}}
	if b, err := pickBinary(all, "amd64", ""); b.Path != "pc" || err != nil {
		t.Errorf("amd64: %v, %v; want the binary \"pc\"", b, err)
	}
	if _, err := pickBinary(all, "arm64", ""); err == nil || !strings.Contains(err.Error(), "`make bin/cluster-linux-arm64`") {
		t.Errorf("arm64: %v, want a hint to build the binary", err)
	}
	if _, err := pickBinary(all, "arm64", "1.2.3"); err == nil || !strings.Contains(err.Error(), "`-version 1.2.3`") {
		t.Errorf("arm64, in a release: %v, want a hint to download the binary", err)
	}
}

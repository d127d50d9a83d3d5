package setupcmd

import "testing"

func TestSetupFindsCrossCompiledBinaries(t *testing.T) {
	for name, want := range map[string]bool{"cluster-linux-arm64": true, "cluster_0.3.0_linux_arm64": true, "cluster-old": false} {
		if got := isLinuxBinaryName(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

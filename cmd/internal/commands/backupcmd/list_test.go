package backupcmd

import (
	"archive/tar"
	"testing"
)

func TestModeIsShownAsByLs(t *testing.T) {
	for want, got := range map[string]string{
		"-rw-r--r--": formatMode(tar.TypeReg, 0o644), "-rwsr-S---": formatMode(tar.TypeReg, 0o6740),
		"drwxrwxrwt": formatMode(tar.TypeDir, 0o1777), "lrwxrwxrwx": formatMode(tar.TypeSymlink, 0o777),
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

package diskhealth

import (
	"os"
	"path/filepath"
	"testing"
)

func TestProbeOverwritesOneFileInADirectoryOfTheAgent(t *testing.T) {
	target := Target{Path: t.TempDir(), Owned: true}
	path := filepath.Join(target.Path, probeName)
	if err := writeBlock(target); err != nil {
		t.Fatal(err)
	}
	held, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	mark := []byte{1}
	if _, err := held.WriteAt(mark, 0); err != nil {
		t.Fatal(err)
	}
	if err := writeBlock(target); err != nil {
		t.Fatal(err)
	}
	if _, err := held.ReadAt(mark, 0); err != nil || mark[0] != 0 {
		t.Errorf("first byte = %d, %v; want the second probe's 0", mark[0], err)
	}
	if info, err := held.Stat(); err != nil || info.Size() != 4096 {
		t.Errorf("file = %v, %v; want one block", info, err)
	}
}

func TestProbeLeavesNoFileInAVolume(t *testing.T) {
	target := Target{Path: t.TempDir()}
	if err := writeBlock(target); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(target.Path); len(left) > 0 || err != nil {
		t.Errorf("files = %v, %v; want none", left, err)
	}
}

package server

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSealKeySurvivesIOError(t *testing.T) {
	k := &caKeyStore{dir: t.TempDir()}
	file := filepath.Join(k.dir, sealKeyFile)
	_, createErr := k.ensureSealKey()
	want, err := k.readSealKey()
	// Reading the unmapped first page of a process fails with EIO.
	if err := errors.Join(createErr, err, os.Remove(file), os.Symlink("/proc/self/mem", file)); err != nil {
		t.Fatal(err)
	}
	if got, err := k.readSealKey(); !bytes.Equal(got, want) {
		t.Errorf("seal key = %x, %v; want %x", got, err, want)
	}
}

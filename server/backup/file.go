package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Save gives a backup its name when it is whole: it was written, read back, and opens with the passphrase, unless that is empty. Else
// nothing is there, or what was there before. Its mode is 0600.
func Save(path string, text []byte, passphrase string) (*Archive, error) {
	if _, err := SaveStream(path, bytes.NewReader(text), passphrase); err != nil {
		return nil, err
	}
	return Read(text)
}

// SaveStream is Save in bounded memory.
func SaveStream(path string, from io.Reader, passphrase string) (*About, error) {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	defer os.Remove(file.Name()) // fails once the file has its name
	size, err := io.Copy(file, from)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	about, err := readBack(file.Name(), size, passphrase)
	if err != nil {
		return nil, fmt.Errorf("read back backup: %w", err)
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	return about, nil
}

func readBack(path string, size int64, passphrase string) (*About, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	archive, err := ReadSection(io.NewSectionReader(file, 0, size))
	if err == nil && passphrase != "" {
		err = archive.Verify(passphrase)
	}
	if err != nil {
		return nil, err
	}
	return &archive.About, nil
}

// maxPassphrase bounds a passphrase in bytes: a file whose first line is longer is another one.
const maxPassphrase = 4096

// Passphrase is the one that stands on the first line of a file. It is the same one in whichever Unicode an editor has saved it, so that it
// can be typed as well.
func Passphrase(file []byte) (string, error) {
	if text, err := cluster.DecodeText(file); err == nil {
		file = text
	}
	first, _, _ := strings.Cut(string(file), "\n")
	first = strings.TrimSuffix(first, "\r")
	switch {
	case first == "":
		return "", cluster.Errorf(cluster.CodeInvalid, "read passphrase: the first line is empty")
	case len(first) > maxPassphrase:
		return "", cluster.Errorf(cluster.CodeInvalid, "read passphrase: the first line has more than %d bytes", maxPassphrase)
	}
	return first, nil
}

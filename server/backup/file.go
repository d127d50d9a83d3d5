// This file implements saving a backup atomically, and reading passphrase files.

package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Save writes a backup atomically with mode 0600. The file replaces path only after it has been
// read back and, unless the passphrase is empty, verified with it.
func Save(path string, text []byte, passphrase string) (*Archive, error) {
	if _, err := SaveStream(path, bytes.NewReader(text), passphrase); err != nil {
		return nil, err
	}
	return Read(text)
}

// SaveStream is Save in bounded memory.
func SaveStream(path string, from io.Reader, passphrase string) (*About, error) {
	file, err := atomicfile.Create(path)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	defer file.Discard()
	size, err := io.Copy(file, from)
	if err = errors.Join(err, file.Sync()); err != nil { // before it is read back
		return nil, fmt.Errorf("write backup: %w", err)
	}
	about, err := readBack(file.Name(), size, passphrase)
	if err != nil {
		return nil, fmt.Errorf("read back backup: %w", err)
	}
	if err := file.Commit(atomicfile.SyncFile); err != nil {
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

// maxPassphrase limits a passphrase, in bytes. A longer first line suggests the wrong file.
const maxPassphrase = 4096

// Passphrase returns the first line of a file. It normalizes the Unicode encoding, so that the
// passphrase can also be typed.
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

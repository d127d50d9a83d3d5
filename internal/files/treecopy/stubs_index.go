// This file stores the index of a StubMirror.

package treecopy

import (
	"bufio"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
)

// indexVersion changes with the meaning of any field. An index of another version is discarded.
const indexVersion = 1

// indexHeader starts the index, and that many indexEntry values follow. The format is gob, because file
// names need not be UTF-8.
type indexHeader struct {
	Version, Files int
	Base           string
}

type indexEntry struct {
	Name         string
	Source, Copy storedIdentity
	Recent       bool
	Digest       []byte // nil unless the stamp needs one
}

type storedIdentity struct {
	Inode       uint64
	Size, Ctime int64
	Mode        fs.FileMode
	UID, GID    uint32
}

func (i fileIdentity) stored() storedIdentity {
	return storedIdentity{i.inode, i.version.size, i.version.ctime, i.version.mode, i.version.uid, i.version.gid}
}

func (i storedIdentity) loaded() fileIdentity {
	return fileIdentity{i.Inode, fileVersion{i.Size, i.Ctime, i.Mode, i.UID, i.GID}}
}

const indexName = "index"

func (s *StubMirror) indexPath() string { return filepath.Join(s.dir, indexName) }

// DiscardStubs makes the [StubMirror] in dir start empty when it is opened again.
func DiscardStubs(dir string) error {
	if err := os.Remove(filepath.Join(dir, indexName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *StubMirror) writeIndex() error {
	file, err := atomicfile.CreateNamed(s.indexPath(), s.indexPath()+".new")
	if err != nil {
		return err
	}
	defer file.Discard()
	buffered := bufio.NewWriter(file)
	encoder := gob.NewEncoder(buffered)
	if err := encoder.Encode(indexHeader{indexVersion, len(s.committed), s.base}); err != nil {
		return err
	}
	for name, identity := range s.committed {
		stamp := s.stamps[name]
		e := indexEntry{Name: name, Source: fileIdentity{stamp.ID.number, stamp.version}.stored(), Copy: identity.stored(), Recent: stamp.Recent}
		if stamp.NeedsDigest {
			e.Digest = stamp.Digest[:]
		}
		if err := encoder.Encode(&e); err != nil {
			return err
		}
	}
	if err := buffered.Flush(); err != nil {
		return err
	}
	return file.Commit(atomicfile.SyncAll)
}

// readIndex gives all stamps the source's current device number, which can change at a reboot. A file on
// another device below the source is thus copied again.
func (s *StubMirror) readIndex() (base string, stamps map[string]Stamp, committed map[string]fileIdentity, err error) {
	var top Entry
	err = fstree.AsOwner(s.from, func() error {
		info, err := os.Stat(s.from)
		if err == nil {
			top.SetStat(info)
		}
		return err
	})
	if err != nil {
		return "", nil, nil, err
	}
	file, err := os.Open(s.indexPath())
	if err != nil {
		return "", nil, nil, err
	}
	defer file.Close()
	var header indexHeader
	decoder := gob.NewDecoder(bufio.NewReader(file))
	if err := decoder.Decode(&header); err != nil || header.Version != indexVersion {
		return "", nil, nil, fmt.Errorf("%s is damaged, or from another version", s.indexPath())
	}
	stamps, committed = map[string]Stamp{}, map[string]fileIdentity{}
	for range header.Files {
		var e indexEntry
		if err := decoder.Decode(&e); err != nil {
			return "", nil, nil, err
		}
		stamp := Stamp{ID: Inode{top.ID.device, e.Source.Inode}, version: e.Source.loaded().version, Recent: e.Recent,
			IsDir: e.Copy.Mode.IsDir(), NeedsDigest: e.Digest != nil}
		copy(stamp.Digest[:], e.Digest)
		stamps[e.Name], committed[e.Name] = stamp, e.Copy.loaded()
	}
	return header.Base, stamps, committed, nil
}

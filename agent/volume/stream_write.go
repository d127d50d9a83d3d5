package volume

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"io/fs"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// This file writes the backup stream of a volume. The stream is a tar archive that starts
// with a global header whose comment is streamMagic, and ends with a checksum trailer, one block
// after the end of the archive:
//
//	cluster volume 1 ends: sha256 <of all bytes before this block> files <number>
//
// A stream without the trailer is truncated, whatever else it contains.
const (
	streamMagic = "cluster volume 1"
	// dumpMagic replaces it in the header of a dump, so that 0.4.0 does not restore that as files.
	dumpMagic = "cluster dump 1"
	blockSize = treecopy.BlockSize
)

// Sum is the checksum and size of a stream.
type Sum struct {
	SHA256 string // in hex, of everything but the trailer
	Files  int    // including directories and links
	Bytes  int64  // size of the whole stream
	// Warning names the files that were not extracted exactly, or is "".
	Warning string `json:",omitempty"`
}

func (s Sum) String() string {
	return fmt.Sprintf("%s ends: sha256 %s files %d\n", streamMagic, s.SHA256, s.Files)
}

// streamWriter writes a backup or sync stream.
type streamWriter struct {
	*treecopy.ArchiveWriter
	to   io.Writer
	hash hash.Hash

	rewritten map[treecopy.Inode]bool // hard-linked files that this stream has written
	sentDirs  map[string]bool         // directories whose header this stream has written
}

// Write writes the contents of dir as a backup stream. The directory must not be modified
// meanwhile: a file that shrinks causes an error. Sockets are skipped, because they are meaningless
// elsewhere.
func Write(ctx context.Context, to io.Writer, dir string) (Sum, error) {
	return WriteBackup(ctx, to, dir, cluster.Volume{})
}

// WriteBackup is like Write, and also records the access modes of the volume; see [Info].
func WriteBackup(ctx context.Context, to io.Writer, dir string, v cluster.Volume) (Sum, error) {
	return Tree{Dir: dir, Info: InfoOf(v, cluster.ID{})}.Write(ctx, to)
}

// Tree is a directory to write as a backup stream.
type Tree struct {
	Dir     string
	Info    Info                   // without the size
	Exclude func(name string) bool // reports whether a file, or a directory with its content, is left out
	// Consume removes each file once it is written, so that a restore from a temporary directory needs
	// space for only one copy.
	Consume bool
}

// Write is like the function Write.
func (t Tree) Write(ctx context.Context, to io.Writer) (Sum, error) {
	root, err := fstree.OpenRoot(t.Dir)
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	defer root.Close()
	w := newStreamWriter(to)
	t.Info.Size = diskUsageWithout(t.Dir, ".", t.Exclude)
	if err := w.writeMagic(t.Info); err != nil {
		return Sum{}, err
	}
	err = treecopy.Walk(root, ".", func(name string, err error) error {
		if err = cmp.Or(err, context.Cause(ctx), skipExcluded(t.Exclude, name)); err != nil {
			return err
		}
		e, content, err := treecopy.OpenEntry(root, name)
		if err != nil || e.Kind == 0 {
			return err
		}
		defer content.Close()
		if err = w.WriteFile(e, content); err == nil && t.Consume && e.Kind == tar.TypeReg && e.Links == 1 {
			_ = root.Remove(name) // otherwise it goes with the directory
		}
		return err
	})
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	return w.writeTrailer()
}

// skipExcluded returns fs.SkipDir for an excluded name. exclude can be nil.
func skipExcluded(exclude func(string) bool, name string) error {
	if exclude != nil && name != "." && exclude(name) {
		return fs.SkipDir
	}
	return nil
}

func newStreamWriter(to io.Writer) *streamWriter {
	sum := sha256.New()
	return &streamWriter{ArchiveWriter: treecopy.NewArchiveWriter(io.MultiWriter(sum, to)), to: to, hash: sum}
}

func (w *streamWriter) writeMagic(info Info) error { return w.WriteGlobalHeader(info.records()) }

func (w *streamWriter) writeTrailer() (Sum, error) {
	if err := w.Close(); err != nil {
		return Sum{}, err
	}
	sum := Sum{SHA256: hex.EncodeToString(w.hash.Sum(nil)), Files: w.Entries(), Bytes: w.Written() + blockSize}
	last := make([]byte, blockSize)
	copy(last, sum.String())
	_, err := w.to.Write(last)
	return sum, err
}

// isHostDevice reports whether a file gives access to a device. Such a file is never created from a
// stream: its numbers are specific to a host, and it would open the host's disks to the stream's
// author. Character device 0:0 is not a device but an overlayfs whiteout, which Docker in Docker
// creates.
func isHostDevice(h *tar.Header) bool {
	return treecopy.IsDevice(h.Typeflag) && (h.Typeflag == tar.TypeBlock || h.Devmajor != 0 || h.Devminor != 0)
}

// withDigest calls write for one file, and returns its stamp with the digest, if it needs one.
func (w *streamWriter) withDigest(stamp treecopy.Stamp, write func() error) (treecopy.Stamp, error) {
	if !stamp.NeedsDigest {
		return stamp, write()
	}
	w.Digester = treecopy.NewDigester()
	defer func() { w.Digester = nil }()
	err := write()
	if err == nil {
		stamp.Digest = w.Digester.Sum()
	}
	return stamp, err
}

package volume

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// This file implements incremental sync, which replicates a volume to another node while tasks
// write to it. The first stream has all files, and later ones have only the changes. A sync stream
// is a backup stream with a different magic string. It names the copy that it produces and the copy
// that it is based on, and has a global PAX header for each removed file.
const (
	syncMagic    = streamMagic + " follows"
	paxCopyID    = "CLUSTER.copy"
	paxBaseID    = "CLUSTER.after"
	paxRemoved   = "CLUSTER.gone"
	paxTotalSize = "CLUSTER.size" // disk usage of the whole volume
)

// SyncSender writes the incremental sync streams of one directory for one receiver. It is safe for
// concurrent use, but writes one stream at a time.
type SyncSender struct {
	mu   sync.Mutex
	sent map[string]map[string]treecopy.Stamp // by copy ID: the receiver's current copy, and the next one
}

// Write writes the changes since the copy baseID. If baseID is empty or unknown, it writes all
// files. Tasks may write meanwhile: the next stream resends the files that they change.
func (s *SyncSender) Write(ctx context.Context, to io.Writer, dir, baseID string) (Sum, error) {
	return s.write(ctx, to, dir, baseID, true)
}

// Precopy is like Write for a stream that is not the last. It skips the files whose metadata is
// unchanged, without comparing their content.
func (s *SyncSender) Precopy(ctx context.Context, to io.Writer, dir, baseID string) (Sum, error) {
	return s.write(ctx, to, dir, baseID, false)
}

func (s *SyncSender) write(ctx context.Context, to io.Writer, dir, baseID string, exact bool) (Sum, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, known := s.sent[baseID]
	if !known {
		baseID = ""
	}
	synced, err := treecopy.NewSyncPoint(dir)
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	defer root.Close()
	name, size := rand.Text(), int64(0)
	if baseID == "" {
		size = diskUsage(dir)
	}
	w, next := newStreamWriter(to), map[string]treecopy.Stamp{}
	w.PadTruncated, w.rewritten, w.sentDirs = true, map[treecopy.Inode]bool{}, map[string]bool{}
	records := map[string]string{"comment": syncMagic, paxCopyID: name, paxBaseID: baseID,
		paxTotalSize: strconv.FormatInt(size, 10)}
	if err := w.WriteGlobalHeader(records); err != nil {
		return Sum{}, err
	}
	pass := syncPass{w, root, synced, exact, before, next}
	err = treecopy.Walk(root, ".", func(name string, err error) error {
		if err == nil {
			err = context.Cause(ctx)
		}
		if err == nil {
			err = pass.writeIfChanged(ctx, name)
		}
		if errors.Is(err, fs.ErrNotExist) && name != "." { // removed during the walk
			return nil
		}
		return err
	})
	if err != nil {
		invalidateStamps(before, next, false)
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	defer invalidateStamps(before, next, true)
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if treecopy.WasRemoved(name, next) {
			if err := w.WriteGlobalHeader(map[string]string{paxRemoved: name}); err != nil {
				return Sum{}, err
			}
		}
	}
	sum, err := w.writeTrailer()
	s.sent = map[string]map[string]treecopy.Stamp{name: next}
	if baseID != "" { // the receiver may request this base again
		s.sent[baseID] = before
	}
	return sum, err
}

// invalidateStamps clears the stamps in before of files that this stream may have changed on the
// receiver. If the stream is interrupted, the next one from the same base then resends them.
// complete means that the stream also included removals.
func invalidateStamps(before, next map[string]treecopy.Stamp, complete bool) {
	for name := range before {
		_, ok := next[name]
		replaced := !ok && complete
		for at := path.Dir(name); !replaced && at != "."; at = path.Dir(at) { // replacing a directory removed everything below it
			parent, ok := next[at]
			replaced = ok && !parent.IsDir
		}
		if replaced {
			before[name] = treecopy.Stamp{}
		}
	}
	for name := range next {
		if _, ok := before[name]; !ok && before != nil { // the next stream may have to remove it
			before[name] = treecopy.Stamp{}
		}
	}
}

// syncPass is the state of one sync stream.
type syncPass struct {
	w            *streamWriter
	root         *os.Root
	synced       treecopy.SyncPoint
	exact        bool
	before, next map[string]treecopy.Stamp // the receiver's files before and after the stream
}

// writeIfChanged writes a file, unless it is unchanged.
func (p syncPass) writeIfChanged(ctx context.Context, name string) error {
	now, multiLink, err := p.synced.Stat(p.root, name)
	if err != nil {
		return err
	}
	sent := p.before[name]
	_, seen := p.w.Linked[now.ID] // its content was compared under another name
	if !sent.SameMetadata(now) || p.w.rewritten[now.ID] || p.exact && !seen && !sent.SameContent(ctx, p.root, name) {
		return p.writeFile(name)
	}
	if p.next[name] = sent; multiLink && !seen {
		p.w.Linked[now.ID] = name
	}
	return nil
}

func (p syncPass) writeFile(name string) error {
	w, root := p.w, p.root
	f, from, err := treecopy.OpenEntry(root, name)
	if err == nil && treecopy.IsDevice(f.Kind) && isHostDevice(f.TarHeader()) { // skipping it would lose it with the source's copy
		err = cluster.Errorf(cluster.CodeRejected, "%s is a device file, which is specific to its host: remove it from the volume", name)
	}
	if err != nil || f.Kind == 0 {
		return err
	}
	if from != nil {
		defer from.Close()
	}
	p.next[name] = p.synced.Stamp(f)
	delete(p.before, name)                                   // an interrupted stream can leave any part of it; see invalidateStamps
	w.rewritten[f.ID] = f.Links > 1 && f.Kind != tar.TypeDir // its other names must be linked again, even if they look unchanged
	if err := w.writeParents(root, name); err != nil {
		return err
	}
	w.sentDirs[name] = f.Kind == tar.TypeDir
	first, isLink := w.Linked[f.ID]
	if isLink && w.rewritten[f.ID] {
		if err := w.writeParents(root, first); err != nil { // the receiver must be able to reach the target
			return err
		}
		return w.WriteFile(f, from)
	}
	p.next[name], err = w.withDigest(p.next[name], func() error { return w.WriteFile(f, from) })
	return err
}

// writeParents sends the headers of the directories above name, outermost first and once per
// stream. The receiver makes each of them writable, and restores its mode and time at the end of
// the stream.
func (w *streamWriter) writeParents(root *os.Root, name string) error {
	dir := path.Dir(name)
	if w.sentDirs[dir] || name == "." {
		return nil
	}
	if err := w.writeParents(root, dir); err != nil {
		return err
	}
	f, from, err := treecopy.OpenEntry(root, dir)
	if from != nil {
		from.Close()
	}
	if errors.Is(err, fs.ErrNotExist) || err == nil && f.Kind != tar.TypeDir {
		return nil // a task removed or replaced it after the walk: the next stream has that change
	}
	if err != nil {
		return err
	}
	w.sentDirs[dir] = true
	return w.WriteHeader(f, nil)
}

// ApplySync applies a stream from a [SyncSender] to dir, which holds the copy baseID, and returns
// the ID of the new copy. After an error, the same stream or another one from the same base repairs
// the partial result.
func ApplySync(ctx context.Context, from io.Reader, dir, baseID string) (copied string, sum Sum, err error) {
	r := newStreamReader(from)
	first, err := r.readHeader(syncMagic)
	if err != nil {
		return "", Sum{}, err
	}
	after := first.PAXRecords[paxBaseID]
	if after != "" && after != baseID {
		return "", Sum{}, cluster.Errorf(cluster.CodeInvalid, "sync volume: the incremental stream is based on a different copy than the local one")
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", Sum{}, fmt.Errorf("write volume: %w", err)
	}
	defer root.Close()
	if after == "" {
		if err := removeContents(root); err != nil {
			return "", Sum{}, fmt.Errorf("write volume: %w", err)
		}
		size, _ := strconv.ParseInt(first.PAXRecords[paxTotalSize], 10, 64) // without a size, a full disk shows up while writing
		if free := freeBytes(dir); free >= 0 && free < size {
			return "", Sum{}, cluster.Errorf(cluster.CodeRejected, "write volume: it needs %d MB, but only %d MB are free: free up disk space", size>>20, free>>20)
		}
	}
	r.buffer = make([]byte, treecopy.ChunkSize)
	to, dirs := treecopy.NewDestination(root), map[string]*tar.Header{}
	sum, err = r.readEntries(ctx, func(h *tar.Header, content io.Reader) error {
		if removed := h.PAXRecords[paxRemoved]; h.Typeflag == tar.TypeXGlobalHeader {
			if !filepath.IsLocal(removed) || removed != path.Clean(removed) || removed == "." {
				return fmt.Errorf("it removes %.100q", removed)
			}
			if err := fstree.RemoveAllIn(root, removed); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
				return err
			}
			return nil
		}
		if h.Typeflag == tar.TypeDir {
			dirs[h.Name] = h
			return makeWritable(root, h.Name)
		}
		if err := fstree.RemoveAllIn(root, h.Name); err != nil {
			return err
		}
		return r.extractEntry(to, h, content)
	})
	if err != nil {
		return "", Sum{}, err
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(dirs))) {
		if err := to.SetMetadata(dirs[name]); err != nil && !errors.Is(err, fs.ErrNotExist) { // removed later in the stream
			return "", Sum{}, fmt.Errorf("write volume: %s: %w", name, err)
		}
	}
	if err := treecopy.SyncFilesystem(dir); err != nil {
		return "", Sum{}, fmt.Errorf("write volume: %w", err)
	}
	return first.PAXRecords[paxCopyID], sum, nil
}

// makeWritable ensures that name is a directory in which files can be created.
func makeWritable(root *os.Root, name string) error {
	info, err := root.Lstat(name)
	if err == nil && info.IsDir() {
		return root.Chmod(name, 0o700)
	}
	if err == nil {
		err = fstree.RemoveAllIn(root, name)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return root.Mkdir(name, 0o700)
}

// removeContents empties a directory.
func removeContents(root *os.Root) error {
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	names, err := dir.Readdirnames(-1)
	if err = errors.Join(err, dir.Close()); err != nil {
		return err
	}
	for _, name := range names {
		if err := fstree.RemoveAllIn(root, name); err != nil {
			return err
		}
	}
	return nil
}

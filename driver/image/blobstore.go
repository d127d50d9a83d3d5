// This file implements the blob store for images pushed to the cluster.

package image

import (
	"context"
	"crypto/sha256"
	"encoding"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// BlobStore is the blob store for images pushed to the cluster. It keeps blobs as compressed files, so
// it needs neither a container runtime nor root. Each namespace has its own directory, so that
// knowing a digest gives no access to another namespace's content.
//
//	NAMESPACE/HEX       a complete blob
//	NAMESPACE/HEX.part  a partial upload
//	NAMESPACE/HEX.note  how much of the partial upload is valid
//
// It is safe for concurrent use, but needs exclusive use of its directory.
type BlobStore struct {
	dir      string
	locks    Locks
	verified sync.Map // by path: the file size at which this process has verified a blob

	mu         sync.Mutex
	registered []cluster.PushedImage
	leases     []*Lease
	pruning    int // running calls of Prune
}

// uploadState records the valid length of a partial upload. Any data beyond it was being written
// when the agent exited.
type uploadState struct {
	Have   int64  // uncompressed bytes
	Packed int64  // bytes in the file
	Sum    []byte // marshaled hash state
}

// OpenBlobStore opens the blob store in dir, creating it if necessary.
func OpenBlobStore(dir string) (*BlobStore, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open the node's store of pushed images: %w", err)
	}
	return &BlobStore{dir: dir}, nil
}

// path returns the path of a blob. Partial uploads add a suffix to it.
func (s *BlobStore) path(namespace, name string) (string, error) {
	if !cluster.IsImageDigest(name) || !filepath.IsLocal(namespace) || strings.ContainsAny(namespace, `/\`) {
		return "", cluster.Errorf(cluster.CodeInvalid, "find image blob: invalid digest %.80q or namespace %.130q", name, namespace)
	}
	return filepath.Join(s.dir, namespace, strings.TrimPrefix(name, "sha256:")), nil
}

// Has returns how many uncompressed bytes of a blob are stored. It also protects the blob from
// Clean for a while.
func (s *BlobStore) Has(namespace string, p cluster.ImagePart) int64 {
	path, err := s.path(namespace, p.Digest)
	if err != nil {
		return 0
	}
	now := time.Now()
	if info, err := os.Stat(path); err == nil && info.Size() > 0 && os.Chtimes(path, now, now) == nil {
		return p.Size
	}
	note, err := readUploadState(path)
	if info, statErr := os.Stat(path + ".part"); err != nil || statErr != nil || info.Size() < note.Packed || note.Have >= p.Size {
		return 0
	}
	if errors.Join(os.Chtimes(path+".part", now, now), os.Chtimes(path+".note", now, now)) != nil {
		return 0
	}
	return note.Have
}

func readUploadState(path string) (n uploadState, err error) {
	err = atomicfile.ReadJSON(path+".note", &n)
	return n, err
}

// Add appends a chunk to a blob and returns how many bytes are then stored. The chunk is the
// content from offset from, as one or more zstd frames. A chunk that is already stored is ignored.
// Add returns CodeConflict if earlier data is missing, and CodeInvalid if the completed blob does
// not match its digest.
func (s *BlobStore) Add(ctx context.Context, namespace string, p cluster.ImagePart, from int64, chunk []byte) (int64, error) {
	path, err := s.path(namespace, p.Digest)
	if err != nil {
		return 0, err
	}
	release, err := s.locks.Acquire(ctx, path)
	if err != nil {
		return 0, err
	}
	defer release()
	s.renewLeases(namespace, p.Digest)
	have := s.Has(namespace, p)
	if from < have || have == p.Size && p.Size > 0 {
		return have, nil
	}
	if from > have {
		return have, cluster.Errorf(cluster.CodeConflict, "append to blob %s: %d bytes were received, but this chunk starts at %d", p.Digest, have, from)
	}
	if err := CheckDiskSpace(s.dir, 0); err != nil {
		return have, cluster.Errorf(cluster.CodeRejected, "append to blob %s: %w", p.Digest, err)
	}
	sum, note := sha256.New(), uploadState{}
	if have > 0 {
		if note, err = readUploadState(path); err == nil {
			err = sum.(encoding.BinaryUnmarshaler).UnmarshalBinary(note.Sum)
		}
		if err != nil {
			return 0, errors.Join(err, s.removePartial(path))
		}
	}
	added, err := decompressChunk(chunk, p.Size-have, sum)
	if err == nil && added == 0 {
		err = errors.New("the chunk is empty")
	}
	if err != nil {
		return have, cluster.Errorf(cluster.CodeInvalid, "append to blob %s: %w", p.Digest, err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return have, err
	}
	if err := appendAt(path+".part", note.Packed, chunk); err != nil {
		return have, fmt.Errorf("store image blob: %w", err)
	}
	if have += added; have == p.Size {
		if got := digestOf(sum); got != p.Digest {
			return 0, errors.Join(cluster.Errorf(cluster.CodeInvalid, "append to blob %s: digest mismatch, got %s: the archive is corrupt: save the image again and push it", p.Digest, got), s.removePartial(path))
		}
		s.verified.Store(path, note.Packed+int64(len(chunk)))
		err := os.Rename(path+".part", path)
		return have, errors.Join(err, ignoreNotExist(os.Remove(path+".note")))
	}
	if note.Sum, err = sum.(encoding.BinaryMarshaler).MarshalBinary(); err != nil {
		return 0, err
	}
	note.Have, note.Packed = have, note.Packed+int64(len(chunk))
	err = atomicfile.WriteJSON(path+".note", note, atomicfile.NoSync)
	return have, err
}

func digestOf(sum hash.Hash) string { return fmt.Sprintf("sha256:%x", sum.Sum(nil)) }

// decompressChunk writes the content of a chunk and returns its size. Exceeding limit is an error.
func decompressChunk(chunk []byte, limit int64, to io.Writer) (int64, error) {
	content, err := zstd.NewReader(strings.NewReader(string(chunk)), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(64<<20))
	if err != nil {
		return 0, err
	}
	defer content.Close()
	n, err := io.Copy(to, io.LimitReader(content, limit+1))
	if err == nil && n > limit {
		err = fmt.Errorf("the chunk is larger than the remaining %d bytes", limit)
	}
	return n, err
}

// appendAt truncates a file to at bytes, appends chunk and syncs the file.
func appendAt(path string, at int64, chunk []byte) error {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	err = file.Truncate(at)
	if err == nil {
		_, err = file.WriteAt(chunk, at)
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (s *BlobStore) removePartial(path string) error {
	return errors.Join(ignoreNotExist(os.Remove(path+".part")), ignoreNotExist(os.Remove(path+".note")))
}

// Open opens a complete blob, compressed as it was received. It returns fs.ErrNotExist if there is
// none.
func (s *BlobStore) Open(namespace, name string) (*os.File, error) {
	path, err := s.path(namespace, name)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}

// Take stores a compressed blob from another node, after verifying its size and digest.
func (s *BlobStore) Take(ctx context.Context, namespace string, p cluster.ImagePart, compressed io.Reader) error {
	path, err := s.path(namespace, p.Digest)
	if err != nil {
		return err
	}
	release, err := s.locks.Acquire(ctx, path)
	if err != nil {
		return err
	}
	defer release()
	if s.Has(namespace, p) == p.Size {
		if file, err := os.Open(path); err == nil {
			return file.Close()
		}
	}
	if err := CheckDiskSpace(s.dir, 0); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := atomicfile.CreateNamed(path, path+".copy")
	if err != nil {
		return err
	}
	defer file.Discard()
	if err = verifyBlob(ctx, p, io.TeeReader(compressed, file)); err == nil {
		err = file.Commit(atomicfile.SyncFile)
	}
	if err != nil {
		return fmt.Errorf("fetch image blob %s: %w", p.Digest, err)
	}
	if info, err := os.Stat(path); err == nil {
		s.verified.Store(path, info.Size())
	}
	return nil
}

// OpenVerified is like Open, but first verifies a blob that this process has neither written nor
// verified. It deletes a damaged blob, so that it is replicated or pushed again.
func (s *BlobStore) OpenVerified(namespace, name string) (*os.File, error) {
	file, err := s.Open(namespace, name)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if size, _ := s.verified.Load(file.Name()); size == info.Size() {
		return file, nil
	}
	sum := sha256.New()
	content, err := decompress(io.NewSectionReader(file, 0, info.Size()))
	if err == nil {
		_, err = io.Copy(sum, content)
		content.Close()
	}
	if err == nil && digestOf(sum) == name {
		s.verified.Store(file.Name(), info.Size())
		return file, nil
	}
	file.Close()
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable { // it may be intact, and the only copy
		return nil, err
	}
	return nil, errors.Join(fmt.Errorf("image blob %s is damaged: %w", name, fs.ErrNotExist), os.Remove(file.Name()))
}

// Clean removes the blobs and partial uploads for which wanted returns false. It keeps those
// written or queried within the last day, because a push may be in progress.
func (s *BlobStore) Clean(now time.Time, wanted func(namespace, digest string) bool) error {
	namespaces, err := os.ReadDir(s.dir)
	for _, namespace := range namespaces {
		dirPath := filepath.Join(s.dir, namespace.Name())
		files, readErr := os.ReadDir(dirPath)
		err = errors.Join(err, readErr)
		for _, file := range files {
			hex, _, _ := strings.Cut(file.Name(), ".")
			info, statErr := file.Info()
			if statErr == nil && now.Sub(info.ModTime()) > partialBlobTTL && !wanted(namespace.Name(), "sha256:"+hex) {
				err = errors.Join(err, ignoreNotExist(os.Remove(filepath.Join(dirPath, file.Name()))))
			}
		}
		os.Remove(dirPath) // fails unless empty
	}
	return err
}

// verifyBlob reads a compressed blob to its end, and checks its size and digest.
func verifyBlob(ctx context.Context, p cluster.ImagePart, compressed io.Reader) error {
	content, err := decompress(compressed)
	if err != nil {
		return err
	}
	defer content.Close()
	sum := sha256.New()
	n, err := io.Copy(sum, io.LimitReader(&contextReader{ctx: ctx, inner: content, onProgress: func() error { return nil }}, p.Size+1))
	if err != nil {
		return err
	}
	if got := digestOf(sum); n != p.Size || got != p.Digest {
		return fmt.Errorf("digest mismatch: got %s with %d bytes, expected %d bytes", got, n, p.Size)
	}
	_, err = io.Copy(io.Discard, compressed) // consume what decompress left unread
	return err
}

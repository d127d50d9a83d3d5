// Package archive stores volume backups in a directory or an S3 bucket. A backup is either complete
// and verified or absent, with one exception described at [Archive.Save].
//
// A backup is the output of volume.Write, compressed with zstd if its name ends in .zst, and then
// encrypted with age if .age follows. Scheduled backups are named after their volume and time, so
// that listing the destination is enough to find them.
package archive

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/lazy"
)

// Archive is a backup destination. It is safe for concurrent use.
type Archive struct {
	store    backupStore
	location string // as the user wrote it, without a trailing slash
}

// backupStore is a directory or a bucket.
type backupStore interface {
	// create starts a file, which becomes permanent on commit and is removed by discard.
	create(ctx context.Context, name string) (pendingFile, error)
	// open opens a file for reading. The error has CodeNotFound if it does not exist.
	open(ctx context.Context, name string) (io.ReadCloser, error)
	// list returns all files, excluding subdirectories.
	list(ctx context.Context) ([]listedFile, error)
	// remove deletes a file. A missing file is not an error.
	remove(ctx context.Context, name string) error
	close()
}

// listedFile is an entry of a listing.
type listedFile struct {
	name string
	size func() (int64, error) // in a directory, each call accesses the file system
}

type pendingFile interface {
	io.Writer
	// expect announces the file's approximate size.
	expect(size int64)
	// flush makes the data available to readBack. The file may be visible from then on.
	flush() error
	// readBack opens the written data for verification.
	readBack() (io.ReadCloser, error)
	// commit gives the file its final name.
	commit() error
	// discard removes the file unless it is committed. If the file is already visible and is not
	// known to be damaged, discard keeps it and returns true.
	discard(damaged bool) (left bool)
}

// s3Scheme is the prefix of bucket locations.
const s3Scheme = "s3://"

// Open opens a destination: a directory path or s3://BUCKET/PREFIX. For a bucket, setting looks up
// the standard S3 environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY,
// AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT_URL, and also AWS_S3_ADDRESSING_STYLE,
// AWS_USE_INSTANCE_ROLE and AWS_EC2_METADATA_SERVICE_ENDPOINT. Open makes no requests.
func Open(location string, setting func(string) string) (*Archive, error) {
	address, ok := strings.CutPrefix(location, s3Scheme)
	if !ok {
		return &Archive{store: dirStore(path.Clean(location)), location: path.Clean(location)}, nil
	}
	name, prefix, _ := strings.Cut(address, "/")
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	b, err := openBucket(name, setting)
	if err != nil {
		return nil, err
	}
	return &Archive{store: &s3Store{b, prefix}, location: strings.TrimRight(location, "/")}, nil
}

// Split splits a file's location into the destination and the file name.
func Split(location string) (dir, name string) {
	if address, ok := strings.CutPrefix(location, s3Scheme); ok {
		if dir, name = path.Split(address); dir == "" { // only a bucket name
			return location, ""
		}
		return s3Scheme + dir, name
	}
	dir, name = path.Split(location)
	return cmp.Or(dir, "."), name
}

// Close closes idle connections.
func (a *Archive) Close() { a.store.close() }

// Location returns the full location of the named file.
func (a *Archive) Location(name string) string {
	if a.location == "." {
		return name
	}
	return a.location + "/" + name
}

// Save stores the backup that write produces, and verifies it by reading it back. After an error,
// the name is absent or still refers to the previous backup. The exception is an upload to a bucket
// that cannot be read back: the unverified backup stays, and the error says so.
func (a *Archive) Save(ctx context.Context, name string, write func(io.Writer) error) (sum volume.Sum, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("write backup %s: %w", a.Location(name), err)
		}
	}()
	to, err := a.store.create(ctx, name)
	if err != nil {
		return sum, err
	}
	damaged := false
	defer func() { err = discardPending(to, damaged, err) }()
	counted := &countingWriter{to: to}
	compressed, err := compress(counted, name)
	if err != nil {
		return sum, err
	}
	if err := write(&sizeAnnouncer{to: compressed, file: to}); err != nil {
		compressed.Close() // fails for the same reason
		return sum, err
	}
	if err := compressed.Close(); err != nil {
		return sum, err
	}
	if err := to.flush(); err != nil {
		return sum, err
	}
	if sum, damaged, err = verifyWritten(ctx, to, counted.size, verify); err != nil {
		return sum, fmt.Errorf("verify: %w", err)
	}
	return sum, to.commit()
}

// discardPending discards a file unless it is committed, and adds to err if the file stays.
func discardPending(file pendingFile, damaged bool, err error) error {
	if file.discard(damaged) {
		return fmt.Errorf("%w; the backup was written, replacing any previous one, but is not verified: write it again", err)
	}
	return err
}

// verifyFunc reads, checks and closes a stored file.
type verifyFunc func(context.Context, io.ReadCloser) (volume.Sum, error)

// verifyWritten reads back a file of the given size. damaged distinguishes wrong content from a
// failure to read it.
func verifyWritten(ctx context.Context, file pendingFile, size int64, check verifyFunc) (sum volume.Sum, damaged bool, err error) {
	if sum, damaged, err = readBackOnce(ctx, file, size, check); damaged { // the damage may have occurred in transit
		return readBackOnce(ctx, file, size, check)
	}
	return sum, damaged, err
}

func readBackOnce(ctx context.Context, file pendingFile, size int64, check verifyFunc) (sum volume.Sum, damaged bool, err error) {
	back, err := file.readBack()
	if err != nil {
		return sum, false, err
	}
	from := &trackingReader{ReadCloser: back}
	switch sum, err = check(ctx, from); {
	case err == nil || ctx.Err() != nil:
		return sum, false, err
	case from.err == io.EOF && from.size < size:
		return sum, false, fmt.Errorf("only %d of its %d bytes could be read back", from.size, size)
	case from.failure() != nil:
		return sum, false, from.err
	}
	return sum, true, err
}

// Verify reads a stored backup and checks its checksum. The error has CodeInvalid if the backup is
// damaged. An encrypted backup is compared with its checksum file, and the result then has only the
// size and SHA-256 of the stored file.
func (a *Archive) Verify(ctx context.Context, name string) (sum volume.Sum, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("verify backup %s: %w", a.Location(name), err)
		}
	}()
	stored, err := a.store.open(ctx, name)
	if err != nil {
		return sum, err
	}
	check := verify
	if strings.HasSuffix(name, EncryptedSuffix) {
		want, err := a.readChecksum(ctx, name)
		if err != nil {
			return sum, errors.Join(err, stored.Close())
		}
		check = func(ctx context.Context, from io.ReadCloser) (volume.Sum, error) {
			return verifyChecksum(ctx, from, want)
		}
	}
	from := &trackingReader{ReadCloser: stored}
	if sum, err = check(ctx, from); err != nil {
		return sum, cmp.Or(from.failure(), err)
	}
	return sum, nil
}

// sizeAnnouncer passes a backup on, and announces the size in its first header to the file.
type sizeAnnouncer struct {
	to    io.Writer
	file  pendingFile
	start []byte
}

func (a *sizeAnnouncer) Write(p []byte) (int, error) {
	if missing := volume.InfoSize - len(a.start); missing > 0 {
		if a.start = append(a.start, p[:min(len(p), missing)]...); len(a.start) == volume.InfoSize {
			a.file.expect(volume.ParseInfo(a.start).Size)
		}
	}
	return a.to.Write(p)
}

type countingWriter struct {
	to   io.Writer
	size int64
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	w.size += int64(n)
	return n, err
}

// trackingReader records how much was read and how reading ended.
type trackingReader struct {
	io.ReadCloser
	size int64
	err  error
}

func (r *trackingReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.size, r.err = r.size+int64(n), cmp.Or(r.err, err)
	return n, err
}

// failure returns the first error other than the end of the file.
func (r *trackingReader) failure() error {
	if r.err == io.EOF {
		return nil
	}
	return r.err
}

// verify reads a whole backup and checks its checksum.
func verify(ctx context.Context, from io.ReadCloser) (volume.Sum, error) {
	plain, err := decompress(from)
	if err != nil {
		return volume.Sum{}, err
	}
	defer plain.Close()
	return volume.Verify(ctx, plain)
}

// Read opens a backup as a decompressed stream for volume.Read. The error has CodeNotFound if it
// does not exist. The caller must close the result.
func (a *Archive) Read(ctx context.Context, name string) (io.ReadCloser, error) {
	return a.ReadEncrypted(ctx, name, Identities{})
}

// ReadEncrypted is like Read, and decrypts the backup if it is encrypted. The error is an
// [IdentityError] if none of the identities fits.
func (a *Archive) ReadEncrypted(ctx context.Context, name string, ids Identities) (io.ReadCloser, error) {
	from, err := a.store.open(ctx, name)
	if err == nil {
		from, err = ids.unpack(from)
	}
	if err != nil {
		return nil, fmt.Errorf("read backup %s: %w", a.Location(name), err)
	}
	return from, nil
}

// Remove deletes a backup and its checksum file, if it has one.
func (a *Archive) Remove(ctx context.Context, name string) error {
	var err error
	if strings.HasSuffix(name, EncryptedSuffix) { // first, because nothing would list it afterwards
		err = a.store.remove(ctx, name+checksumSuffix)
	}
	if err == nil {
		err = a.store.remove(ctx, name)
	}
	if err != nil {
		return fmt.Errorf("remove backup %s: %w", a.Location(name), err)
	}
	return nil
}

// Backup describes a backup that is named by NameFor.
type Backup struct {
	Name   string // the file name
	Volume string // the volume's name at the time of the backup
	ID     string // the volume's short ID
	At     time.Time
	Size   int64 // of the stored file, in bytes
	Dump   bool  // ".dump" follows the time in its name
}

const (
	timeLayout   = "20060102-150405"
	backupSuffix = ".tar.zst"
)

var backupNamePattern = lazy.Regexp(`^(.+)-([0-9a-f]{8})-(\d{8}-\d{6})(\.dump)?\.tar\.zst(?:\.age)?$`)

// NameFor returns the file name for a scheduled backup of the volume.
func NameFor(v *cluster.Volume, at time.Time) string {
	return v.Name + "-" + v.ID.Short() + "-" + at.UTC().Format(timeLayout) + backupSuffix
}

// NameFor is like the function NameFor, and adds EncryptedSuffix if there are recipients.
func (r Recipients) NameFor(v *cluster.Volume, at time.Time) string {
	if len(r) == 0 {
		return NameFor(v, at)
	}
	return NameFor(v, at) + EncryptedSuffix
}

// List lists the backups that are named by NameFor, encrypted or not, and for which keep returns
// true, oldest first. The argument of keep has no Size.
func (a *Archive) List(ctx context.Context, keep func(Backup) bool) (backups []Backup, err error) {
	files, err := a.list(ctx)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		found := backupNamePattern().FindStringSubmatch(file.name)
		if found == nil {
			continue
		}
		b := Backup{Name: file.name, Volume: found[1], ID: found[2], Dump: found[4] != ""}
		if b.At, err = time.Parse(timeLayout, found[3]); err != nil || !keep(b) {
			continue
		}
		switch b.Size, err = file.size(); {
		case err == nil:
			backups = append(backups, b)
		case !errors.Is(err, fs.ErrNotExist): // otherwise it has just expired
			return nil, fmt.Errorf("list backups in %s: %w", a.location, err)
		}
	}
	lists.Sort(backups, func(a, b Backup) int { return a.At.Compare(b.At) })
	return backups, nil
}

// compress returns a writer that compresses with zstd if name ends in .zst.
func compress(to io.Writer, name string) (io.WriteCloser, error) {
	if strings.HasSuffix(name, ".zst") {
		return zstd.NewWriter(to, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	}
	return nopWriteCloser{to}, nil
}

type nopWriteCloser struct{ io.Writer }

func (nopWriteCloser) Close() error { return nil }

// Decompress reads a backup from a stream for volume.Read. It detects zstd compression by its magic
// bytes. Closing the result does not close from.
func Decompress(from io.Reader) (io.ReadCloser, error) { return Identities{}.Unpack(from) }

// Unpack is like [Decompress], and first decrypts the stream if it is encrypted. The error is an
// [IdentityError] if none of the identities fits.
func (ids Identities) Unpack(from io.Reader) (io.ReadCloser, error) {
	return ids.unpack(io.NopCloser(from))
}

func (ids Identities) unpack(from io.ReadCloser) (io.ReadCloser, error) {
	plain, err := ids.decrypt(from)
	if err != nil {
		return nil, err
	}
	return decompress(plain)
}

// decompress reverses compress, and detects the format from the content. Closing the result closes
// from, and so does an error.
func decompress(from io.ReadCloser) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(from, 1<<20)
	magic, err := buffered.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, from.Close())
	}
	if string(magic) != "\x28\xb5\x2f\xfd" {
		return readCloser{buffered, from.Close}, nil
	}
	plain, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20))
	if err != nil {
		return nil, errors.Join(err, from.Close())
	}
	return readCloser{zstdErrorReader{plain}, func() error {
		plain.Close()
		return from.Close()
	}}, nil
}

// zstdErrorReader reports zstd errors as a truncated or corrupt backup.
type zstdErrorReader struct{ io.Reader }

func (r zstdErrorReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return n, cluster.Errorf(cluster.CodeInvalid, "read volume backup: it is truncated")
	}
	for _, known := range []error{zstd.ErrCRCMismatch, zstd.ErrMagicMismatch, zstd.ErrReservedBlockType, zstd.ErrCompressedSizeTooBig, zstd.ErrBlockTooSmall, zstd.ErrUnexpectedBlockSize, zstd.ErrWindowSizeExceeded} {
		if errors.Is(err, known) {
			err = cluster.Errorf(cluster.CodeInvalid, "read volume backup: it is corrupt: %w", err)
		}
	}
	return n, err
}

type readCloser struct {
	io.Reader
	close func() error
}

func (r readCloser) Close() error { return r.close() }

// This file writes encrypted backups, and verifies them by a checksum file.

package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// checksumSuffix is added to an encrypted backup's name for the file with its SHA-256, in the format
// of sha256sum. The checksum inside the backup cannot be read without the private key.
const checksumSuffix = ".sha256"

// SaveEncrypted is like Save, and encrypts the backup to the recipients, if there are any. The name
// must end in EncryptedSuffix exactly in that case. The content is verified before it is encrypted,
// and the stored file by its checksum, which is stored beside it.
func (a *Archive) SaveEncrypted(ctx context.Context, name string, recipients Recipients, write func(io.Writer) error) (sum volume.Sum, err error) {
	inner, encrypted := strings.CutSuffix(name, EncryptedSuffix)
	if !encrypted && len(recipients) == 0 {
		return a.Save(ctx, name, write)
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("write backup %s: %w", a.Location(name), err)
		}
	}()
	if !encrypted || len(recipients) == 0 {
		return sum, cluster.Errorf(cluster.CodeInvalid, "an encrypted backup needs both a recipient and a name that ends in %s", EncryptedSuffix)
	}
	to, err := a.store.create(ctx, name)
	if err != nil {
		return sum, err
	}
	damaged := false
	defer func() { err = discardPending(to, damaged, err) }()
	hash := sha256.New()
	counted := &countingWriter{to: io.MultiWriter(to, hash)}
	sealed, err := recipients.Encrypt(counted)
	if err != nil {
		return sum, err
	}
	compressed, err := compress(sealed, inner)
	if err != nil {
		return sum, err
	}
	sum, err = writeVerified(ctx, &sizeAnnouncer{to: compressed, file: to}, write)
	if err := cmp.Or(err, compressed.Close(), sealed.Close()); err != nil {
		return sum, err
	}
	if err := to.flush(); err != nil {
		return sum, err
	}
	line := fmt.Appendf(nil, "%x  %s\n", hash.Sum(nil), name)
	checksum, err := a.store.create(ctx, name+checksumSuffix)
	if err != nil {
		return sum, err
	}
	defer func() { checksum.discard(damaged) }()
	if _, err = checksum.Write(line); err == nil {
		err = checksum.flush()
	}
	if err != nil {
		return sum, fmt.Errorf("store its checksum: %w", err)
	}
	check := func(ctx context.Context, from io.ReadCloser) (volume.Sum, error) {
		return verifyChecksum(ctx, from, hash.Sum(nil))
	}
	if _, damaged, err = verifyWritten(ctx, to, counted.size, check); err != nil {
		return sum, fmt.Errorf("verify: %w", err)
	}
	if err := to.commit(); err != nil {
		return sum, err
	}
	return sum, checksum.commit()
}

// writeVerified passes the backup that write produces on, and verifies it meanwhile.
func writeVerified(ctx context.Context, to io.Writer, write func(io.Writer) error) (sum volume.Sum, err error) {
	from, copied := io.Pipe()
	var verifyErr error
	var verifier sync.WaitGroup
	verifier.Go(func() {
		if sum, verifyErr = volume.Verify(ctx, from); verifyErr == nil {
			_, verifyErr = io.Copy(io.Discard, from)
		}
		from.CloseWithError(verifyErr)
	})
	err = write(io.MultiWriter(to, copied))
	copied.CloseWithError(err)
	verifier.Wait()
	return sum, cmp.Or(err, verifyErr)
}

// verifyChecksum reads and closes a stored file. The result has only the file's size and SHA-256.
func verifyChecksum(ctx context.Context, from io.ReadCloser, want []byte) (volume.Sum, error) {
	defer from.Close()
	hash, size := sha256.New(), int64(0)
	for {
		n, err := io.CopyN(hash, from, 4<<20)
		size += n
		if err == io.EOF {
			break
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return volume.Sum{}, err
		}
	}
	if !bytes.Equal(hash.Sum(nil), want) {
		return volume.Sum{}, cluster.Errorf(cluster.CodeInvalid, "it is truncated or corrupt: its SHA-256 differs from that in its %s file", checksumSuffix)
	}
	return volume.Sum{SHA256: hex.EncodeToString(want), Bytes: size}, nil
}

// ErrNoChecksum matches the error for an encrypted backup whose checksum file is missing or invalid.
var ErrNoChecksum = errors.New("it cannot be verified without its identity")

// readChecksum returns the stored SHA-256 of an encrypted backup.
func (a *Archive) readChecksum(ctx context.Context, name string) ([]byte, error) {
	from, err := a.store.open(ctx, name+checksumSuffix)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil, cluster.Errorf(cluster.CodeNotFound, "its %s file is missing, so %w", checksumSuffix, ErrNoChecksum)
	}
	if err != nil {
		return nil, err
	}
	defer from.Close()
	digits, err := io.ReadAll(io.LimitReader(from, 2*sha256.Size))
	if err != nil {
		return nil, err
	}
	sum, err := hex.DecodeString(string(digits))
	if err != nil || len(sum) != sha256.Size {
		return nil, cluster.Errorf(cluster.CodeRejected, "its %s file has no checksum, so %w", checksumSuffix, ErrNoChecksum)
	}
	return sum, nil
}

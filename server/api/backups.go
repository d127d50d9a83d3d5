package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of backups. A backup that can be decrypted gives access to all the cluster's secrets.
var (
	SnapshotSave    = Route{Method: "GET", Path: "/v1/operator/snapshot", Needs: Trust, Global: true}
	SnapshotRestore = Route{Method: "PUT", Path: "/v1/operator/snapshot", Needs: Trust, Kind: Write, Global: true}
	// SnapshotKey restores only the CA key from a backup, for a server that has lost it.
	SnapshotKey  = Route{Method: "PUT", Path: "/v1/operator/snapshot/key", Needs: Trust, Kind: Write, Global: true}
	SnapshotKept = Route{Method: "GET", Path: "/v1/operator/snapshot/kept", Needs: ReadAgent, Global: true}
	SnapshotNote = Route{Method: "PUT", Path: "/v1/operator/snapshot/kept", Needs: Trust, Kind: Write, Global: true}
	// SnapshotNoteOwn is SnapshotNote for a server's automatic backups.
	SnapshotNoteOwn = Route{Method: "PUT", Path: "/v1/internal/backup", Needs: ActAsServer, Kind: Write, Global: true}
)

func backupRoutes() []Route {
	return []Route{SnapshotSave, SnapshotRestore, SnapshotKey, SnapshotKept, SnapshotNote, SnapshotNoteOwn}
}

// KeptBackup describes a backup that was verified after it was written.
type KeptBackup struct {
	At     time.Time // when it was written
	Index  uint64    // of the state
	Needed bool      `json:",omitempty"` // there is no backup, and one should be made
}

const (
	// HeaderPassphrase carries a backup's passphrase in standard base64. A backup without a
	// passphrase can be decrypted only by its own cluster.
	HeaderPassphrase = "X-Cluster-Passphrase"
	// HeaderDigest carries a backup's checksum: "sha-256=" and standard base64.
	HeaderDigest = "Digest"
	// MaxBackup is the largest backup that can be restored, in bytes.
	MaxBackup = 1 << 30
)

// Digest returns the HeaderDigest value for a file.
func Digest(file []byte) string {
	sum := sha256.Sum256(file)
	return formatDigest(sum[:])
}

func formatDigest(sum []byte) string { return "sha-256=" + base64.StdEncoding.EncodeToString(sum) }

// SaveSnapshot returns a backup of the cluster, encrypted with the passphrase. With "", only this
// cluster can decrypt it. A checksum mismatch is an error.
func (c *Client) SaveSnapshot(ctx context.Context, passphrase string, q Query) ([]byte, error) {
	stream, err := c.DownloadSnapshot(ctx, passphrase, q)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	file, err := io.ReadAll(stream)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// DownloadSnapshot is SaveSnapshot as a stream, which the caller closes. If the digest does not match,
// the stream ends with an error instead of io.EOF.
func (c *Client) DownloadSnapshot(ctx context.Context, passphrase string, q Query) (io.ReadCloser, error) {
	resp, err := c.sendWith(ctx, http.MethodGet, SnapshotSave.Path, q, nil, passphraseHeader(passphrase))
	if err != nil {
		return nil, err
	}
	return &digestReader{resp.Body, sha256.New(), resp.Header.Get(HeaderDigest)}, nil
}

type digestReader struct {
	io.ReadCloser
	sum  hash.Hash
	want string
}

func (r *digestReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.sum.Write(p[:n])
	switch {
	case err == io.EOF && formatDigest(r.sum.Sum(nil)) != r.want:
		err = cluster.Errorf(cluster.CodeUnavailable, "read backup from the agent: checksum mismatch: try again")
	case err != nil && err != io.EOF:
		err = fmt.Errorf("read backup from the agent: %w", err)
	}
	return n, err
}

// RestoreSnapshot restores the cluster from a backup. Its own backups need no passphrase.
func (c *Client) RestoreSnapshot(ctx context.Context, file []byte, passphrase string) error {
	return c.UploadSnapshot(ctx, SnapshotRestore, bytes.NewReader(file), passphrase)
}

// RestoreKey restores the CA key from a backup if the leader has lost it.
func (c *Client) RestoreKey(ctx context.Context, file []byte, passphrase string) error {
	return c.UploadSnapshot(ctx, SnapshotKey, bytes.NewReader(file), passphrase)
}

// UploadSnapshot streams a backup to the route SnapshotRestore or SnapshotKey.
func (c *Client) UploadSnapshot(ctx context.Context, to Route, file io.Reader, passphrase string) error {
	resp, err := c.sendWith(ctx, to.Method, to.Path, Query{}, file, passphraseHeader(passphrase))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// KeptBackup returns the newest verified backup.
func (c *Client) KeptBackup(ctx context.Context) (*KeptBackup, error) {
	out, _, err := read[*KeptBackup](ctx, c, SnapshotKept.Path, Query{})
	return out, err
}

// NoteBackup records that a backup was written and verified. Servers set own for their automatic
// backups.
func (c *Client) NoteBackup(ctx context.Context, kept KeptBackup, own bool) error {
	path := SnapshotNote.Path
	if own {
		path = SnapshotNoteOwn.Path
	}
	return c.write(ctx, path, Query{}, kept)
}

func passphraseHeader(passphrase string) http.Header {
	if passphrase == "" {
		return nil
	}
	return http.Header{HeaderPassphrase: {base64.StdEncoding.EncodeToString([]byte(passphrase))}}
}

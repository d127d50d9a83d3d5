package image

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/cluster"
)

func newBlobStore(t testing.TB, dir string) *BlobStore {
	t.Helper()
	d, err := OpenBlobStore(dir)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func partOf(content []byte) cluster.ImagePart {
	return cluster.ImagePart{Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(content)), Size: int64(len(content))}
}

func compress(t testing.TB, content []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	return w.EncodeAll(content, nil)
}

func compressibleBytes(n int) []byte {
	content, rng := make([]byte, n), rand.New(rand.NewPCG(1, 2))
	for i := range content {
		content[i] = byte(rng.IntN(7))
	}
	return content
}

// TestChunkedBlobUpload covers interruptions, repeated chunks, a restart and a chunk half written
// by a killed agent.
func TestChunkedBlobUpload(t *testing.T) {
	dir, ctx := t.TempDir(), context.Background()
	content := compressibleBytes(100_000)
	part := partOf(content)
	d := newBlobStore(t, dir)
	add := func(from, to int, want int64) {
		t.Helper()
		if have, err := d.Add(ctx, "default", part, int64(from), compress(t, content[from:to])); have != want || err != nil {
			t.Fatalf("%d to %d: %d, %v; want %d", from, to, have, err, want)
		}
	}
	add(0, 40_000, 40_000)
	add(0, 40_000, 40_000) // the response was lost
	if have, err := d.Add(ctx, "default", part, 50_000, compress(t, content[50_000:])); have != 40_000 || cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("with a gap: %d, %v; want 40,000 and a conflict", have, err)
	}
	if have, err := d.Add(ctx, "default", part, 40_000, []byte("\x50\x2a\x4d\x18\x04\x00\x00\x00pass")); have != 40_000 || cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("empty frame: %d, %v; want 40,000 and CodeInvalid", have, err)
	}
	path, _ := d.path("default", part.Digest)
	file, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	file.WriteString("half a piece")
	file.Close()
	d = newBlobStore(t, dir)
	if have := d.Has("default", part); have != 40_000 {
		t.Errorf("after a restart: %d, want 40,000", have)
	}
	add(40_000, 70_000, 70_000)
	add(70_000, 100_000, 100_000)
	add(70_000, 100_000, 100_000)
	if d.Has("default", part) != part.Size || d.Has("other", part) != 0 {
		t.Error("the blob is incomplete, or visible in another namespace")
	}
	from, err := d.Open("default", part.Digest)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	plain, err := decompress(from)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(plain); err != nil || !bytes.Equal(got, content) {
		t.Errorf("got %d bytes, %v; want the uploaded content", len(got), err)
	}
	// Another node takes the compressed blob, and detects corruption.
	from.Seek(0, io.SeekStart)
	other := newBlobStore(t, t.TempDir())
	if err := other.Take(ctx, "default", part, from); err != nil || other.Has("default", part) != part.Size {
		t.Error(err)
	}
	for what, wrong := range map[string][]byte{"another": compress(t, content[1:]), "longer": compress(t, append(content, 1)), "cut": compress(t, content)[:100], "nothing": nil} {
		third := newBlobStore(t, t.TempDir())
		if err := third.Take(ctx, "default", part, bytes.NewReader(wrong)); err == nil || third.Has("default", part) != 0 {
			t.Errorf("%s: %v, want an error and no stored blob", what, err)
		}
	}
}

func TestInvalidBlobIsRejected(t *testing.T) {
	d, ctx := newBlobStore(t, t.TempDir()), context.Background()
	content := []byte("some content")
	part := partOf(content)
	for _, c := range []struct {
		namespace, digest string
		piece             []byte
		want              string
	}{
		{"default", part.Digest, compress(t, []byte("some c0ntent")), "save the image again"},
		{"default", part.Digest, compress(t, append(content, 1)), "larger than"},
		{"default", part.Digest, []byte("not packed"), "append to blob"},
		{"default", "sha256:../../x", compress(t, content), "invalid digest"},
		{"../default", part.Digest, compress(t, content), "invalid digest"},
		{"..", part.Digest, compress(t, content), "invalid digest"},
		{"", part.Digest, compress(t, content), "invalid digest"},
	} {
		if have, err := d.Add(ctx, c.namespace, cluster.ImagePart{Digest: c.digest, Size: part.Size}, 0, c.piece); err == nil || !strings.Contains(err.Error(), c.want) || have != 0 {
			t.Errorf("%+v: %d, %v", c, have, err)
		}
	}
	if have, err := d.Add(ctx, "default", part, 0, compress(t, content)); err != nil || have != part.Size {
		t.Errorf("valid blob: %d bytes, %v; want %d", have, err, part.Size)
	}
}

// TestUnreferencedBlobsExpire checks that unwanted blobs are removed a day after their last use.
func TestUnreferencedBlobsExpire(t *testing.T) {
	d, ctx := newBlobStore(t, t.TempDir()), context.Background()
	var parts []cluster.ImagePart
	for _, text := range []string{"wanted", "not wanted", "half"} {
		part := partOf([]byte(text))
		parts = append(parts, part)
		if text == "half" {
			text = "ha"
		}
		if _, err := d.Add(ctx, "default", part, 0, compress(t, []byte(text))); err != nil {
			t.Fatal(err)
		}
	}
	wanted := func(namespace, digest string) bool { return namespace == "default" && digest == parts[0].Digest }
	if err := d.Clean(time.Now().Add(time.Hour), wanted); err != nil || d.Has("default", parts[1]) == 0 || d.Has("default", parts[2]) != 2 {
		t.Errorf("a blob was removed after only an hour: %v", err)
	}
	if err := d.Clean(time.Now().Add(25*time.Hour), wanted); err != nil || d.Has("default", parts[0]) == 0 || d.Has("default", parts[1]) != 0 || d.Has("default", parts[2]) != 0 {
		t.Errorf("after a day: %v, want only the referenced blob kept", err)
	}
}

// FuzzBlobChunk checks that no chunk makes the store exceed a blob's size or accept a digest
// mismatch.
func FuzzBlobChunk(f *testing.F) {
	content := []byte("some content that is packed")
	part := partOf(content)
	f.Add(compress(f, content), int64(0))
	f.Add(compress(f, content)[:10], int64(0))
	f.Add([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0, 0}, int64(3))
	d := newBlobStore(f, f.TempDir())
	f.Fuzz(func(t *testing.T, chunk []byte, from int64) {
		if from < 0 {
			return
		}
		have, _ := d.Add(context.Background(), "default", part, from, chunk)
		if have > part.Size {
			t.Fatalf("stored %d bytes, want at most %d", have, part.Size)
		}
		if have < part.Size {
			return
		}
		file, err := d.Open("default", part.Digest)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := verifyBlob(context.Background(), part, file); err != nil {
			t.Fatal(err)
		}
		path, _ := d.path("default", part.Digest)
		os.Remove(path)
	})
}

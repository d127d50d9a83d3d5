// This file computes the digests of files.

package buildcontext

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"runtime"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

func (t *Tree) addDigests(ctx context.Context, files []File) error {
	group, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range min(runtime.GOMAXPROCS(0), 8) {
		group.Go(func() error {
			buffer := make([]byte, 256<<10)
			for i := next.Add(1) - 1; i < int64(len(files)); i = next.Add(1) - 1 {
				if err := t.addDigest(ctx, &files[i], buffer); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

func (t *Tree) addDigest(ctx context.Context, f *File, buffer []byte) error {
	if !f.Mode.IsRegular() || f.Digest != "" {
		return nil
	}
	file, err := t.Open(*f)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	version := t.digests.version(info)
	if version != (shortHash{}) && !t.digests.trackNextWrite(file) {
		version = shortHash{}
	}
	sum := sha256.New()
	for f.Size = 0; err == nil; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var n int
		n, err = file.Read(buffer)
		sum.Write(buffer[:n])
		f.Size += int64(n)
	}
	if err != io.EOF {
		return err
	}
	f.Digest = hex.EncodeToString(sum.Sum(nil))
	t.digests.put(f.origin, version, [sha256.Size]byte(sum.Sum(nil)))
	return nil
}
